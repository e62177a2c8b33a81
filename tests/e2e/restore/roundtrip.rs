//! Purges and restores three Sites, and compares their objects before and after:
//!
//! - `trip` has objects of every kind, with owner references and field managers.
//! - `busy` is modified by other clients during the restore, and their changes must survive (I10).
//! - `race` has customized default ServiceAccounts, which race with the empty ones that Kubernetes
//!   creates.
//!
//! The manifests are in `roundtrip/`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::cluster::TestCluster;
use crate::support::user::{
    APP, SITE, WAIT_TIMEOUT, create_canary, expect_canary_not_leaked, expect_condition, request,
    sample,
};
use reprieve::cluster::objects::discovery::discover;
use reprieve::cluster::objects::pages::Freshness;
use reprieve::cluster::objects::readiness::ObjectState;
use reprieve::cluster::objects::site_objects::{Collected, collect};
use serde_json::{Value, json};

const CLUSTER: &str = include_str!("roundtrip/cluster.yaml");
const COMPONENT: &str = include_str!("roundtrip/component.yaml");
const ONCE: &str = include_str!("roundtrip/once.yaml");
/// Number of namespaces in the Site `race`.
const RACES: usize = 16;
/// Each component and the field manager that applies it server-side. `None` means `kubectl create`.
const COMPONENTS: [(&str, Option<&str>); 10] = [
    ("front", Some("kubectl")),
    ("cart", Some("kubectl")),
    ("search", Some("kubectl")),
    ("mail", Some("kustomize-controller")),
    ("images", Some("kustomize-controller")),
    ("queue", Some("helm")),
    ("stock", None),
    ("users", None),
    ("tax", None),
    ("ship", None),
];

fn component(name: &str) -> String {
    COMPONENT.replace("NAME", name)
}

fn race_namespaces() -> Vec<String> {
    (0..RACES).map(|i| format!("race-{i}")).collect()
}

impl TestCluster {
    fn apply(
        &self,
        manager: &str,
        namespace: &str,
        yaml: &str,
    ) -> crate::support::user::CommandResult {
        let args = format!("apply --server-side --field-manager={manager} -n {namespace} -f -");
        self.admin.with_input(&args, yaml)
    }

    async fn collect(&self, site: &str, namespaces: &[&str]) -> Vec<Collected> {
        let client = self.sandbox.admin();
        let kinds = discover(&client).await.expect("discovery");
        let namespaces: Vec<String> = namespaces.iter().map(|n| (*n).to_owned()).collect();
        let all = collect(&client, &kinds, site, &namespaces, Freshness::Live).await;
        all.unwrap_or_else(|error| panic!("site {site}: {error}")).objects
    }

