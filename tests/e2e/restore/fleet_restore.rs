//! Restores dozens of deleted Sites concurrently under faults (I8): Sites that cannot be restored,
//! kills of the operator and the API server, a leader change and a store outage. Also cancels one
//! Restore, deletes another and finishes with a third.
//!
//! The operator runs as a separate process with its ServiceAccount, and the guard is enforced.
//! Results are checked against the audit log and the final cluster state. All steps share one
//! cluster, and each starts by deleting the complete fleet.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use futures::stream::{self, StreamExt as _};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use reprieve::kinds::names::{self, OPERATOR_USER};
use reprieve::kinds::{Restore, Site};
use reprieve::sandbox::audit::{AuditLog, AuditRecord};
use reprieve::sandbox::binaries::Program;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

use crate::support::user::{User, WAIT_TIMEOUT, condition, expect, expect_condition};

mod poison;

const SITES: usize = 60;
/// Objects that the test creates per Site. The operator adds two more.
const OBJECTS: usize = 8;

struct Fixture {
    sandbox: Sandbox,
    operator: Operator,
    admin: User,
    client: Client,
}

fn name(site: usize) -> String {
    format!("fleet-{site:02}")
}

fn all() -> Vec<String> {
    (0..SITES).map(name).collect()
}

fn objects(site: &str) -> Vec<(&'static str, Value)> {
    let rbac = "rbac.authorization.k8s.io/v1";
    let object = |api: &str, kind: &str, name: &str, rest: Value| {
        let mut object = rest;
        object["apiVersion"] = json!(api);
        object["kind"] = json!(kind);
        object["metadata"] = json!({ "name": name, "namespace": site });
        object
    };
    let data = json!({ "data": { "site": site } });
    vec![
        ("api/v1/configmaps", object("v1", "ConfigMap", "one", data.clone())),
        ("api/v1/configmaps", object("v1", "ConfigMap", "two", data.clone())),
        ("api/v1/configmaps", object("v1", "ConfigMap", "three", data.clone())),
        ("api/v1/configmaps", object("v1", "ConfigMap", "four", data)),
        ("api/v1/secrets", object("v1", "Secret", "one", json!({ "data": { "a": "Yg==" } }))),
        ("api/v1/serviceaccounts", object("v1", "ServiceAccount", "shop", json!({}))),
        (
            "api/v1/services",
            object("v1", "Service", "web", json!({ "spec": { "ports": [{ "port": 80 }] } })),
        ),
        (
            "apis/rbac.authorization.k8s.io/v1/roles",
            object(rbac, "Role", "shop", json!({ "rules": [] })),
        ),
    ]
}

async fn post(client: &Client, path: String, object: Value) {
    let request = http::Request::post(&path)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes())
        .expect("a request");
    let response = client.request::<Value>(request).await;
    response.unwrap_or_else(|error| panic!("POST {path}: {error}"));
}

async fn in_parallel(all: impl Iterator<Item = impl Future<Output = ()>>) {
    stream::iter(all).buffer_unordered(16).collect::<()>().await;
}

fn restore(name: &str, parallelism: i32) -> Value {
    let refs: Vec<Value> = all().iter().map(|site| json!({ "name": site })).collect();
    json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": name},
        "spec": {"source": {"backupRefs": refs}, "parallelism": parallelism},
    })
}

/// Returns the operator's create requests that got this status code, except those for Events.
fn creates(records: &[AuditRecord], code: u16) -> impl Iterator<Item = &AuditRecord> {
    records.iter().filter(move |r| {
        let ours = r.user.name == OPERATOR_USER && r.verb == "create" && r.code == code;
        ours && r.resource != "events" && r.stage == "ResponseComplete" && !r.dry_run
    })
}

