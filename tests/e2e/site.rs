//! Tests the Site controller: namespace adoption, unique IDs, the ServiceAccount, the inventory and
//! lost namespaces. All steps share one cluster. The last step removes the guard, which would
//! otherwise prevent the loss of a namespace.

use std::fs;
use std::time::{Duration, Instant};

use crate::support::checks::GRACE;
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{User, WAIT_TIMEOUT, all_steps, condition, expect_condition, http};
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

struct Fixture {
    sandbox: Sandbox,
    operator: Operator,
    admin: User,
}

fn site(name: &str, id: &str, namespaces: &[&str]) -> Value {
    let mut site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
        "spec": {"id": id, "tenant": {"name": "A tenant"}},
    });
    if !namespaces.is_empty() {
        site["spec"]["namespaces"] = json!(namespaces);
    }
    site
}

fn app(name: &str, namespace: &str, id: &str) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"id": id, "product": "shop", "manifests": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}},
        ]},
    })
}

impl Fixture {
    /// Waits until the object's `Ready` condition contains all the fragments.
    #[track_caller]
    fn ready(&self, what: &str, fragments: &[&str]) -> Value {
        self.ready_within(GRACE, what, fragments)
    }

    #[track_caller]
    fn ready_within(&self, limit: Duration, what: &str, fragments: &[&str]) -> Value {
        let has_fragments = |live: &Value| {
            fragments.iter().all(|fragment| condition(live, "Ready").contains(fragment))
        };
        let live = self.admin.wait_until_within(
            limit,
            what,
            &format!("Ready to contain {fragments:?}"),
            has_fragments,
        );
        expect_condition(&live, "Ready", fragments);
        live
    }