    fn managers(&self, what: &str) -> BTreeSet<String> {
        let live = self.admin.kubectl(&format!("get {what} -o json --show-managed-fields"));
        let live: Value = serde_json::from_str(live.expect_ok()).expect("JSON");
        let entries = live["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
        let describe = |entry: &Value| {
            format!(
                "{} {}",
                entry["manager"].as_str().unwrap_or_default(),
                entry["operation"].as_str().unwrap_or_default()
            )
        };
        entries.iter().filter(|entry| entry["subresource"].is_null()).map(describe).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn restores_objects_of_every_kind_unchanged() {
    let Some(stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    create_sites(&stage);
    fill_trip_site(&stage);
    fill_busy_site(&stage);
    fill_race_site(&stage);
    step("created three Sites");
    let namespaces = ["trip", "trip-data"];
    let before = stage.collect("trip", &namespaces).await;
    let kinds: BTreeSet<String> =
        before.iter().map(|o| format!("{}.{}", o.key.kind, o.key.group)).collect();
    assert!(before.len() >= 150, "objects: {}", before.len());
    assert!(kinds.len() >= 25, "kinds: {} {kinds:?}", kinds.len());
    let races_before =
        stage.collect("race", &race_namespaces().iter().map(|n| &**n).collect::<Vec<_>>()).await;
    let managers_before = stage.managers("configmap front -n trip");
    purge(&stage, 1..=3);
    step("purged all Sites");

    let stop = Arc::new(AtomicBool::new(false));
    add_mutating_policies(&stage);
    let writers = start_writers(&stage, &stop);
    let source = json!({"deletionRequestRef": {"name": "all"}});
    stage.admin.create(&restore("back", &source)).expect_ok();
    let live = ended(&stage, "back");
    stop.store(true, Ordering::Relaxed);
    writers.join().expect("the writers finish");
    step("restored all Sites");
    expect_condition(&live, "Succeeded", &["True Verified", "3 of 3"]);
    let notices = live["status"]["notices"].as_array().cloned().unwrap_or_default();

    let after = stage.collect("trip", &namespaces).await;
    expect_same_objects(&before, &after, &notices);
    expect_owner_references(&stage);
    expect_field_managers(&stage, &managers_before);
    step("compared fields and owners");
    expect_concurrent_writes_reported(&stage, &notices);
    let names = race_namespaces();
    let names: Vec<&str> = names.iter().map(|n| &**n).collect();
    expect_same_objects(&races_before, &stage.collect("race", &names).await, &[]);
    step("checked concurrent writes and ServiceAccounts");
    // Skip the store, because the unencrypted archive contains the canary.
    expect_canary_not_leaked(&stage.operator, &stage.admin, "trip", None);
    assert_eq!(crate::support::audit::expect_invariants(&stage.sandbox), 3, "purged");
    stage.sandbox.stop().expect("the sandbox stops");
}

fn restore(name: &str, source: &Value) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name},
        "spec": {"source": source},
    })
}

fn ended(stage: &TestCluster, name: &str) -> Value {
    let has_ended = |live: &Value| !live["status"]["completionTime"].is_null();
    stage.admin.wait_until(&format!("rst {name}"), "a completion time", has_ended)
}

fn create_sites(stage: &TestCluster) {
    stage.admin.set_up(CLUSTER);
    stage.admin.kubectl("wait --for=condition=Established crd/databases.example.com").expect_ok();
    let with = |names: &str| format!("  namespaces: [{names}]\n  priority:");
    let trip = sample(SITE, "trip", 1).replace("  priority:", &with("trip, trip-data"));
    let race = sample(SITE, "race", 3).replace("  priority:", &with(&race_namespaces().join(", ")));
    for site in [trip, sample(SITE, "busy", 2), race] {
        stage.admin.set_up(&site);
    }
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
}

/// Fills the Site `trip` with objects of every kind.
fn fill_trip_site(stage: &TestCluster) {
    let admin = &stage.admin;
    admin.set_up(ONCE);
    for (name, manager) in COMPONENTS {
        match manager {
            Some(manager) => stage.apply(manager, "trip", &component(name)).expect_ok(),
            None => admin.with_input("create -n trip -f -", &component(name)).expect_ok(),
        };
    }
    create_canary(admin, "trip");
    // Objects close to the size limit.
    let text = "0123456789abcdef".repeat(900 * 64);
    admin.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large", "namespace": "trip"}, "data": {"text": text}})).expect_ok();
    admin.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "large", "namespace": "trip"}, "stringData": {"text": text}})).expect_ok();
    // Objects with owner references: a child of a custom resource, and a grandchild.
    let uid = |what: &str| admin.get(what)["metadata"]["uid"].clone();
    let child = |name: &str, owner: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "trip", "ownerReferences": [owner]}, "data": {"a": "b"}});
    let database = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "main", "uid": uid("database main -n trip"), "controller": true, "blockOwnerDeletion": true});
    admin.create(&child("owned", database)).expect_ok();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owned", "uid": uid("configmap owned -n trip")});
    stage.apply("kubectl", "trip", &child("grandchild", map).to_string()).expect_ok();
    // Simulate the custom resource's controller.
    let patch = |args: &str, patch: &str| {
        let mut args: Vec<&str> = args.split(' ').collect();
        args.extend(["--type=merge", "-p", patch]);
        admin.run(&args, "").expect_ok();
    };
    let command = "patch database main -n trip --field-manager=database-controller";
    patch(
        command,
        r#"{"spec":{"assigned":"shard-7"},"metadata":{"annotations":{"example.com/observed":"7"}}}"#,
    );
    patch(&format!("{command} --subresource=status"), r#"{"status":{"phase":"Ready"}}"#);
    stage.admin.set_up(&sample(APP, "trip", 7));
    for what in [
        "condition=Available deploy --all",
        "condition=Ready app --all",
        "condition=Ready pod/alone",
        "condition=Complete job/over",
    ] {
        admin.kubectl(&format!("wait -n trip --for={what}")).expect_ok();
    }
    admin.wait_for_claim("trip", "data");
}

