//! Disaster recovery: restores a fleet into a new cluster from the store alone, while a GitOps tool
//! recreates its Sites and Apps. The operator runs with its ServiceAccount, and the guard is
//! enforced. Results are checked against each object's digest and UID.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{
    APP, SITE, Snapshot, User, condition, copy_dir, expect, expect_condition, request, sample,
};
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

const MANAGER: &str = "kustomize-controller";
/// The DeletionPolicy of Site `bolt`.
const LAB: &str = "
apiVersion: reprieve.dev/v1alpha1
kind: DeletionPolicy
metadata: {name: lab}
spec:
  environment: Development
  retention: {minimumSeconds: 10, defaultSeconds: 30}
  blastRadius: {rolling: {maxEntities: 1000, maxPercent: 100}}
";
const WIDGETS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets, singular: widget, listKind: WidgetList}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";
const WIDGET: &str = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: one, namespace: bolt}, spec: {size: 3}}";

/// Returns the manifest of Site `bolt`, which GitOps manages.
fn bolt() -> String {
    sample(SITE, "bolt", 2).replace("  priority: 100", "  priority: 200\n  policyRef: {name: lab}")
}

fn key_flag() -> String {
    let key = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys/test-signing-key.pem");
    format!("--signing-key-file={key}")
}

pub async fn start(sandbox: &Sandbox) -> Operator {
    install(sandbox).await;
    sandbox.start_operator(&[&key_flag()]).await.expect("the operator starts")
}

pub fn restore(name: &str, source: &Value) -> Value {
    json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": name},
        "spec": {"source": source},
    })
}

pub fn ended(admin: &User, name: &str) -> Value {
    admin.wait_until(&format!("rst {name}"), "a completion time", |live| {
        !live["status"]["completionTime"].is_null()
    })
}

pub fn back_up(admin: &User, name: &str, site: &str) {
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": site}},
    });
    admin.create(&backup).expect_ok();
    admin.kubectl(&format!("wait --for=condition=Verified bkp/{name}")).expect_ok();
}

pub fn ready(admin: &User, what: &str) {
    admin.kubectl(&format!("wait --for=condition=Ready {what}")).expect_ok();
}

fn with_reason<'a>(live: &'a Value, list: &str, reason: &str) -> Vec<&'a Value> {
    let all = live["status"][list].as_array().into_iter().flatten();
    all.filter(|entry| entry["reason"] == reason).collect()
}