    /// Retries a kubectl command until it succeeds.
    #[track_caller]
    fn retry_kubectl(&self, args: &str) {
        let started = Instant::now();
        while !self.admin.kubectl(args).ok {
            assert!(started.elapsed() < GRACE, "{args}: did not succeed within {GRACE:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for an event on this object that contains all the fragments.
    #[track_caller]
    fn expect_event(&self, name: &str, fragments: &[&str]) {
        let started = Instant::now();
        loop {
            let all = self
                .admin
                .get(&format!("events.events.k8s.io -A --field-selector regarding.name={name}"));
            let events = all["items"].as_array().cloned().unwrap_or_default();
            let texts: Vec<String> = events
                .iter()
                .map(|e| format!("{} {}: {}", e["type"], e["reason"], e["note"]))
                .collect();
            if texts.iter().any(|text| fragments.iter().all(|fragment| text.contains(fragment))) {
                return;
            }
            assert!(
                started.elapsed() < GRACE,
                "expected an event with {fragments:?}; seen: {texts:?}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn site_manages_namespaces_and_reports_its_status() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("start the operator");
    let admin = User::admin(&sandbox);
    let mut fixture = Fixture { sandbox, operator, admin };
    let step = crate::support::user::steps();
    adopts_namespaces_only_after_opt_in(&fixture);
    step("namespaces");
    reports_a_missing_policy(&fixture);
    step("policy");
    repairs_the_service_account(&fixture);
    step("ServiceAccount");
    maintains_the_inventory(&fixture);
    keeps_the_shrinkage_after_a_lost_lease(&mut fixture);
    step("inventory");
    if all_steps() {
        sends_no_requests_when_idle(&fixture);
        step("idle");
    }
    reports_duplicate_ids(&fixture);
    step("IDs");
    accepts_empty_optional_fields(&fixture);
    step("empty fields");
    reports_a_deleted_namespace_owner(&fixture);
    step("owners");
    reports_lost_namespaces(&mut fixture).await;
    step("lost namespaces");
    fixture.sandbox.stop().expect("stop the sandbox");
}

fn adopts_namespaces_only_after_opt_in(fixture: &Fixture) {
    let admin = &fixture.admin;
    admin.create(&site("own", "own", &[])).expect_ok();
    fixture.ready("site own", &["True Ready"]);

    for name in ["taken", "spare"] {
        admin.kubectl(&format!("create namespace {name}")).expect_ok();
    }
    admin.create(&site("taker", "taker", &["taken", "taker"])).expect_ok();
    let help = "kubectl annotate namespace taken reprieve.dev/adopt=taker";
    fixture.ready("site taker", &["False NamespaceNotAdoptable", help]);
    let label = admin.get("namespace taken")["metadata"]["labels"][names::LABEL_SITE].clone();
    assert_eq!(label, Value::Null, "the namespace must not be labelled");
    // The command in the message fixes the problem.
    admin.kubectl(help.strip_prefix("kubectl ").expect("a kubectl command")).expect_ok();
    fixture.ready("site taker", &["True Ready"]);
    let label = admin.get("namespace taken")["metadata"]["labels"][names::LABEL_SITE].clone();
    assert_eq!(label, "taker");

    // A namespace stays with the first Site that adopted it.
    admin.create(&site("late", "late", &["taken"])).expect_ok();
    fixture.ready("site late", &["False NamespaceNotAdoptable", "Site taker"]);
    fixture.ready("site taker", &["True Ready"]);
    // Namespaces can be added to a Site, but not removed.
    let patch = |names: &str| {
        let patch = format!(r#"{{"spec":{{"namespaces":{names}}}}}"#);
        admin.run(&["patch", "site", "taker", "--type=merge", "-p", &patch], "")
    };
    patch(r#"["taken"]"#).expect_error(&["spec.namespaces", "DeletionRequest"]);
    patch(r#"["taken","taker","taker-jobs"]"#).expect_ok();
    fixture.retry_kubectl("get namespace taker-jobs");

    // The CRD rejects system namespaces.
    for (name, namespaces) in [
        ("default", &[][..]),
        ("kube-tenant", &[][..]),
        ("reprieve-system", &[][..]),
        ("greedy", &["greedy", "kube-system"][..]),
        ("greedier", &["default"][..]),
    ] {
        let refused = admin.create(&site(name, name, namespaces));
        refused.expect_error(&["reserved", "spec.namespaces"]);
    }
}

fn reports_a_missing_policy(fixture: &Fixture) {
    let admin = &fixture.admin;
    let mut strict = site("strict", "strict", &[]);
    strict["spec"]["policyRef"] = json!({"name": "strict"});
    admin.create(&strict).expect_ok();
    fixture.ready("site strict", &["False PolicyNotFound", "DeletionPolicy \"strict\""]);
    let mut policy = admin.get("dpol default");
    policy["metadata"] = json!({"name": "strict"});
    policy.as_object_mut().expect("the policy is an object").remove("status");
    admin.create(&policy).expect_ok();
    fixture.ready("site strict", &["True Ready"]);
}

fn repairs_the_service_account(fixture: &Fixture) {
    let admin = &fixture.admin;
    for what in ["serviceaccount", "rolebinding"] {
        admin.kubectl(&format!("delete {what} reprieve-app -n own")).expect_ok();
        fixture.retry_kubectl(&format!("get {what} reprieve-app -n own"));
    }
    fixture.expect_event("own", &["Warning", "AccountRestored", "ServiceAccount own/reprieve-app"]);
    fixture.expect_event("own", &["Warning", "AccountRestored", "RoleBinding own/reprieve-app"]);
    let empty = ["patch", "rolebinding", "reprieve-app", "-n", "own", "--type=merge", "-p"];
    admin.run(&[&empty[..], &[r#"{"subjects":[]}"#]].concat(), "").expect_ok();
    fixture.expect_event("own", &["AccountRestored", "subject"]);
    let live = admin.get("rolebinding reprieve-app -n own");
    assert_eq!(live["subjects"][0]["name"], names::APP_ACCOUNT, "{live}");

    // `roleRef` is immutable, and the operator does not delete RoleBindings, so the user must do
    // it.
    let file = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": "reprieve-app", "namespace": "own"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "reprieve-app", "namespace": "own"}],
    });
    let replaced = admin.with_input("replace --force -f -", &file.to_string());
    // The operator may recreate the RoleBinding between the delete and the create.
    if replaced.ok {
        let help = "kubectl delete rolebinding reprieve-app -n own";
        fixture.ready("site own", &["False AccountChanged", "ClusterRole view", help]);
        admin.kubectl(help.strip_prefix("kubectl ").expect("a kubectl command")).expect_ok();
    }
    fixture.ready("site own", &["True Ready"]);

    let mut role = admin.get("clusterrole reprieve-app");
    admin.kubectl("delete clusterrole reprieve-app").expect_ok();
    let missing = ["False AccountChanged", "ClusterRole reprieve-app", "deploy/rbac/operator.yaml"];
    fixture.ready("site own", &missing);
    role["metadata"] = json!({"name": "reprieve-app"});
    admin.create(&role).expect_ok();
    fixture.ready("site own", &["True Ready"]);
}

fn maintains_the_inventory(fixture: &Fixture) {
    let admin = &fixture.admin;
    admin.create(&app("one", "own", "own-one")).expect_ok();
    let counted = |apps: i64| {
        admin.wait_until("site own", "the inventory to count the Apps", |live| {
            live["status"]["inventory"]["appsReady"] == apps
        })["status"]["inventory"]
            .clone()
    };
    let one = counted(1);
    admin.create(&app("two", "own", "own-two")).expect_ok();
    let two = counted(2);
    let increase = |field: &str| {
        two[field].as_i64().unwrap_or_default() - one[field].as_i64().unwrap_or_default()
    };
    // The App and its ConfigMap.
    assert_eq!(increase("objects"), 2, "before: {one}, after: {two}");
    assert!((300..3000).contains(&increase("bytes")), "before: {one}, after: {two}");

    // A metric reports when most of the Site's objects are deleted without a DeletionRequest.
    let shrunk = || {
        let (_, metrics) = http(fixture.operator.listen(), "/metrics").expect("metrics");
        let line = metrics.lines().find(|line| line.starts_with("reprieve_sites_shrunk "));
        line.expect("the metric exists").to_owned()
    };
    let maps = (0..20).map(|n| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("own-{n}"), "namespace": "own", "labels": {"whose": "tenant"}}}));
    admin
        .create(&json!({"apiVersion": "v1", "kind": "List", "items": maps.collect::<Vec<_>>()}))
        .expect_ok();
    admin.create(&app("full", "own", "own-full")).expect_ok();
    let full = counted(3)["objects"].as_i64().unwrap_or_default();
    assert_eq!(shrunk(), "reprieve_sites_shrunk 0");
    admin.kubectl("delete configmap -n own -l whose=tenant").expect_ok();
    admin.create(&app("left", "own", "own-left")).expect_ok();
    let left = counted(4)["objects"].as_i64().unwrap_or_default();
    assert_eq!(left, full + 2 - 20);
    admin.wait_until("site own", "the shrinkage to be reported", |_| {
        shrunk() == "reprieve_sites_shrunk 1"
    });
}

/// A mass deletion can slow the API server down until the operator loses its Lease.
fn keeps_the_shrinkage_after_a_lost_lease(Fixture { operator, admin, .. }: &mut Fixture) {
    operator.process_mut().pause().expect("pause the operator");
    std::thread::sleep(Duration::from_secs(7));
    operator.process_mut().resume().expect("resume the operator");

    admin.wait_until("site own", "the shrinkage to be reported in the next term", |_| {
        let log = operator.process().log_tail(200);
        let (_, next_term) = log.rsplit_once("lost the Lease").unwrap_or_default();
        let (_, metrics) = http(operator.listen(), "/metrics").expect("metrics");
        next_term.contains("the guard is enforced") && metrics.contains("\nreprieve_sites_shrunk 1")
    });
}

/// Returns the operator's requests from the audit log, except watches.
fn requests(fixture: &Fixture) -> Vec<String> {
    let log = fs::read_to_string(fixture.sandbox.audit_log()).expect("read the audit log");
    log.lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|e| e["user"]["username"] == names::OPERATOR_USER && e["verb"] != "watch")
        .map(|e| format!("{} {}", e["verb"], e["requestURI"]))
        .collect()
}

fn sends_no_requests_when_idle(fixture: &Fixture) {
    // The journal's position and discovery, and the store watch's search for a Backup. None is per Site.
    const BACKGROUND: [&str; 4] =
        ["/configmaps/reprieve-journal", "\"/api\"", "\"/apis\"", "/backups?&limit=50\""];

    // Retry until the work from earlier steps, such as the inventory and discovery, has finished.
    let started = Instant::now();
    let mut before = requests(fixture);
    loop {
        std::thread::sleep(Duration::from_secs(10));
        let now = requests(fixture);
        let new = &now[before.len()..];
        // Ignore the periodic checks of the guard, Leases, permissions and API server version.
        let is_from_controller = |r: &&String| {
            !r.contains("dryRun")
                && !r.contains("admissionregistration")
                && !r.contains("coordination.k8s.io")
                && !r.contains("authorization.k8s.io")
                && !r.contains("/version")
                && BACKGROUND.iter().all(|path| !r.contains(path))
        };
        let unexpected: Vec<&String> = new.iter().filter(is_from_controller).collect();
        // A Site that waits for a user is reconciled every minute, but from the cache.
        if unexpected.is_empty() {
            return;
        }
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "expected no requests; seen: {unexpected:?}"
        );
        before = now;
    }
}

fn reports_duplicate_ids(fixture: &Fixture) {
    let admin = &fixture.admin;
    // The first Site was Ready long before the duplicate is created.
    admin.create(&site("twin", "own", &[])).expect_ok();
    fixture.ready("site twin", &["False DuplicateId", "\"own\"", "Site own"]);
    fixture.ready("site own", &["False DuplicateId", "\"own\"", "Site twin"]);
    admin.kubectl("get namespace twin").expect_error(&["not found"]);
    // Create an App with a Site's ID, and an App with another App's ID.
    admin.create(&app("three", "own", "taker")).expect_ok();
    fixture.ready("app three -n own", &["False DuplicateId", "Site taker"]);
    fixture.ready("site taker", &["False DuplicateId", "App own/three"]);
    admin.create(&app("four", "own", "own-one")).expect_ok();
    fixture.ready("app four -n own", &["False DuplicateId", "App own/one"]);
    fixture.ready("app one -n own", &["False DuplicateId", "App own/four"]);
    admin.kubectl("get configmap three -n own").expect_error(&["not found"]);
    // No DeletionRequest can name a duplicate ID. The guard protects the original, which owns
    // objects, and allows the duplicate to be deleted.
    for what in ["site own", "site taker", "app one -n own"] {
        admin.kubectl(&format!("delete {what} --wait=false")).expect_denied(&["DeletionRequest"]);
    }
    for what in ["app four -n own", "app three -n own", "site twin"] {
        admin.kubectl(&format!("delete {what}")).expect_ok();
    }
    for what in ["site own", "site taker", "app one -n own"] {
        fixture.ready(what, &["True"]);
    }
}

/// Applies manifests from a template in which the optional fields are left empty.
fn accepts_empty_optional_fields(fixture: &Fixture) {
    let admin = &fixture.admin;
    let manifest = "apiVersion: reprieve.dev/v1alpha1\nkind: DeletionRequest\nmetadata: {name: form}\n\
        spec:\n  target: {kind: Site, ids: [own]}\n  reason: contract ended\n  ticket:\n  maxEntities:\n\
        \u{20}\u{20}retentionSeconds:\n  override:\n  expectedAlerts:\n  cancel:\n";
    admin.with_input("create -f -", manifest).expect_ok();
    let apply_modes = ["--server-side", "--server-side", "", "--server-side"];
    for mode in apply_modes {
        admin.with_input(&format!("apply {mode} -f -"), manifest).expect_ok();
    }
    let cancel = ["patch", "dreq", "form", "--type=merge", "-p", r#"{"spec":{"cancel":true}}"#];
    admin.run(&cancel, "").expect_ok();
    // Reapply immediately, as a GitOps controller might. The cancellation must survive.
    let gitops = "apply --server-side --force-conflicts -f -";
    admin.with_input(gitops, manifest).expect_ok();
    let live = admin.wait_for_state("form", "Cancelled");
    assert_eq!(live["spec"]["cancel"], true, "{live}");
    admin.with_input(gitops, manifest).expect_ok();
    // Omitted fields appear in the spec with their defaults. No field manager owns them, so the
    // applies below do not conflict.
    let site = admin.get("site own");
    assert_eq!(
        (&site["spec"]["priority"], &site["spec"]["policyRef"]["name"]),
        (&json!(100), &json!("default"))
    );
    let blank = "apiVersion: reprieve.dev/v1alpha1\nkind: Site\nmetadata: {name: own}\n\
        spec: {id: own, tenant: {name: A tenant, contacts: }, priority: , policyRef: , backup: , hooks: }\n";
    for mode in apply_modes {
        admin.with_input(&format!("apply {mode} -f -"), blank).expect_ok();
    }
    fixture.ready("site own", &["True Ready"]);
}

/// The garbage collector tries to delete a namespace whose owner was deleted.
fn reports_a_deleted_namespace_owner(fixture: &Fixture) {
    let admin = &fixture.admin;
    admin.kubectl("create clusterrole harbour --verb=get --resource=pods").expect_ok();
    let uid = admin.get("clusterrole harbour")["metadata"]["uid"].clone();
    let owner = json!({"metadata": {"ownerReferences": [{
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": "harbour", "uid": uid,
    }]}});
    let owned = ["patch", "namespace", "strict", "--type=merge", "-p", &owner.to_string()];
    admin.run(&owned, "").expect_ok();
    admin.kubectl("delete clusterrole harbour").expect_ok();
    // Trigger a reconcile instead of waiting for the check that runs every minute.
    admin.kubectl("annotate site strict look=now").expect_ok();
    let help = r#"kubectl patch namespace strict --type=json -p '[{"op":"remove","path":"/metadata/ownerReferences"}]'"#;
    let fragments = ["True OwnerGone", "ClusterRole harbour", help];
    fixture.ready("site strict", &fragments);
    fixture.expect_event("strict", &["Warning", "OwnerGone", "harbour"]);
    let patch = r#"[{"op":"remove","path":"/metadata/ownerReferences"}]"#;
    admin.run(&["patch", "namespace", "strict", "--type=json", "-p", patch], "").expect_ok();
    fixture.ready("site strict", &["True Ready"]);
}

async fn reports_lost_namespaces(fixture: &mut Fixture) {
    let admin = fixture.admin.clone();
    for name in ["gone", "going"] {
        admin.create(&site(name, name, &[])).expect_ok();
        fixture.ready(&format!("site {name}"), &["True Ready"]);
    }
    admin.create(&app("held", "going", "held")).expect_ok();
    fixture.ready("app held -n going", &["True Ready"]);
    for n in ["b1", "b2"] {
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": n},
            "spec": {"siteRef": {"name": "gone"}},
        });
        admin.create(&backup).expect_ok();
        admin.kubectl(&format!("wait --for=condition=Verified bkp/{n}")).expect_ok();
        // Timestamps have a resolution of one second.
        std::thread::sleep(Duration::from_millis(1100));
    }
    let uid = admin.get("namespace gone")["metadata"]["uid"].clone();
    let guard = "delete validatingadmissionpolicybinding -l app.kubernetes.io/part-of=reprieve";
    admin.kubectl(guard).expect_ok();
    // The API server enforces a deleted binding for about another second.
    let started = Instant::now();
    while !admin.kubectl("delete namespace gone --wait=false").ok {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for the guard to be removed");
        std::thread::sleep(Duration::from_millis(200));
    }
    let command = r#""source":{"backupRefs":[{"name":"b2"}]}}}' | kubectl create -f -"#;
    let lost = ["False NamespaceLost", "namespace gone", command];
    fixture.ready("site gone", &lost);
    fixture.expect_event("gone", &["Warning", "NamespaceLost", "backupRefs"]);
    let (_, metrics) = http(fixture.operator.listen(), "/metrics").expect("metrics");
    let line = r#"reprieve_warnings_total{kind="Site",reason="NamespaceLost"} 1"#;
    assert!(metrics.contains(line), "expected {line}; seen: {metrics}");
    // The namespace is not recreated, even after a restart.
    fixture.operator.process_mut().kill().expect("kill the operator");
    fixture.operator = fixture.sandbox.start_operator(&[]).await.expect("start the operator");
    fixture.ready("site gone", &lost);
    admin.kubectl("get namespace gone").expect_error(&["not found"]);
    let live = admin.get("site gone");
    assert_eq!(
        live["status"]["namespaces"][0]["uid"], uid,
        "the status must keep the lost namespace's UID"
    );
    // A replacement namespace is not adopted, and no App is applied in it.
    admin.kubectl("create namespace gone").expect_ok();
    // The long timeout lets the killed operator's Lease expire.
    let another = ["False NamespaceLost", "replaced", command];
    fixture.ready_within(Duration::from_secs(45), "site gone", &another);
    admin.create(&app("late", "gone", "late-app")).expect_ok();
    fixture.ready("app late -n gone", &["False NoSite", "namespace gone"]);
    admin.kubectl("label namespace gone reprieve.dev/site=gone").expect_ok();
    fixture.ready("app late -n gone", &["False NamespaceLost", "kubectl describe site gone"]);
    admin.kubectl("get configmap late -n gone").expect_error(&["not found"]);
    // The adopt annotation does not accept the loss either. It only prepares a restore.
    admin.kubectl("annotate namespace gone reprieve.dev/adopt=gone").expect_ok();
    fixture.ready("site gone", &["False NamespaceLost", "partly", command]);
    let live = admin.get("site gone");
    assert_eq!(
        live["status"]["namespaces"][0]["uid"], uid,
        "the status must keep the lost namespace's UID"
    );
    // The condition reports a failed Restore and the command to try next.
    let restore = |name: &str, source: Value| {
        let restore = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name},
            "spec": {"source": source},
        });
        admin.create(&restore).expect_ok();
    };
    restore("early", json!({"sites": {"ids": ["gone"], "atTime": "2020-01-01T00:00:00Z"}}));
    let failed = ["early", "id gone", "2020-01-01", command];
    fixture.ready("site gone", &failed);
    // The start-empty annotation accepts the loss.
    admin.kubectl("annotate site gone reprieve.dev/start-empty=true").expect_ok();
    fixture.ready("site gone", &["True Ready"]);
    let live = admin.get("site gone");
    assert_eq!(live["status"]["startedEmpty"], true, "the annotation must be marked as used");

    // The App's finalizer keeps this namespace in Terminating.
    admin.kubectl("delete namespace going --wait=false").expect_ok();
    fixture.ready("site going", &["False NamespaceTerminating", "no verified"]);
}