/// Fills the Site `busy`, which other clients modify during the restore.
fn fill_busy_site(stage: &TestCluster) {
    stage.admin.with_input("create -n busy -f -", &component("web")).expect_ok();
    for name in ["plain", "watched"] {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "busy"}, "data": {"a": "b"}});
        stage.admin.create(&map).expect_ok();
    }
    stage.admin.kubectl("wait -n busy --for=condition=Available deploy/web").expect_ok();
}

/// Customizes the default ServiceAccounts of the Site `race`.
fn fill_race_site(stage: &TestCluster) {
    for namespace in race_namespaces() {
        let account = json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": "default", "namespace": namespace, "labels": {"team": "race"}},
            "imagePullSecrets": [{"name": "registry"}],
        });
        let apply = "apply --server-side -f -";
        stage.admin.with_input(apply, &account.to_string()).expect_ok();
    }
}

fn purge(stage: &TestCluster, numbers: std::ops::RangeInclusive<u32>) {
    let ids: Vec<String> = numbers.map(|i| format!("site-{i}")).collect();
    stage.alice.create(&request("all", "Site", &ids)).expect_ok();
    stage.alice.wait_for_state("all", "AwaitingApproval");
    stage.bob.approve("all", "bob").expect_ok();
    stage.carol.approve("all", "carol").expect_ok();
    let start_time = Instant::now();
    loop {
        let live = stage.admin.get("dreq all");
        match live["status"]["state"].as_str().unwrap_or_default() {
            "Completed" => return,
            "Purging" => {
                // Simulate the controllers that remove their finalizers.
                for what in ["configmap held", "database main"] {
                    let live = stage.admin.try_get(&format!("{what} -n trip"));
                    if live.is_ok_and(|live| live["metadata"]["deletionTimestamp"].is_string()) {
                        let patch = r#"{"metadata":{"finalizers":null}}"#;
                        let mut args: Vec<&str> = vec!["patch"];
                        args.extend(what.split(' '));
                        args.extend(["-n", "trip", "--type=merge", "-p", patch]);
                        stage.admin.run(&args, "");
                    }
                }
            }
            "Refused" | "Cancelled" | "Expired" => panic!("{}", live["status"]),
            _ => {}
        }
        assert!(start_time.elapsed() < WAIT_TIMEOUT, "not purged: {}", live["status"]);
        std::thread::sleep(Duration::from_millis(300));
    }
}

