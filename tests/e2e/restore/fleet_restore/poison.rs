//! Breaks several Sites of the fleet, each in a different way. They must report the cause and must
//! not delay the other Sites.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use reprieve::kinds::names::{self, OPERATOR_USER};
use reprieve::sandbox::audit::AuditRecord;
use serde_json::{Value, json};

use super::{Fixture, OBJECTS, SITES, all, creates, has_future_estimate, name, restore};
use crate::support::install::delete_crd;
use crate::support::user::WAIT_TIMEOUT;
use crate::support::user::{expect_condition, http};

/// The Site whose archive is damaged.
const DAMAGED: usize = 3;
/// The Site with an object whose CRD was deleted.
const NO_KIND: usize = 7;
/// The Site with an object that an admission policy rejects.
const REJECTED: usize = 11;
/// The Site whose namespace is stuck terminating.
pub const STUCK: usize = 13;
/// The Site whose namespace was recreated with too small a quota.
const LIMITED: usize = 17;
/// An extra Site with an object of maximum size. After the backup, its CRD gains a default that
/// makes the object too large.
const LARGE: &str = "fleet-large";
/// Number of Sites that fail immediately. The `STUCK` Site waits instead.
const FAILED: usize = 5;

/// Returns a CRD that accepts any fields.
fn crd(kind: &str) -> Value {
    let singular = kind.to_lowercase();
    let plural = format!("{singular}s");
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.invalid")},
        "spec": {
            "group": "example.invalid", "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural, "singular": singular},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
                {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}],
        },
    })
}

/// Creates the objects that will fail to restore. Call it before backing up the fleet.
pub async fn set_up(fixture: &Fixture) {
    let admin = &fixture.admin;
    let site = json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": LARGE},
        "spec": {"id": LARGE, "tenant": {"name": "A tenant"}, "priority": SITES * 10},
    });
    admin.create(&site).expect_ok();
    for kind in ["Widget", "Crate"] {
        admin.create(&crd(kind)).expect_ok();
        let crd = format!("crd/{}s.example.invalid", kind.to_lowercase());
        admin.kubectl(&format!("wait --for=condition=Established {crd}")).expect_ok();
    }
    admin.kubectl(&format!("wait --for=condition=Ready site/{LARGE}")).expect_ok();
    let object = |api: &str, kind: &str, name: &str, namespace: &str| {
        let metadata = json!({"name": name, "namespace": namespace});
        json!({"apiVersion": api, "kind": kind, "metadata": metadata})
    };
    admin.create(&object("example.invalid/v1", "Widget", "one", &name(NO_KIND))).expect_ok();
    admin.create(&object("v1", "ConfigMap", "poison", &name(REJECTED))).expect_ok();
    admin.create(&object("example.invalid/v1", "Crate", "full", LARGE)).expect_ok();
    fill(fixture).await;
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": LARGE},
        "spec": {"siteRef": {"name": LARGE}},
    });
    admin.create(&backup).expect_ok();
}

/// Grows the Crate to the largest size that the cluster accepts.
async fn fill(fixture: &Fixture) {
    let path = format!("/apis/example.invalid/v1/namespaces/{LARGE}/crates/full");
    let fits = async |bytes: usize| {
        let patch = json!({"text": "x".repeat(bytes)});
        let request = http::Request::patch(&path)
            .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
            .body(patch.to_string().into_bytes())
            .expect("a request");
        fixture.client.request::<Value>(request).await.is_ok()
    };
    let (mut largest, mut too_large) = (1_400_000, 1_700_000);
    while too_large - largest > 32 {
        let middle = (largest + too_large) / 2;
        *(if fits(middle).await { &mut largest } else { &mut too_large }) = middle;
    }
    eprintln!("         the largest object has {largest} bytes of text");
    assert!(largest > 1_500_000, "{largest}");
}

/// Adds a defaulted field to the Crate CRD, which pushes the Crate over the size limit.
fn overfill(fixture: &Fixture) {
    let mut definition = crd("Crate");
    let note = json!({"type": "string", "default": "a default ".repeat(20)});
    let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"] = json!({ "note": note });
    let apply = "apply --server-side --force-conflicts -f -";
    fixture.admin.with_input(apply, &definition.to_string()).expect_ok();
    let one =
        r#"{"apiVersion": "example.invalid/v1", "kind": "Crate", "metadata": {"name": "one"}}"#;
    let dry_run = "create --dry-run=server -o jsonpath={.note} -n default -f -";
    let start_time = Instant::now();
    while !fixture.admin.with_input(dry_run, one).out.contains("default") {
        assert!(start_time.elapsed() < WAIT_TIMEOUT, "the default is not applied");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Recreates a Site's namespace with a quota of two ConfigMaps.
fn recreate_with_quota(fixture: &Fixture, namespace: &str) {
    let metadata = json!({"name": namespace, "annotations": {names::ANNOTATION_ADOPT: namespace}});
    let manifest = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    fixture.admin.create(&manifest).expect_ok();
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small", "namespace": namespace},
        "spec": {"hard": {"count/configmaps": "2"}},
    });
    fixture.admin.create(&quota).expect_ok();
    fixture.admin.wait_until(
        &format!("resourcequota small -n {namespace}"),
        "quota usage",
        |live| live["status"]["used"].is_object(),
    );
}

