//! A cluster with small Sites whose operator reaches the API server through the fault proxy. The
//! test's own requests bypass the proxy.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use reprieve::cluster::objects::discovery::{Kinds, discover};
use reprieve::cluster::objects::pages::Freshness;
use reprieve::cluster::objects::site_objects::collect;
use reprieve::kinds::{App, Backup, DeletionPolicy, DeletionRequest, Restore, Site, names};
use reprieve::sandbox::{AuditRecord, Operator, Proxy, Sandbox, audit};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::user::{Snapshot, USERS, User, condition, grant, http};

/// The timeout for every wait. One wait can span many crashes.
pub const WAIT_TIMEOUT: Duration = reprieve::sandbox::WAIT_TIMEOUT.saturating_mul(2);

pub struct FaultCluster {
    pub sandbox: Sandbox,
    pub proxy: Proxy,
    pub operator: Operator,
    pub admin: kube::Client,
    /// Requester.
    alice: kube::Client,
    /// Approvers, by name.
    approvers: BTreeMap<&'static str, kube::Client>,
}

impl FaultCluster {
    pub async fn start() -> Option<Self> {
        Self::start_with(&[]).await
    }

    /// Starts the cluster with these operator flags.
    pub async fn start_with(flags: &[&str]) -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        let proxy = sandbox.start_proxy().expect("start a proxy");
        let kubeconfig =
            proxy.kubeconfig(&sandbox.operator_kubeconfig()).expect("write the kubeconfig");
        let operator =
            sandbox.start_operator_as(&kubeconfig, flags).await.expect("start the operator");
        let mut users = vec![];
        for (name, role) in USERS {
            let kubeconfig = sandbox.user(name, &[]).expect("create the user's kubeconfig");
            grant(&sandbox, name, role);
            users.push((name, sandbox.client_for(&kubeconfig).await.expect("create a client")));
        }
        let (_, alice) = users.remove(0);
        let cluster = Self {
            admin: sandbox.admin(),
            alice,
            approvers: users.into_iter().collect(),
            operator,
            proxy,
            sandbox,
        };
        // Relax the rolling limit, because a test deletes most of its Sites within minutes.
        cluster
            .set_rolling_limit(
                &json!({"windowSeconds": 60, "maxEntities": 1000, "maxPercent": 100}),
            )
            .await;
        Some(cluster)
    }

    /// Sets the rolling limit of the default DeletionPolicy.
    pub async fn set_rolling_limit(&self, rolling: &Value) {
        let policies: Api<DeletionPolicy> = Api::all(self.admin.clone());
        let patch = Patch::Merge(json!({"spec": {"blastRadius": {"rolling": rolling}}}));
        policies
            .patch("default", &PatchParams::default(), &patch)
            .await
            .expect("patch the DeletionPolicy");
    }

    /// Creates an object as the administrator.
    pub async fn create(&self, object: Value) {
        create_as(&self.admin, object).await;
    }

    /// Creates a Site with the ID `site-NAME`, a small App and a manually created ConfigMap.
    pub async fn create_site(&self, name: &str) {
        self.create(site(name)).await;
        let expected = format!("Site {name} to be ready");
        self.wait_until::<Site>("", name, &expected, |live| is_true(live, "Ready")).await;
        self.create(app(name)).await;
        self.create(notes(name)).await;
        self.wait_until_settled(name).await;
    }

    /// Waits until a Site is active and ready.
    pub async fn wait_until_active(&self, name: &str) {
        self.wait_until::<Site>("", name, "Active and ready", |live| {
            live["status"]["state"] == "Active" && is_true(live, "Ready")
        })
        .await;
    }

    /// Waits until a Site and its App are ready.
    pub async fn wait_until_settled(&self, name: &str) {
        self.wait_until::<App>(name, "shop", "the App to be ready", |live| is_true(live, "Ready"))
            .await;
        self.wait_until_active(name).await;
    }

    /// Requests the deletion of a Site as Alice, and waits for the plan.
    pub async fn request_site_deletion(&self, request: &str, site: &str) {
        self.request_deletion(request, "Site", &format!("site-{site}"), 10).await;
    }

    /// Requests the deletion of one ID as Alice, with a retention window of `seconds`, and waits
    /// for the plan.
    pub async fn request_deletion(&self, request: &str, kind: &str, id: &str, seconds: i64) {
        self.send_request(request, kind, &[id.to_owned()], seconds).await;
        self.wait_for_state(request, "AwaitingApproval").await;
    }

    /// Requests the deletion of these IDs as Alice, without waiting for the plan.
    pub async fn send_request(&self, request: &str, kind: &str, ids: &[String], seconds: i64) {
        let mut object = crate::support::user::request(request, kind, ids);
        object["spec"]["retentionSeconds"] = json!(seconds);
        create_as(&self.alice, object).await;
    }

    /// Approves the current plan as both approvers.
    pub async fn approve(&self, request: &str) {
        let live = self.get::<DeletionRequest>("", request).await.expect("the request exists");
        let digest =
            live["status"]["plan"]["digest"].as_str().expect("the plan has a digest").to_owned();
        for (name, client) in &self.approvers {
            let value = format!("{digest} {name}");
            let key = format!("approval.reprieve.dev/{name}");
            let patch = json!({"metadata": {"annotations": {key: value}}});
            let api: Api<DeletionRequest> = Api::all(client.clone());
            let params = PatchParams::default();
            api.patch(request, &params, &Patch::Merge(&patch)).await.expect("approve the request");
        }
    }

    pub async fn cancel(&self, request: &str) {
        let api: Api<DeletionRequest> = Api::all(self.alice.clone());
        let patch = Patch::Merge(json!({"spec": {"cancel": true}}));
        api.patch(request, &PatchParams::default(), &patch).await.expect("cancel the request");
    }

    /// Waits for a request to reach a state. Fails immediately if it ends in another state.
    pub async fn wait_for_state(&self, request: &str, state: &str) -> Value {
        let ends = ["Completed", "Refused", "Expired", "Cancelled"];
        let live = self
            .wait_until::<DeletionRequest>("", request, state, |live| {
                let seen = live["status"]["state"].as_str().unwrap_or_default();
                seen == state || ends.contains(&seen)
            })
            .await;
        assert_eq!(live["status"]["state"], state, "state of {request}: {}", live["status"]);
        live
    }

    /// Waits until a request has ended in this state and its finalizer is removed.
    pub async fn wait_until_ended(&self, request: &str, state: &str) {
        self.wait_for_state(request, state).await;
        self.wait_until::<DeletionRequest>("", request, "no finalizer", |live| {
            live["metadata"]["finalizers"].is_null()
        })
        .await;
    }

    /// Creates a Restore of everything that a request purged.
    pub async fn start_restore(&self, restore: &str, request: &str) {
        self.create(json!({
            "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": restore},
            "spec": {"source": {"deletionRequestRef": {"name": request}}},
        }))
        .await;
    }

    /// Waits for a Restore to end, and asserts that it succeeded.
    pub async fn wait_until_restored(&self, restore: &str) {
        let live = self
            .wait_until::<Restore>("", restore, "completion", |live| {
                live["status"]["completionTime"].is_string()
            })
            .await;
        let seen = condition(&live, "Succeeded");
        assert!(seen.starts_with("True Verified"), "{restore}: {seen}; {}", live["status"]);
    }

    pub async fn back_up(&self, backup: &str, site: &str) {
        self.create(json!({
            "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": backup},
            "spec": {"siteRef": {"name": site}, "purpose": "Manual"},
        }))
        .await;
    }

    pub async fn wait_until_verified(&self, backup: &str) -> Value {
        self.wait_until::<Backup>("", backup, "Verified", |live| is_true(live, "Verified")).await
    }

    pub async fn get<K: TestKind>(&self, namespace: &str, name: &str) -> Option<Value> {
        let live = K::api(&self.admin, namespace).get_opt(name).await;
        live.expect("get the object").map(|live| json!(live))
    }

    /// Polls an object until the predicate is true.
    pub async fn wait_until<K: TestKind>(
        &self,
        namespace: &str,
        name: &str,
        expected: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        let started = Instant::now();
        loop {
            // The object is treated as null while the API server is unavailable.
            let live = K::api(&self.admin, namespace).get_opt(name).await;
            let live = live.ok().flatten().map(|live| json!(live)).unwrap_or_default();
            if predicate(&live) {
                crate::support::checks::after_faults(self.sandbox.dir(), &live).await;
                return live;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "{namespace}/{name}: expected {expected} within {WAIT_TIMEOUT:?}; found: {}; {}",
                live["status"],
                self.recent_activity(if namespace.is_empty() { name } else { namespace }),
            );
            // Back off, because many waits run concurrently and compete with the operator for CPU.
            let pause = started.elapsed() / 10;
            tokio::time::sleep(pause.clamp(Duration::from_millis(50), Duration::from_secs(2)))
                .await;
        }
    }

    /// Formats the end of the operator's log and its recent requests that mention `subject`, for a
    /// failure message.
    pub fn recent_activity(&self, subject: &str) -> String {
        let log = self.proxy.log();
        let calls = log.iter().filter(|c| c.brief().contains(subject));
        let calls: Vec<_> = calls.map(|c| (c.number, c.brief(), c.code, &c.fault)).collect();
        let calls: String =
            calls.iter().rev().take(40).rev().map(|call| format!("\n  {call:?}")).collect();
        format!(
            "operator log: {}\nlatest matching requests (of {} in total): {calls}",
            self.operator.process().log_tail(60),
            log.len()
        )
    }

    /// Captures all objects of a Site.
    pub async fn snapshot(&self, site: &str) -> Snapshot {
        Snapshot::take(&self.sandbox, site).await
    }

    /// Discovers the cluster's kinds, for [`FaultCluster::forms_with_kinds`].
    pub async fn kinds(&self) -> Kinds {
        discover(&self.admin).await.expect("discovery")
    }

    /// Returns a Site's objects in their archived form, with the Site's name masked. Two Sites from
    /// [`FaultCluster::create_site`] give equal results.
    pub async fn forms(&self, site: &str) -> Vec<String> {
        self.forms_with_kinds(&self.kinds().await, site).await
    }

    /// Like [`FaultCluster::forms`], but reuses the discovery result.
    pub async fn forms_with_kinds(&self, kinds: &Kinds, site: &str) -> Vec<String> {
        let all = collect(&self.admin, kinds, site, &[site.to_owned()], Freshness::Live).await;
        let all = all.unwrap_or_else(|error| panic!("Site {site}: {error}"));
        let mut forms: Vec<String> =
            all.objects.iter().map(|o| o.form.to_string().replace(site, "SITE")).collect();
        forms.sort();
        forms
    }

    /// Kills the operator with SIGKILL, drops its held requests and restarts it. Deletes the Lease,
    /// so that the new process does not wait for it to expire.
    pub async fn crash(&mut self) {
        self.operator.process_mut().kill().expect("kill the operator");
        self.proxy.heal();
        self.delete_lease().await;
        self.operator.process_mut().start().expect("start the operator");
    }

    /// Deletes the leader Lease.
    pub async fn delete_lease(&self) {
        use k8s_openapi::api::coordination::v1::Lease;
        let leases: Api<Lease> = Api::namespaced(self.admin.clone(), names::OPERATOR_NAMESPACE);
        let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
        loop {
            match leases.delete("reprieve", &DeleteParams::default()).await {
                Ok(_) => return,
                Err(kube::Error::Api(status)) if status.code == 404 => return,
                // A restarted API server rejects writes until its admission plugins have synced.
                Err(error) => assert!(
                    std::time::Instant::now() < deadline,
                    "cannot delete the Lease: {error}"
                ),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns the audit records of the operator's deletes, except dry runs.
    pub fn deleted(&self) -> Vec<AuditRecord> {
        let all = self.sandbox.audit().read().expect("read the audit log");
        let by_operator = |r: &&AuditRecord| r.user.name == names::OPERATOR_USER;
        audit::deletes(&all).filter(by_operator).cloned().collect()
    }

    /// Asserts that the operator deleted only objects of these Sites, each once and with UID and
    /// resourceVersion preconditions.
    pub fn expect_deleted_only(&self, sites: &[&str]) {
        let mut seen = std::collections::BTreeSet::new();
        for record in self.deleted() {
            let what = format!("{}/{}/{}", record.resource, record.namespace, record.name);
            let owner = if record.namespace.is_empty() { &record.name } else { &record.namespace };
            assert!(sites.contains(&owner.as_str()), "deleted {what}, expected only {sites:?}");
            let preconditions = &record.request["preconditions"];
            let uid = preconditions["uid"].as_str().unwrap_or_default().to_owned();
            assert!(
                !uid.is_empty() && preconditions["resourceVersion"].is_string(),
                "{what}: {preconditions}"
            );
            assert!(seen.insert((what.clone(), uid)), "deleted twice: {what}");
        }
    }

    /// Formats the status of all Reprieve objects and the end of the operator's log, for a failure
    /// message.
    pub fn dump_state(&self) -> String {
        let user = User::admin(&self.sandbox);
        let columns =
            "KIND:.kind,NAME:.metadata.name,STATE:.status.state,STATUS:.status.conditions";
        let output = user.kubectl(&format!("get reprieve -A -o custom-columns={columns}"));
        format!("{}{}\n{}", output.out, output.err, self.operator.process().log_tail(100))
    }

    /// Waits until no controller has an object in backoff.
    pub async fn wait_until_no_backoff(&self) {
        let started = Instant::now();
        loop {
            let text = http(self.operator.listen(), "/metrics").map_or(String::new(), |(_, t)| t);
            let is_backing_off = |line: &&str| {
                line.starts_with("reprieve_backing_off_objects{") && !line.ends_with(" 0")
            };
            let failing: Vec<&str> = text.lines().filter(is_backing_off).collect();
            if failing.is_empty() && text.contains("reprieve_backing_off_objects{") {
                return;
            }
            let tail = || self.operator.process().log_tail(20);
            assert!(started.elapsed() < WAIT_TIMEOUT, "still failing: {failing:?}; {}", tail());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// A kind that [`FaultCluster`] can read.
pub trait TestKind: Sized {
    type Live: serde::Serialize + DeserializeOwned + Clone + std::fmt::Debug;
    fn api(client: &kube::Client, namespace: &str) -> Api<Self::Live>;
}

macro_rules! cluster_scoped {
    ($($kind:ty),*) => {$(
        impl TestKind for $kind {
            type Live = Self;
            fn api(client: &kube::Client, _: &str) -> Api<Self> {
                Api::all(client.clone())
            }
        }
    )*};
}
cluster_scoped!(
    Site,
    Backup,
    DeletionPolicy,
    DeletionRequest,
    Restore,
    k8s_openapi::api::core::v1::Namespace
);

impl TestKind for App {
    type Live = Self;
    fn api(client: &kube::Client, namespace: &str) -> Api<Self> {
        Api::namespaced(client.clone(), namespace)
    }
}

pub fn is_true(live: &Value, type_: &str) -> bool {
    let current = live["metadata"]["generation"] == live["status"]["observedGeneration"];
    current && condition(live, type_).starts_with("True")
}

async fn create_as(client: &kube::Client, object: Value) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (version, kind) = (text(&object["apiVersion"]), text(&object["kind"]));
    let (group, version) = version.split_once('/').unwrap_or(("", &version));
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &kind));
    let namespace = text(&object["metadata"]["namespace"]);
    let object: DynamicObject = serde_json::from_value(object).expect("a valid object");
    let api: Api<DynamicObject> = if namespace.is_empty() {
        Api::all_with(client.clone(), &resource)
    } else {
        Api::namespaced_with(client.clone(), &namespace, &resource)
    };
    api.create(&PostParams::default(), &object).await.expect("create the object");
}

pub fn site(name: &str) -> Value {
    json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": name},
        "spec": {"id": format!("site-{name}"), "tenant": {"name": format!("Tenant {name}")}},
    })
}

/// A ConfigMap that a user created manually in a Site.
pub fn notes(site: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "notes", "namespace": site}, "data": {"by": "hand"},
    })
}

pub fn app(site: &str) -> Value {
    let labels = json!({"app": "web"});
    json!({
        "apiVersion": names::API_VERSION, "kind": "App",
        "metadata": {"name": "shop", "namespace": site},
        "spec": {"id": format!("app-{site}"), "product": "shop", "manifests": [
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "shop"}},
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "shop"},
             "stringData": {"password": "none"}},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
                "replicas": 1, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {
                    // The namespace controller waits for half of the grace period before it checks
                    // again.
                    "terminationGracePeriodSeconds": 1,
                    "containers": [{"name": "web", "image": "example.invalid/web"}],
                }},
            }},
        ]},
    })
}