/// Adds mutating policies that inject a label and a sidecar into new objects of the Site `busy`.
fn add_mutating_policies(stage: &TestCluster) {
    let policy = |name: &str, group: &str, resource: &str, expression: &str| {
        let spec = json!({
            "matchConstraints": {
                "namespaceSelector": {"matchLabels": {"reprieve.dev/site": "busy"}},
                "resourceRules": [{"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}],
            },
            "failurePolicy": "Fail", "reinvocationPolicy": "Never",
            "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}],
        });
        let policy_object = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        stage.admin.create(&policy_object("MutatingAdmissionPolicy", spec)).expect_ok();
        stage
            .admin
            .create(&policy_object("MutatingAdmissionPolicyBinding", json!({"policyName": name})))
            .expect_ok();
    };
    policy(
        "label",
        "",
        "configmaps",
        r#"Object{metadata: Object.metadata{labels: {"mesh": "on"}}}"#,
    );
    policy(
        "sidecar",
        "apps",
        "deployments",
        r#"Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [Object.spec.template.spec.containers{name: "mesh", image: "example.invalid/mesh:1"}]}}}}"#,
    );
    // Wait for the API server to load the policies. They cannot be probed, because the Site's
    // namespace does not exist yet.
    std::thread::sleep(Duration::from_secs(3));
}

/// Modifies two objects as soon as they are restored: scales a Deployment, as an autoscaler would,
/// and changes a field of a ConfigMap.
fn start_writers(stage: &TestCluster, stop: &Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    let (admin, stop) = (stage.admin.clone(), stop.clone());
    std::thread::spawn(move || {
        let (mut scaled, mut changed) = (false, false);
        while !(stop.load(Ordering::Relaxed) || scaled && changed) {
            scaled |= admin.kubectl("scale deploy web -n busy --replicas=3").ok;
            let patch = r#"--field-manager=other --type=merge -p {"data":{"a":"c"}}"#;
            changed |= admin.kubectl(&format!("patch configmap watched -n busy {patch}")).ok;
        }
        assert!(
            scaled && changed,
            "both writes must happen during the restore: {scaled} {changed}"
        );
    })
}

/// Checks that every object was restored unchanged, except finished Pods.
fn expect_same_objects(before: &[Collected], after: &[Collected], notices: &[Value]) {
    let is_finished = |o: &&Collected| o.state == ObjectState::Finished && o.key.is("", "Pod");
    let is_restorable = |o: &&Collected| !is_finished(o);
    let keys = |all: &[Collected]| {
        all.iter().filter(is_restorable).map(|o| o.key.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(keys(before), keys(after));
    for old in before.iter().filter(is_restorable) {
        let new = after.iter().find(|o| o.key == old.key).expect("the object was restored");
        assert_eq!(old.form, new.form, "{}: {notices:?}", old.key);
        let keeps_uid =
            old.key.namespace.is_none() && !["Site", "Namespace"].contains(&&*old.key.kind);
        assert_eq!(
            old.uid == new.uid,
            keeps_uid,
            "{}: only shared cluster-scoped objects keep their UID",
            old.key
        );
    }
    for old in before.iter().filter(is_finished) {
        let namespace = old.key.namespace.clone().unwrap_or_default();
        let is_notice = |n: &&Value| {
            n["reason"] == "NotRunAgain"
                && n["object"]
                    .as_str()
                    .is_some_and(|o| o.ends_with(&format!("{namespace}/{}", old.key.name)))
        };
        assert!(notices.iter().any(|n| is_notice(&n)), "no notice for {}: {notices:?}", old.key);
    }
}

/// Checks that owner references point to the restored owners, so that the garbage collector keeps
/// the children.
fn expect_owner_references(stage: &TestCluster) {
    let uid = |what: &str| stage.admin.get(what)["metadata"]["uid"].clone();
    for (child, owner) in [("owned", "database main"), ("grandchild", "configmap owned")] {
        let live = stage.admin.get(&format!("configmap {child} -n trip"));
        let reference = &live["metadata"]["ownerReferences"][0];
        assert_eq!(reference["uid"], uid(&format!("{owner} -n trip")), "owner of {child}");
    }
}

/// Checks that the original field manager can still apply without a conflict, and that others
/// cannot.
fn expect_field_managers(stage: &TestCluster, before: &BTreeSet<String>) {
    assert_eq!(*before, BTreeSet::from(["kubectl Apply".to_owned()]));
    assert_eq!(stage.managers("configmap front -n trip"), *before, "field managers");
    assert_eq!(
        stage.managers("configmap grandchild -n trip"),
        BTreeSet::from(["kubectl Apply".to_owned(), "reprieve Update".to_owned()]),
        "field managers of an object with owner references"
    );
    assert_eq!(
        stage.managers("configmap tax -n trip"),
        BTreeSet::from(["reprieve Update".to_owned()])
    );
    for (name, manager) in COMPONENTS.iter().filter_map(|(name, by)| Some((name, (*by)?))) {
        let changed = component(name)
            .replace("Grüß Gott", "Servus")
            .replace("maxReplicas: 5", "maxReplicas: 6");
        stage.apply("somebody-else", "trip", &changed).expect_error(&["conflict"]);
        stage.apply(manager, "trip", &changed).expect_ok();
        let reduced = changed.replace("  empty: \"\"\n", "");
        assert_ne!(reduced, changed);
        stage.apply(manager, "trip", &reduced).expect_ok();
        let live = stage.admin.get(&format!("configmap {name} -n trip"));
        assert!(
            live["data"]["empty"].is_null(),
            "a field removed from the manifest of {name} must be deleted"
        );
        assert!(live["data"]["application.yaml"].as_str().is_some_and(|t| t.contains("Servus")));
    }
    // Changes to an App still reach its objects.
    stage.admin.apply(&sample(APP, "trip", 7).replace("EUR", "CHF")).expect_ok();
    stage
        .admin
        .wait_until("configmap shop -n trip", "CHF", |live| live["data"]["currency"] == "CHF");
}

/// Checks that concurrent writes are reported as notices, not as failures.
fn expect_concurrent_writes_reported(stage: &TestCluster, notices: &[Value]) {
    let expect_notice = |object: &str, facts: &[&str]| {
        let found = notices.iter().any(|n| {
            n["reason"] == "ChangedSince"
                && n["object"].as_str().is_some_and(|o| o.ends_with(object))
                && n["message"].as_str().is_some_and(|m| facts.iter().all(|fact| m.contains(fact)))
        });
        assert!(found, "{object}: expected a notice with {facts:?}; seen: {notices:?}");
    };
    expect_notice("ConfigMap busy/plain", &["metadata.labels"]);
    expect_notice("ConfigMap busy/watched", &["data.a", "by other"]);
    expect_notice("Deployment busy/web", &["spec.template.spec.containers", "admission"]);
    expect_notice("Deployment busy/web", &["spec.replicas", "by kubectl"]);
    let live = stage.admin.get("deploy web -n busy");
    assert_eq!(live["spec"]["replicas"], 3, "I10: a concurrent write was overwritten");
}

/// Measures the operator's memory growth while it restores and verifies one large Site.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn memory_does_not_grow_with_the_size_of_a_site() {
    const OBJECTS: usize = 2000;
    const LIMIT_MIB: u64 = 80;
    let Some(stage) = TestCluster::start().await else { return };
    stage.admin.set_up(&sample(SITE, "large", 1));
    stage.admin.kubectl("wait --for=condition=Ready site/large").expect_ok();
    let maps: kube::Api<k8s_openapi::api::core::v1::ConfigMap> =
        kube::Api::namespaced(stage.sandbox.admin(), "large");
    let text: String = (0..100_000_u64).map(|i| char::from(b'a' + (i * i % 26) as u8)).collect();
    let results = (0..OBJECTS).map(|i| {
        let map = json!({"metadata": {"name": format!("m{i:05}")}, "data": {"text": format!("{i}{text}")}});
        let (maps, map) = (maps.clone(), serde_json::from_value(map).expect("a ConfigMap"));
        async move { maps.create(&kube::api::PostParams::default(), &map).await.map(|_| ()) }
    });
    let results: Vec<_> = results.collect();
    let results: Vec<_> = futures::StreamExt::collect(futures::StreamExt::buffer_unordered(
        futures::stream::iter(results),
        8,
    ))
    .await;
    results.into_iter().for_each(|results| results.expect("the ConfigMap is created"));
    purge(&stage, 1..=1);
    let operator = stage.operator.process();
    operator.forget_peak().expect("the operator is running");
    let (before, start_time) = (operator.memory() >> 20, Instant::now());
    assert!(before > 0, "the operator is not running");
    let source = json!({"deletionRequestRef": {"name": "all"}});
    stage.admin.create(&restore("back", &source)).expect_ok();
    let live = ended(&stage, "back");
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let peak = operator.peak_memory() >> 20;
    println!(
        "{OBJECTS} objects of 100 kB in {:.1} s: from {before} MiB to at most {peak} MiB",
        start_time.elapsed().as_secs_f64()
    );
    assert!(peak - before < LIMIT_MIB, "grew by {} MiB", peak - before);
    stage.sandbox.stop().expect("the sandbox stops");
}