/// Six broken Sites each report their problem without delaying the others.
pub async fn broken_sites_do_not_block_others(fixture: &mut Fixture) {
    // An object that is not in the backup keeps the namespace from terminating.
    let stuck = name(STUCK);
    let held = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "held", "namespace": stuck, "finalizers": ["example.invalid/held"]},
    });
    fixture.admin.create(&held).expect_ok();
    fixture.delete_fleet().await;
    let location =
        fixture.admin.get(&format!("bkp {}", name(DAMAGED)))["status"]["location"].clone();
    let archive = fixture.sandbox.store_dir().join(location.as_str().expect("a location"));
    let good = fs::read(&archive).expect("an archive");
    let mut bad = good.clone();
    let middle = bad.len() / 2;
    bad[middle] ^= 0xff;
    fs::write(&archive, bad).expect("the archive is written");
    delete_crd(&fixture.admin, "widgets.example.invalid");
    recreate_with_quota(fixture, &name(LIMITED));
    overfill(fixture);
    let policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": "no-poison"},
        "spec": {
            "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"],
                "operations": ["CREATE"], "resources": ["configmaps"]}]},
            "validations": [{"expression": "request.name != 'poison'", "message": "no poison here"}],
        },
    });
    fixture.admin.create(&policy).expect_ok();
    fixture.admin.create(&json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": "no-poison"},
        "spec": {"policyName": "no-poison", "validationActions": ["Deny"]},
    })).expect_ok();
    let mut audit = fixture.sandbox.audit_from_now().expect("an audit log");
    // With two slots, the waiting Site must not occupy one permanently.
    let mut restore = restore("poisoned", 2);
    let refs = restore["spec"]["source"]["backupRefs"].as_array_mut().expect("Backups");
    refs.push(json!({ "name": LARGE }));
    fixture.admin.create(&restore).expect_ok();
    fixture
        .until("all healthy Sites verified", async |fixture| {
            let live = fixture.restore("poisoned").await;
            let sites = &live["status"]["sites"];
            has_future_estimate(&live);
            assert!(
                live["status"]["completionTime"].is_null(),
                "the Restore must wait for the stuck Site: {}",
                live["status"]
            );
            // The estimate lags by a few seconds.
            let basis = live["status"]["estimateBasis"]["sitesOfThisRun"].as_u64();
            let known = basis >= Some(SITES as u64 / 3);
            sites["verified"] == SITES - FAILED && sites["failed"] == FAILED && known
        })
        .await;
    let live = fixture.restore("poisoned").await;
    expect_condition(&live, "Succeeded", &["Unknown StillTerminating", &stuck]);
    assert!(has_future_estimate(&live), "expected an estimate: {}", live["status"]);
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    let reasons: BTreeSet<(String, String)> = failures
        .iter()
        .map(|f| {
            let field_of = |field: &str| f[field].as_str().unwrap_or_default().to_owned();
            (field_of("site"), field_of("reason"))
        })
        .collect();
    let expected = [
        (name(DAMAGED), "ArchiveInvalid".to_owned()),
        (name(NO_KIND), "KindMissing".to_owned()),
        (name(REJECTED), "CreateFailed".to_owned()),
        (name(LIMITED), "CreateFailed".to_owned()),
        (LARGE.to_owned(), "CreateFailed".to_owned()),
    ];
    assert_eq!(reasons, BTreeSet::from(expected), "{failures:?}");
    for (site, cause) in [
        (name(NO_KIND), "Widget"),
        (name(REJECTED), "no poison here"),
        (name(LIMITED), "exceeded quota"),
        (LARGE.to_owned(), "too large"),
    ] {
        // One failed object does not keep a Site out of service.
        let live = fixture.admin.wait_until(&format!("site {site}"), "state Active", |live| {
            live["status"]["state"] == "Active"
        });
        // The quota admits one of the four ConfigMaps, or two before `kube-root-ca.crt` is counted.
        let left_out = if site == name(LIMITED) { 2..=3 } else { 1..=1 };
        let seen = live["status"]["lastRestore"]["leftOut"].as_i64();
        assert!(seen.is_some_and(|seen| left_out.contains(&seen)), "{live}");
        let found = failures.iter().find(|f| f["site"] == site).expect("the Site's failure");
        assert!(found["message"].as_str().is_some_and(|m| m.contains(cause)), "{found}");
    }

    let records = audit.read().expect("an audit log");
    expect_sites_queued_first(&records);
    // Once the finalizer is removed, the Site is restored automatically.
    let no_finalizers = r#"{"metadata":{"finalizers":null}}"#;
    let patch = ["patch", "configmap", "held", "-n", &stuck, "--type=merge", "-p", no_finalizers];
    fixture.admin.run(&patch, "").expect_ok();
    let live = fixture.ended("poisoned").await;
    assert_eq!(live["status"]["sites"]["verified"], SITES + 1 - FAILED, "{}", live["status"]);
    for field in ["estimatedCompletionTime", "noLaterThanTime", "estimateBasis", "stages"] {
        assert!(
            live["status"][field].is_null(),
            "an ended Restore must have no estimate: {}",
            live["status"]
        );
    }
    let (_, text) = http(fixture.operator.listen(), "/metrics").expect("metrics");
    let created =
        text.lines().find_map(|l| l.strip_prefix("reprieve_restore_objects_created_total "));
    let created: usize = created.and_then(|n| n.parse().ok()).expect("a number");
    assert!(
        created > (SITES - FAILED) * (OBJECTS + 3),
        "objects created according to the metric: {created}"
    );

    // Fix the causes and restore those four Sites again.
    fs::write(&archive, good).expect("the archive is written");
    fixture.admin.verify_backup(&name(DAMAGED));
    fixture.admin.kubectl("delete validatingadmissionpolicybinding no-poison").expect_ok();
    fixture.admin.create(&crd("Widget")).expect_ok();
    fixture.admin.kubectl(&format!("delete resourcequota small -n {}", name(LIMITED))).expect_ok();
    let refs = [DAMAGED, NO_KIND, REJECTED, LIMITED].map(|site| json!({ "name": name(site) }));
    let start_time = Instant::now();
    for n in 0.. {
        let again = format!("again-{n}");
        fixture
            .admin
            .create(&json!({
                "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": again},
                "spec": {"source": {"backupRefs": refs}},
            }))
            .expect_ok();
        let live = fixture.ended(&again).await;
        let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
        if failures.is_empty() {
            break;
        }
        // Retry, because discovery results and admission policies are cached for a while.
        assert!(start_time.elapsed() < WAIT_TIMEOUT, "{}", live["status"]);
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    fixture.expect_complete("after fixing the broken Sites").await;
}