/// A simulated GitOps tool that keeps applying its manifests.
struct GitOps {
    stop: Arc<AtomicBool>,
    conflicts: Arc<Mutex<Vec<String>>>,
    rounds: Arc<Mutex<u32>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

fn sync(user: &User, objects: &[String]) -> Vec<String> {
    let apply = format!("apply --server-side --field-manager={MANAGER} -f -");
    let outputs = objects.iter().map(|object| user.with_input(&apply, object));
    outputs.filter(|outputs| outputs.err.contains("onflict")).map(|outputs| outputs.err).collect()
}

impl GitOps {
    fn start(user: &User, objects: Vec<String>) -> Self {
        let (stop, conflicts) =
            (Arc::<AtomicBool>::default(), Arc::<Mutex<Vec<String>>>::default());
        let rounds = Arc::<Mutex<u32>>::default();
        let (user, s, c, r) = (user.clone(), stop.clone(), conflicts.clone(), rounds.clone());
        let thread = std::thread::spawn(move || {
            while !s.load(Ordering::Relaxed) {
                let found = sync(&user, &objects);
                c.lock().unwrap().extend(found);
                *r.lock().unwrap() += 1;
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        Self { stop, conflicts, rounds, thread: Some(thread) }
    }

    fn stop(mut self) -> (u32, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().expect("a thread").join().expect("the thread finishes");
        (*self.rounds.lock().unwrap(), self.conflicts.lock().unwrap().clone())
    }
}

impl Drop for GitOps {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Before {
    acme: Snapshot,
    bolt: Snapshot,
}

/// Creates two backed-up Sites and one purged Site in the old cluster.
async fn create_fleet(sandbox: &Sandbox) -> Before {
    let admin = User::admin(sandbox);
    admin.set_up(LAB);
    admin.set_up(WIDGETS);
    admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();
    for site in [sample(SITE, "acme", 1), bolt(), sample(SITE, "gone", 3)] {
        admin.set_up(&site);
    }
    ready(&admin, "site --all");
    for (site, number) in [("acme", 1), ("bolt", 2)] {
        admin.set_up(&sample(APP, site, number));
    }
    admin.set_up(WIDGET);
    ready(&admin, "app --all -A");
    back_up(&admin, "acme-1", "acme");
    back_up(&admin, "bolt-1", "bolt");
    back_up(&admin, "gone-1", "gone");
    let before = Before {
        acme: Snapshot::take(sandbox, "acme").await,
        bolt: Snapshot::take(sandbox, "bolt").await,
    };
    let alice = User::with_role(sandbox, "alice", "reprieve-requester");
    let bob = User::with_role(sandbox, "bob", "reprieve-approver");
    let carol = User::with_role(sandbox, "carol", "reprieve-approver");
    alice.create(&request("leaving", "Site", &["site-3".to_owned()])).expect_ok();
    alice.wait_for_state("leaving", "AwaitingApproval");
    bob.approve("leaving", "bob").expect_ok();
    carol.approve("leaving", "carol").expect_ok();
    alice.wait_for_state("leaving", "Completed");
    before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn restores_a_fleet_into_a_new_cluster() {
    let step = crate::support::user::steps();
    let Some(old) = new_sandbox().await else { return };
    let operator = start(&old).await;
    let before = create_fleet(&old).await;
    drop(operator);
    step("backed up the fleet and purged one Site");
    let new = new_sandbox().await.expect("another cluster");
    copy_dir(&old.store_dir(), &new.store_dir());
    assert_eq!(crate::support::audit::expect_invariants(&old), 1, "purged in the old cluster");
    old.stop().expect("the old cluster stops");
    let mut operator = start(&new).await;
    let admin = User::admin(&new);
    admin.kubectl("delete dpol default").expect_ok();
    step("started a new cluster");
    crate::restore::damaged_archives::archives_restore_nothing(&new, &admin);
    step("damaged archives");

    let gitops = gitops_recreates_sites_first(&admin);
    step("Sites recreated by GitOps await their restore");
    restore_from_the_store(&new, &admin, &mut operator).await;
    step("restored the fleet from the store");
    let (rounds, conflicts) = gitops.stop();
    assert!(rounds > 3, "too few GitOps syncs: {rounds}");
    assert_eq!(conflicts, [""; 0], "conflicts during the restore");
    let manifests =
        [sample(SITE, "acme", 1), sample(APP, "acme", 1), bolt(), sample(APP, "bolt", 2)];
    assert_eq!(sync(&admin, &manifests), [""; 0], "conflicts after the restore");
    before.acme.expect_equal(&Snapshot::take(&new, "acme").await, "after the next sync");
    before.bolt.expect_equal(&Snapshot::take(&new, "bolt").await, "after the next sync");
    let alice = User::with_role(&new, "alice", "reprieve-requester");
    reapply_request(&alice, "Refused", &["False UnknownId", "\"site-3\""]);
    purged_site_starts_empty(&admin);
    step("started a purged Site empty");
    // The old request with this name was approved. The new one must stop after the dry run.
    admin.kubectl("delete dreq leaving").expect_ok();
    let live = reapply_request(&alice, "AwaitingApproval", &["True ScopeValid"]);
    expect_condition(&live, "Approved", &["False AwaitingApprovals", "0 of 2"]);
    assert_eq!(crate::support::audit::expect_invariants(&new), 0, "purged in the new cluster");
    new.stop().expect("the sandbox stops");
}

/// Simulates GitOps applying the finished DeletionRequest to the new cluster.
fn reapply_request(alice: &User, state: &str, facts: &[&str]) -> Value {
    let mut leaving = request("leaving", "Site", &["site-3".to_owned()]);
    // Use the default retention of the new cluster's policy.
    leaving["spec"]["retentionSeconds"] = Value::Null;
    alice.create(&leaving).expect_ok();
    let live = alice.wait_for_state("leaving", state);
    expect_condition(&live, "ScopeValid", facts);
    live
}

/// GitOps recreates the Sites, the Apps and one namespace before the restore starts.
fn gitops_recreates_sites_first(admin: &User) -> GitOps {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "acme"}});
    // Use a different priority from the backup's. The spec from GitOps must win.
    let site = sample(SITE, "acme", 1).replace("priority: 100", "priority: 300");
    let apply = format!("apply --server-side --field-manager={MANAGER} -f -");
    admin.with_input(&apply, &site).expect_ok();
    admin.with_input(&apply, &namespace.to_string()).expect_ok();
    admin.with_input(&apply, &sample(APP, "acme", 1)).expect_ok();
    admin.with_input(&apply, &bolt()).expect_ok();
    let objects =
        vec![site, namespace.to_string(), sample(APP, "acme", 1), bolt(), sample(APP, "bolt", 2)];
    let gitops = GitOps::start(admin, objects);
    for (name, backup) in [("acme", "acme-1"), ("bolt", "bolt-1")] {
        let live = admin.wait_until(&format!("site {name}"), "AwaitingRestore", |live| {
            live["status"]["state"] == "AwaitingRestore"
        });
        let facts = ["False AwaitingRestore", backup, "reprieve.dev/start-empty=true"];
        expect_condition(&live, "Ready", &facts);
        // The Site waits for a user, so it is neither reconciling nor stalled.
        assert_eq!(condition(&live, "Reconciling"), "absent");
        assert_eq!(condition(&live, "Stalled"), "absent");
    }
    // The App exists, but its manifests are not applied and the namespace is not adopted.
    let live = admin.wait_until("app shop -n acme", "a reason", |live| {
        condition(live, "Ready").contains("AwaitingRestore")
    });
    expect_condition(&live, "Ready", &["False", "AwaitingRestore", "Site acme"]);
    admin.kubectl("get configmap shop -n acme").expect_error(&["(NotFound)"]);
    admin.kubectl("get namespace bolt").expect_error(&["(NotFound)"]);
    let live = admin.get("namespace acme");
    assert!(live["metadata"]["labels"][names::LABEL_SITE].is_null(), "{live}");
    // An empty backup must not become the newest one.
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": "of-nothing"},
        "spec": {"siteRef": {"name": "acme"}},
    });
    admin.create(&backup).expect_ok();
    let live = admin.wait_until("bkp of-nothing", "a reason", |live| {
        condition(live, "Succeeded").starts_with("False")
    });
    expect_condition(&live, "Succeeded", &["EntityNotActive", "Site acme", "awaiting"]);
    // A Site without backups does not wait.
    admin.set_up(&sample(SITE, "fresh", 9));
    ready(admin, "site fresh");
    gitops
}

async fn restore_from_the_store(new: &Sandbox, admin: &User, operator: &mut Operator) {
    let fresh = Snapshot::take(new, "fresh").await;
    admin.create(&restore("all", &json!({"store": "All"}))).expect_ok();
    let start_time = Instant::now();
    while !admin.kubectl("get sa shop -n acme -o name").out.contains("shop") {
        assert!(
            start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
            "no objects were restored"
        );
    }
    operator.process_mut().kill().expect("the operator is killed");
    operator.process_mut().restart().expect("the operator restarts");
    operator.wait_until_ready().await.expect("the operator becomes ready");
    let live = ended(admin, "all");
    expect_condition(&live, "Succeeded", &["False PartiallyFailed", "1 of 2"]);
    // The missing kind gets one notice that names its CRD, and one failure per object.
    let missing = with_reason(&live, "notices", "KindMissing");
    assert_eq!(missing.len(), 1, "{live}");
    expect("object", "example.com/v1 Widget", &missing[0]["object"], &live);
    assert!(missing[0]["message"].as_str().unwrap_or_default().contains("widgets.example.com"));
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    assert_eq!(failures.len(), 1, "{failures:?}");
    expect("reason", "KindMissing", &failures[0]["reason"], &live);
    expect("object", "example.com/v1 Widget bolt/one", &failures[0]["object"], &live);
    // The purged Site is not restored, and a notice explains how to restore it.
    let left_out = with_reason(&live, "notices", "PurgedOnPurpose");
    assert_eq!(left_out.len(), 1, "{live}");
    for fact in ["gone", "site-3", "leaving", "source.sites.ids"] {
        assert!(left_out[0]["message"].as_str().unwrap_or_default().contains(fact), "{left_out:?}");
    }
    admin.kubectl("get site gone").expect_error(&["(NotFound)"]);
    // A policy that needs no special permission is restored. A weaker default policy is not.
    let lab = admin.get("dpol lab");
    assert_eq!(lab["spec"]["retention"]["defaultSeconds"], 30, "{lab}");
    admin.kubectl("get dpol default").expect_error(&["(NotFound)"]);
    let weaker = with_reason(&live, "notices", "PolicyNotRestored");
    assert_eq!(weaker.len(), 1, "{live}");
    assert!(weaker[0]["message"].as_str().unwrap_or_default().contains("weaken"), "{weaker:?}");
    fresh.expect_untouched(&Snapshot::take(new, "fresh").await, "a Site that was never lost");

    // The Site that GitOps recreated keeps its new spec, and its objects are restored.
    ready(admin, "site acme");
    let site = admin.get("site acme");
    assert_eq!(site["spec"]["priority"], 300, "{site}");
    let differs = with_reason(&live, "notices", "ChangedSince");
    assert!(differs.iter().any(|n| n["object"] == "reprieve.dev/v1alpha1 Site acme"), "{live}");
    // One failed object does not keep a Site out of service.
    ready(admin, "site bolt");
    let site = admin.get("site bolt");
    assert_eq!(site["status"]["lastRestore"]["leftOut"], 1, "{site}");
    admin.set_up(WIDGETS);
    admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();
    let start_time = Instant::now();
    while !admin.kubectl("get widgets -A").ok {
        assert!(
            start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
            "the kind is not served"
        );
    }
    admin.create(&restore("rest", &json!({"sites": {"ids": ["site-2"]}}))).expect_ok();
    let live = ended(admin, "rest");
    expect_condition(&live, "Succeeded", &["True Verified", "1 of 1"]);
    ready(admin, "site bolt");
    ready(admin, "app --all -A");
    assert!(
        new.store_dir().join("restores").is_dir(),
        "the store must record the selected backups"
    );
}

/// A purged Site can be recreated empty.
fn purged_site_starts_empty(admin: &User) {
    admin.set_up(&sample(SITE, "gone", 3));
    let live = admin.wait_until("site gone", "AwaitingRestore", |live| {
        live["status"]["state"] == "AwaitingRestore"
    });
    expect_condition(&live, "Ready", &["DeletionRequest leaving", "purged"]);
    admin.kubectl("annotate site gone reprieve.dev/start-empty=true").expect_ok();
    ready(admin, "site gone");
    admin.create(&restore("too-late", &json!({"sites": {"ids": ["site-3"]}}))).expect_ok();
    let live = ended(admin, "too-late");
    expect("reason", "SiteLives", &live["status"]["failures"][0]["reason"], &live);
}