impl Fixture {
    async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
        Some(Self { admin: User::admin(&sandbox), client: sandbox.admin(), operator, sandbox })
    }

    async fn until(&self, what: &str, mut predicate: impl AsyncFnMut(&Self) -> bool) {
        let start_time = Instant::now();
        while !predicate(self).await {
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "timed out waiting for: {what}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn sites(&self) -> BTreeMap<String, Value> {
        // Retry, because the API server may be restarting.
        loop {
            if let Ok(all) =
                Api::<Site>::all(self.client.clone()).list(&ListParams::default()).await
            {
                return all.into_iter().map(|site| (site.name_any(), json!(site))).collect();
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn restore(&self, name: &str) -> Value {
        loop {
            let api = Api::<Restore>::all(self.client.clone());
            if let Ok(live) = api.get_opt(name).await {
                return json!(live);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits for the Restore to end and returns it.
    async fn ended(&self, name: &str) -> Value {
        let start_time = Instant::now();
        loop {
            let live = self.restore(name).await;
            if !live["status"]["completionTime"].is_null() {
                crate::support::checks::after_faults(self.sandbox.dir(), &live).await;
                return live;
            }
            let status = &live["status"];
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "Restore {name} did not end: {status}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits until every Site is active, and checks that all their ConfigMaps exist.
    async fn expect_complete(&self, when: &str) {
        self.until(&format!("{when}: every site Active"), async |fixture| {
            let sites = fixture.sites().await;
            all().iter().all(|name| {
                let Some(live) = sites.get(name) else { return false };
                live["status"]["state"] == "Active"
                    && live["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null()
            })
        })
        .await;
        let maps = Api::<ConfigMap>::all(self.client.clone());
        let maps = maps.list(&ListParams::default().match_any()).await.expect("ConfigMaps");
        let ours = maps.iter().filter(|m| {
            let site = m.data.as_ref().and_then(|data| data.get("site"));
            site == m.metadata.namespace.as_ref() && site.is_some()
        });
        assert_eq!(ours.count(), 4 * SITES, "{when}: ConfigMaps");
    }

    /// Removes the guard, deletes the fleet and reinstalls the guard. The operator is down
    /// meanwhile, so it does not see the deletion.
    async fn delete_fleet(&mut self) {
        self.operator.process_mut().kill().expect("the operator is killed");
        let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(self.client.clone());
        for binding in bindings.list(&ListParams::default()).await.expect("bindings") {
            let name = binding.name_any();
            if name.starts_with("reprieve-") {
                bindings.delete(&name, &DeleteParams::default()).await.expect("deleted");
            }
        }
        let sites: Api<Site> = Api::all(self.client.clone());
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let no_finalizers = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
        let existing = self.sites().await;
        in_parallel(existing.keys().map(|name| {
            let (sites, namespaces, no_finalizers) = (&sites, &namespaces, &no_finalizers);
            async move {
                let start_time = Instant::now();
                // Retry until the API server notices that the bindings are gone.
                while let Err(error) =
                    sites.patch(name, &PatchParams::default(), no_finalizers).await
                {
                    assert!(start_time.elapsed() < WAIT_TIMEOUT, "{error}");
                    tokio::time::sleep(Duration::from_millis(300)).await;
                }
                while let Err(error) = sites.delete(name, &DeleteParams::default()).await {
                    assert!(start_time.elapsed() < WAIT_TIMEOUT, "{error}");
                    tokio::time::sleep(Duration::from_millis(300)).await;
                }
                loop {
                    match namespaces.delete(name, &DeleteParams::background()).await {
                        Ok(_) => break,
                        Err(kube::Error::Api(status)) if status.code == 404 => break,
                        Err(error) => assert!(start_time.elapsed() < WAIT_TIMEOUT, "{error}"),
                    }
                    tokio::time::sleep(Duration::from_millis(300)).await;
                }
            }
        }))
        .await;
        let stuck = |n: &Namespace| n.name_any() == name(poison::STUCK);
        self.until("the fleet is deleted", async |_| {
            let left = namespaces.list(&ListParams::default()).await.expect("namespaces");
            !left.iter().any(|n| n.name_any().starts_with("fleet-") && !stuck(n))
        })
        .await;
        install(&self.sandbox).await;
        self.operator.process_mut().restart().expect("the operator restarts");
        self.operator.wait_until_ready().await.expect("the operator becomes ready");
    }

    /// Appends audit records to `log` until they show `number` objects created by the operator.
    async fn until_created(&self, log: &mut Vec<AuditRecord>, audit: &mut AuditLog, number: usize) {
        self.until(&format!("{number} objects created"), async |_| {
            log.extend(audit.read().expect("an audit log"));
            creates(log, 201).count() >= number
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn fleet_is_restored_despite_faults() {
    let Some(mut fixture) = Fixture::start().await else { return };
    let step = crate::support::user::steps();
    set_up(&fixture).await;
    step("created and backed up the fleet");
    poison::broken_sites_do_not_block_others(&mut fixture).await;
    step("restored despite broken Sites");
    survives_operator_kills(&mut fixture).await;
    step("restored despite a leader change and a restart");
    survives_outages(&mut fixture).await;
    step("restored despite API server kills and a store outage");
    stops_when_cancelled_or_deleted(&mut fixture).await;
    step("cancelled, deleted, and finished by another Restore");
    fixture.sandbox.stop().expect("the sandbox stops");
}

fn site_manifest(site: usize) -> Site {
    let entity = json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": name(site)},
        "spec": {"id": format!("id-{site}"), "tenant": {"name": "A tenant"}, "priority": site * 10},
    });
    serde_json::from_value(entity).expect("a Site")
}

/// Simulates GitOps recreating every missing Site. Returns the number of Sites that it created.
async fn recreate_sites(client: Client) -> usize {
    let sites: Api<Site> = Api::all(client);
    let mut created = 0;
    for site in (0..SITES).rev() {
        created +=
            usize::from(sites.create(&PostParams::default(), &site_manifest(site)).await.is_ok());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    created
}

async fn set_up(fixture: &Fixture) {
    let client = &fixture.client;
    in_parallel((0..SITES).map(|site| {
        let entity = json!(site_manifest(site));
        post(client, "/apis/reprieve.dev/v1alpha1/sites".to_owned(), entity)
    }))
    .await;
    fixture
        .until("every site Active", async |fixture| {
            let sites = fixture.sites().await;
            sites.len() == SITES && sites.values().all(|live| live["status"]["state"] == "Active")
        })
        .await;
    let create = |(path, object): (&str, Value)| {
        let namespace = object["metadata"]["namespace"].as_str().expect("a namespace").to_owned();
        let (root, plural) = path.rsplit_once('/').expect("a plural");
        post(client, format!("/{root}/namespaces/{namespace}/{plural}"), object)
    };
    let all: Vec<_> = all().iter().flat_map(|site| objects(site)).collect();
    assert_eq!(all.len(), SITES * OBJECTS);
    in_parallel(all.into_iter().map(create)).await;
    poison::set_up(fixture).await;
    in_parallel((0..SITES).map(|site| async move {
        let backup = json!({
            "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name(site)},
            "spec": {"siteRef": {"name": name(site)}},
        });
        post(client, "/apis/reprieve.dev/v1alpha1/backups".to_owned(), backup).await;
    }))
    .await;
    fixture.admin.kubectl("wait --for=condition=Verified bkp --all").expect_ok();
}

/// Returns whether the Restore has an estimated completion time. Panics if that time has passed.
fn has_future_estimate(live: &Value) -> bool {
    let status = &live["status"];
    let time = |field: &str| {
        let text = status[field].as_str()?;
        Some(chrono::DateTime::parse_from_rfc3339(text).expect("a time").to_utc())
    };
    let (expected, no_later) = (time("estimatedCompletionTime"), time("noLaterThanTime"));
    assert!(expected <= no_later, "{status}");
    // Allow for the delay of one progress update.
    let now = chrono::Utc::now() - chrono::TimeDelta::seconds(10);
    assert!(expected.is_none_or(|expected| expected > now), "at {now}: {status}");
    expected.is_some()
}

/// I8: the Restore resumes after two kills of the operator. A standby takes over after the first
/// kill, and the operator restarts after the second.
async fn survives_operator_kills(fixture: &mut Fixture) {
    fixture.delete_fleet().await;
    let standby = fixture.sandbox.start_operator(&[]).await.expect("the standby starts");
    let mut standby = Some(standby);
    let mut audit = fixture.sandbox.audit_from_now().expect("an audit log");
    let mut log = vec![];
    fixture.admin.create(&restore("killed", 8)).expect_ok();
    let total = SITES * (OBJECTS + 4);
    for part in [3, 2] {
        fixture.until_created(&mut log, &mut audit, total / part).await;
        // The store provides the timings of earlier Restores.
        let live = fixture.restore("killed").await;
        let basis = &live["status"]["estimateBasis"];
        assert!(basis["sitesOfEarlierRuns"].as_i64() >= Some(40), "{}", live["status"]);
        assert!(
            has_future_estimate(&live),
            "expected an estimate from the start: {}",
            live["status"]
        );
        let stages = live["status"]["stages"].as_array().map_or(0, Vec::len);
        assert_eq!(stages, 4, "{}", live["status"]);
        let sites = fixture.sites().await;
        let is_queued = |site: &&Value| site["status"]["restore"]["stage"] == "Queued";
        let queued: Vec<&Value> = sites.values().filter(is_queued).collect();
        // The estimate of a Site that is just leaving the queue no longer has that stage.
        let stage_count =
            |site: &Value| site["status"]["restore"]["stages"].as_array().map_or(0, Vec::len);
        let estimated = queued.iter().filter(|site| {
            let restore = &site["status"]["restore"];
            restore["estimatedCompletionTime"].as_str() <= restore["noLaterThanTime"].as_str()
                && restore["estimatedCompletionTime"].is_string()
                && stage_count(site) >= 3
        });
        assert!(queued.iter().any(|site| stage_count(site) == 4), "expected queued Sites");
        assert_eq!(
            estimated.count(),
            queued.len(),
            "every queued Site needs an estimate: {queued:?}"
        );
        fixture.operator.process_mut().kill().expect("the operator is killed");
        if let Some(standby) = standby.take() {
            fixture.operator = standby;
        } else {
            fixture.operator.process_mut().restart().expect("the operator restarts");
            fixture.operator.wait_until_ready().await.expect("the operator becomes ready");
        }
    }
    let live = fixture.ended("killed").await;
    expect_condition(&live, "Succeeded", &["True Verified", "60 of 60"]);
    fixture.expect_complete("after the kills").await;
    log.extend(audit.read().expect("an audit log"));
    let created = creates(&log, 201).count();
    // Ignore conflicts on the default ServiceAccount, which Kubernetes may create first.
    let conflicts = creates(&log, 409)
        .filter(|r| r.resource != "serviceaccounts" || !["", "default"].contains(&&*r.name))
        .count();
    // Count how often each Site's queue position and release were written.
    let mut write_counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for record in &log {
        let place = &record.request["status"]["restore"]["place"];
        let last = &record.request["status"]["lastRestore"];
        for (what, value) in [("place", place), ("released", last)] {
            if record.user.name == OPERATOR_USER && record.is_carried_out() && !value.is_null() {
                *write_counts.entry((record.name.clone(), what.to_owned())).or_default() += 1;
            }
        }
    }
    let repeated: usize = write_counts.values().map(|n| n - 1).sum::<usize>() + conflicts;
    let writes = created + write_counts.len();
    eprintln!("         repeated writes: {repeated} of {writes} ({conflicts} got 409)");
    // A request that was in flight during a kill may have succeeded without being logged as a
    // success.
    let attempted = |site: &str, what: &str| {
        log.iter().filter(|r| r.resource == "sites" && r.name == site).any(|r| {
            let status = &r.request["status"];
            let entry =
                if what == "place" { &status["restore"]["place"] } else { &status["lastRestore"] };
            !entry.is_null()
        })
    };
    let unreported: Vec<String> = all()
        .into_iter()
        .flat_map(|site| ["place", "released"].map(|what| (site.clone(), what.to_owned())))
        .filter(|what| !write_counts.contains_key(what) && !attempted(&what.0, &what.1))
        .map(|(site, what)| {
            let entry =
                log.iter().filter(|r| r.resource == "sites" && r.name == site && r.is_write());
            let entry: Vec<_> =
                entry.map(|r| (&r.verb, &r.subresource, r.code, &r.request)).collect();
            format!("{site} {what}: {entry:?}")
        })
        .collect();
    assert!(
        unreported.is_empty(),
        "every Site needs a queue position and a release: {unreported:?}"
    );
    assert!(repeated * 20 <= writes, "repeated: {repeated} of {writes}");
}

/// The Restore survives two kills of the API server and two store outages.
async fn survives_outages(fixture: &mut Fixture) {
    fixture.delete_fleet().await;
    let mut audit = fixture.sandbox.audit_from_now().expect("an audit log");
    let mut log = vec![];
    let (store, aside) = (fixture.sandbox.store_dir(), fixture.sandbox.dir().join("aside"));
    let hidden = fixture.sandbox.dir().join("hidden");
    let lost_leases = |fixture: &Fixture| {
        let log = fs::read_to_string(fixture.operator.process().log()).expect("the operator's log");
        log.matches("lost the Lease").count()
    };
    let mut lost_before = 0;
    fs::rename(&store, &aside).expect("the store is moved away");
    fixture.admin.create(&restore("away", 8)).expect_ok();
    fixture
        .until("reason StoreUnavailable", async |fixture| {
            let live = fixture.restore("away").await;
            let message = condition(&live, "Succeeded");
            assert!(live["status"]["completionTime"].is_null(), "the Restore must wait: {message}");
            message.contains("StoreUnavailable")
        })
        .await;
    fs::rename(&aside, &store).expect("the store is moved back");
    // GitOps races the Restore to create the Sites. The winner must not matter.
    let gitops = tokio::spawn(recreate_sites(fixture.client.clone()));
    let total = SITES * (OBJECTS + 4);
    for part in [4, 2] {
        fixture.until_created(&mut log, &mut audit, total / part).await;
        lost_before = lost_leases(fixture);
        let server = fixture.sandbox.process(Program::ApiServer).expect("an API server");
        server.kill().expect("the API server is killed");
        server.restart().expect("the API server restarts");
        if part == 2 {
            // Interrupt the Sites that are reading their archives.
            fs::rename(&store, &aside).expect("the store is moved away");
            tokio::time::sleep(Duration::from_secs(3)).await;
            // A write that was under way can recreate the directory. A mount would hide its file.
            _ = fs::rename(&store, &hidden);
            fs::rename(&aside, &store).expect("the store is moved back");
        }
    }
    let recreated = gitops.await.expect("the GitOps task finishes");
    eprintln!("         GitOps created {recreated} of the Sites");
    let live = fixture.ended("away").await;
    expect_condition(&live, "Succeeded", &["True Verified", "60 of 60"]);
    fixture.expect_complete("after the outages").await;

    let list = |directory| fs::read_dir(directory).into_iter().flatten().flatten();
    let journal = list(hidden.join("sites")).flat_map(|site| list(site.path().join("bin")));
    for file in journal.map(|it| it.path()).filter(|it| it.extension() == Some("zst".as_ref())) {
        let stored = store.join(file.strip_prefix(&hidden).expect("a hidden file"));
        let what = format!("a second write of {}", stored.display());
        eprintln!("         waiting for {what}");
        // The end of a leader's term drops what it has not written.
        fixture.until(&what, async |it| stored.exists() || lost_leases(it) > lost_before).await;
    }
}

/// A cancelled or deleted Restore stops within seconds, and each Site reports its state. Later
/// Restores finish the work.
async fn stops_when_cancelled_or_deleted(fixture: &mut Fixture) {
    fixture.delete_fleet().await;
    let mut audit = fixture.sandbox.audit_from_now().expect("an audit log");
    let mut log = vec![];
    fixture.admin.create(&restore("cancelled", 2)).expect_ok();
    let total = SITES * (OBJECTS + 4);
    fixture.until_created(&mut log, &mut audit, SITES + total / 4).await;
    let start_time = Instant::now();
    let cancel = r#"{"spec":{"cancel":true}}"#;
    fixture.admin.run(&["patch", "rst", "cancelled", "--type=merge", "-p", cancel], "").expect_ok();
    let live = fixture.ended("cancelled").await;
    let took = start_time.elapsed();
    eprintln!("         ended {:.1} s after the cancel", took.as_secs_f64());
    assert!(took < Duration::from_secs(30), "ended {took:?} after the cancel");
    expect_condition(&live, "Succeeded", &["False CancelledByUser"]);
    let number = |field: &str| live["status"]["sites"][field].as_u64().unwrap() as usize;
    let (verified, failed) = (number("verified"), number("failed"));
    assert!(verified > 0 && failed > 0 && verified + failed == SITES, "{}", live["status"]);
    for failure in live["status"]["failures"].as_array().expect("failures") {
        expect("reason", "CancelledByUser", &failure["reason"], failure);
    }
    // No object may be created from here on.
    log.extend(audit.read().expect("an audit log"));
    let created = creates(&log, 201).count();
    let mut stopped = vec![];
    fixture
        .until("every Site reports its state", async |fixture| {
            let sites = fixture.sites().await;
            let in_state =
                |state: &str| sites.values().filter(|s| s["status"]["state"] == state).count();
            in_state("Active") == verified && in_state("AwaitingRestore") == failed
        })
        .await;
    for (name, live) in fixture.sites().await {
        if live["status"]["state"] == "AwaitingRestore" {
            expect_condition(&live, "Ready", &["False RestoreStopped", "was cancelled"]);
            stopped.push(name);
        }
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    log.extend(audit.read().expect("an audit log"));
    assert_eq!(creates(&log, 201).count(), created, "objects created after the end");

    // The command in the Site's condition completes the restore.
    let site = stopped.first().expect("an incomplete Site").clone();
    let message = condition(&fixture.admin.get(&format!("site {site}")), "Ready");
    let command = crate::plugin::printed_commands(&message).pop();
    let command = command.unwrap_or_else(|| panic!("expected a command; seen: {message}"));
    crate::plugin::PluginUser(fixture.sandbox.admin_kubeconfig()).expect_line(&command, 0, &[]);
    fixture.admin.wait_until(&format!("site {site}"), "state Active", |live| {
        live["status"]["state"] == "Active"
    });

    // Start another Restore for the remaining Sites, and delete it while it runs.
    let before = creates(&log, 201).count();
    fixture.admin.create(&restore("deleted", 2)).expect_ok();
    fixture.until_created(&mut log, &mut audit, before + total / 8).await;
    fixture.admin.kubectl("delete rst deleted").expect_ok();
    fixture
        .until("Sites report that their Restore was deleted", async |fixture| {
            let sites = fixture.sites().await;
            let restoring = sites.values().any(|s| s["status"]["state"] == "Restoring");
            !restoring && sites.values().any(|s| condition(s, "Ready").contains("was deleted"))
        })
        .await;

    fixture.admin.create(&restore("last", 8)).expect_ok();
    let live = fixture.ended("last").await;
    assert!(condition(&live, "Succeeded").starts_with("True"), "{}", live["status"]);
    fixture.expect_complete("after the last Restore").await;
}