/// Checks that every Site is created and gets a unique queue position before the first namespace is
/// created, and that the positions follow the documented order.
fn expect_sites_queued_first(records: &[AuditRecord]) {
    let create_times = |resource: &'static str| {
        creates(records, 201).filter(move |r| r.resource == resource).map(|r| r.time)
    };
    // The count includes `LARGE` and excludes `DAMAGED`.
    assert_eq!(create_times("sites").count(), SITES, "Sites created");
    assert!(
        create_times("sites").max() <= create_times("namespaces").min(),
        "Sites must be created before namespaces"
    );
    let mut places = BTreeMap::new();
    let mut writes = 0;
    for record in records.iter().filter(|r| r.user.name == OPERATOR_USER && r.resource == "sites") {
        let progress = &record.request["status"]["restore"];
        writes += usize::from(record.is_write() && record.is_carried_out());
        if let (Some(place), Some(queue_length)) =
            (progress["place"].as_i64(), progress["places"].as_i64())
        {
            assert_eq!(queue_length, i64::try_from(SITES).unwrap(), "{}", record.name);
            assert!(
                Some(record.time) <= create_times("namespaces").min(),
                "queue positions must precede the first object"
            );
            assert!(
                places.insert(place, record.name.clone()).is_none(),
                "duplicate queue position {place}"
            );
        }
    }
    assert_eq!(places.len(), SITES, "places");
    // Priority grows with the Site's number. Every fourth position goes to the lowest priority.
    let mut remaining: Vec<String> =
        all().into_iter().filter(|site| *site != name(DAMAGED)).collect();
    remaining.push(LARGE.to_owned());
    for (place, site) in places {
        let expected = if place % 4 == 0 { remaining.remove(0) } else { remaining.pop().unwrap() };
        assert_eq!(site, expected, "queue position {place}");
    }
    // Each Site needs a fixed number of writes (create, state, queue position, release, annotation,
    // state, and up to two verdicts with their conditions), not one per object.
    eprintln!("         writes per Site: {:.1}", writes as f64 / SITES as f64);
    assert!(writes <= 13 * SITES, "writes of Sites: {writes}");
}
