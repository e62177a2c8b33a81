//! Tests the App controller: manifest validation, object ownership, drift correction and readiness.
//! The steps run concurrently on one cluster, each in its own Site.

use std::fs;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{User, condition, expect_condition};
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

/// Timeout for a reaction that normally takes a second or two, with a margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout that covers one retry. The controller retries failures every 15 s.
const RETRY_TIMEOUT: Duration = Duration::from_secs(25);

struct Fixture {
    admin: User,
}

fn config(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

fn deployment(name: &str, replicas: i64) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "example.invalid/x:1"}]},
            },
        },
    })
}

/// Returns an App named `shop` in this namespace.
fn app(namespace: &str, manifests: &[Value]) -> Value {
    named_app("shop", namespace, manifests)
}

fn named_app(name: &str, namespace: &str, manifests: &[Value]) -> Value {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"id": format!("{namespace}-{name}"), "product": "shop", "manifests": manifests},
    })
}

/// A test step that uses its own Site.
type Step = fn(&Fixture);

impl Fixture {
    /// Creates a Site and waits until it is Ready.
    fn site(&self, name: &str) {
        let site = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
            "spec": {"id": name, "tenant": {"name": "A tenant"}},
        });
        self.admin.create(&site).expect_ok();
        self.ready(&format!("site {name}"), &["True Ready"]);
    }

    fn apply(&self, app: &Value) {
        self.admin.set_up(&app.to_string());
    }

    #[track_caller]
    fn ready(&self, what: &str, fragments: &[&str]) -> Value {
        self.ready_within(TIMEOUT, what, fragments)
    }

    #[track_caller]
    fn ready_within(&self, limit: Duration, what: &str, fragments: &[&str]) -> Value {
        let live = self.admin.wait_until_within(
            limit,
            what,
            &format!("Ready to contain {fragments:?}"),
            |live| {
                let seen = condition(live, "Ready");
                let current =
                    live["status"]["observedGeneration"] == live["metadata"]["generation"];
                current && fragments.iter().all(|fragment| seen.contains(fragment))
            },
        );
        expect_condition(&live, "Ready", fragments);
        live
    }

    /// Waits for an event in this namespace that contains all the fragments.
    #[track_caller]
    fn expect_event(&self, namespace: &str, fragments: &[&str]) {
        let what = format!("events.events.k8s.io -n {namespace}");
        self.admin.wait_until_within(
            TIMEOUT,
            &what,
            &format!("an event with {fragments:?}"),
            |all| {
                all["items"].as_array().into_iter().flatten().any(|e| {
                    let text = format!("{} {}: {}", e["type"], e["reason"], e["note"]);
                    fragments.iter().all(|fragment| text.contains(fragment))
                })
            },
        );
    }

    fn patch(&self, what: &str, patch: &Value, manager: &str) {
        let mut args = vec!["patch"];
        args.extend(what.split_whitespace());
        let (patch, manager) = (patch.to_string(), format!("--field-manager={manager}"));
        args.extend(["--type=merge", "-p", &patch, &manager]);
        self.admin.run(&args, "").expect_ok();
    }
}

fn failures(live: &Value) -> Vec<String> {
    let all = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    all.iter().map(|f| format!("{} {}: {}", f["index"], f["reason"], f["message"])).collect()
}

fn objects(live: &Value) -> Vec<String> {
    let all = live["status"]["objects"].as_array().cloned().unwrap_or_default();
    all.iter()
        .map(|o| format!("{}/{}", o["kind"].as_str().unwrap(), o["name"].as_str().unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn app_applies_manifests_and_reports_its_status() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let mut operator = sandbox.start_operator(&[]).await.expect("start the operator");
    let fixture = Fixture { admin: User::admin(&sandbox) };
    let steps: [(&str, Step); 8] = [
        ("invalid manifests", reports_invalid_manifests),
        ("ownership", adopts_objects_only_after_opt_in),
        ("permissions", uses_the_service_accounts_permissions),
        ("drift", corrects_drift),
        ("contested field", pauses_corrections_of_a_contested_field),
        ("manifest changes", applies_manifest_changes_and_keeps_orphans),
        ("readiness", ready_follows_the_objects),
        ("missing Site", waits_for_a_site),
    ];
    std::thread::scope(|scope| {
        for (what, step) in steps {
            let fixture = &fixture;
            scope.spawn(move || {
                let started = Instant::now();
                step(fixture);
                eprintln!("{:6.1} s {what}", started.elapsed().as_secs_f64());
            });
        }
    });
    restart_does_not_rewrite_unchanged_objects(&sandbox, &fixture, &mut operator).await;
    drop(operator);
    sandbox.stop().expect("stop the sandbox");
}

fn reports_invalid_manifests(fixture: &Fixture) {
    fixture.site("bad");
    let mut elsewhere = config("elsewhere", json!({}));
    elsewhere["metadata"]["namespace"] = json!("default");
    let mut typo = config("typo", json!({}));
    typo["dta"] = json!({"a": "b"});
    let manifests = [
        config("good", json!({"a": "b"})),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "more"}}),
        elsewhere,
        config("good", json!({})),
        json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "App", "metadata": {"name": "inner"}}),
        json!({"apiVersion": "example.com/v1", "kind": "Unknown", "metadata": {"name": "x"}}),
        typo,
        config("Not_A_Name", json!({})),
        config("better", json!({})),
    ];
    fixture.apply(&app("bad", &manifests));
    let fragments = ["False InvalidManifest", "7 of 9", "manifests[1]", "4 more"];
    let live = fixture.ready("app shop -n bad", &fragments);
    assert_eq!(
        objects(&live),
        ["ConfigMap/good", "ConfigMap/better"],
        "valid manifests must be applied"
    );
    let failures = failures(&live);
    for (line, fragments) in failures.iter().zip([
        &["1 \"InvalidManifest\"", "Namespace more", "cluster-scoped"][..],
        &["2 \"InvalidManifest\"", "ConfigMap elsewhere", "namespace default"],
        &["3 \"InvalidManifest\"", "ConfigMap good", "duplicate"],
        &["4 \"InvalidManifest\"", "App inner", "reprieve.dev"],
        &["5 \"InvalidManifest\"", "Unknown", "example.com/v1"],
        &["6 \"ApplyFailed\"", "dta"],
        &["7 \"ApplyFailed\"", "Not_A_Name"],
    ]) {
        for fragment in fragments {
            assert!(line.contains(fragment), "expected {fragment:?}; seen: {line}");
        }
    }
    assert_eq!(failures.len(), 7);
    fixture.admin.kubectl("get configmap good better -n bad").expect_ok();
}

fn adopts_objects_only_after_opt_in(fixture: &Fixture) {
    let admin = &fixture.admin;
    fixture.site("whose");
    admin.kubectl("create configmap theirs -n whose --from-literal=a=theirs").expect_ok();
    admin.kubectl("create configmap marked -n whose --from-literal=a=theirs").expect_ok();
    admin.kubectl("label configmap marked -n whose reprieve.dev/app=shop").expect_ok();
    fixture.apply(&named_app("first", "whose", &[config("shared", json!({"a": "first"}))]));
    fixture.ready("app first -n whose", &["True Ready"]);
    let data = json!({"a": "shop"});
    let manifests = ["theirs", "marked", "shared", "ours"].map(|name| config(name, data.clone()));
    fixture.apply(&app("whose", &manifests));
    let fragments = ["False NotOwned", "3 of 4", "ConfigMap theirs", "kubectl"];
    let live = fixture.ready("app shop -n whose", &fragments);
    let failures = failures(&live);
    for (index, object, owner) in
        [(1, "ConfigMap marked", "kubectl"), (2, "ConfigMap shared", "App first")]
    {
        let failure = &failures[index];
        assert!(failure.contains(object) && failure.contains(owner), "{failures:?}");
    }
    for (name, a) in [("theirs", "theirs"), ("marked", "theirs"), ("shared", "first")] {
        let live = admin.get(&format!("configmap {name} -n whose"));
        assert_eq!(live["data"]["a"], a, "{name} must not be modified: {live}");
    }
    // The adopt annotation lets the App take over an existing object.
    let uid = admin.get("configmap theirs -n whose")["metadata"]["uid"].clone();
    for name in ["theirs", "marked"] {
        let opt_in = format!("annotate configmap {name} -n whose reprieve.dev/adopt=shop");
        admin.kubectl(&opt_in).expect_ok();
    }
    fixture.ready_within(
        RETRY_TIMEOUT,
        "app shop -n whose",
        &["False NotOwned", "1 of 4", "shared"],
    );
    let live = admin.get("configmap theirs -n whose");
    assert_eq!((&live["data"]["a"], &live["metadata"]["uid"]), (&json!("shop"), &uid));
}

fn uses_the_service_accounts_permissions(fixture: &Fixture) {
    let admin = &fixture.admin;
    fixture.site("rights");
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": {"pods": "5"}}});
    fixture.apply(&app("rights", &[quota, config("a", json!({}))]));
    let fragments =
        ["False Forbidden", "1 of 2", "manifests[0]", "resourcequotas", "aggregate-to-app"];
    let live = fixture.ready_within(RETRY_TIMEOUT, "app shop -n rights", &fragments);
    assert_eq!(objects(&live), ["ConfigMap/a"]);
    // Grant the permission through the group of all ServiceAccounts in the namespace.
    let role = "create role quotas -n rights --verb=create,get,patch --resource=resourcequotas";
    admin.kubectl(role).expect_ok();
    let bind =
        "create rolebinding quotas -n rights --role=quotas --group=system:serviceaccounts:rights";
    admin.kubectl(bind).expect_ok();
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n rights", &["True Ready"]);

    let mut other = named_app("other", "rights", &[config("b", json!({}))]);
    other["spec"]["serviceAccountName"] = json!("deployer");
    fixture.apply(&other);
    let fragments = ["False AccountMissing", "kubectl create serviceaccount deployer -n rights"];
    fixture.ready("app other -n rights", &fragments);
}

fn corrects_drift(fixture: &Fixture) {
    let admin = &fixture.admin;
    fixture.site("drift");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"p": "one"}});
    fixture.apply(&app(
        "drift",
        &[config("c", json!({"a": "b", "c": "d"})), secret, deployment("web", 1)],
    ));
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n drift", &["True Ready", "3 objects"]);

    fixture.patch("configmap c -n drift", &json!({"data": {"a": "x", "more": "kept"}}), "mallory");
    let live = fixture.admin.wait_until_within(
        TIMEOUT,
        "configmap c -n drift",
        "data.a to be reverted",
        |c| c["data"]["a"] == "b",
    );
    assert_eq!(live["data"]["more"], "kept", "fields that the App does not own must be kept");
    let fragments = ["Warning", "DriftCorrected", "ConfigMap c", "data.a", "mallory"];
    fixture.expect_event("drift", &fragments);
    fixture.patch("configmap c -n drift", &json!({"data": {"c": null}}), "mallory");
    fixture.admin.wait_until_within(
        TIMEOUT,
        "configmap c -n drift",
        "data.c to be restored",
        |c| c["data"]["c"] == "d",
    );

    admin.kubectl("delete secret s -n drift").expect_ok();
    fixture.admin.wait_until_within(
        TIMEOUT,
        "secret s -n drift",
        "the Secret to be recreated",
        |s| s["data"]["p"] == "b25l",
    );
    fixture.expect_event("drift", &["DriftCorrected", "Secret s", "deleted"]);

    admin.kubectl("scale deployment web -n drift --replicas=3").expect_ok();
    fixture.admin.wait_until_within(TIMEOUT, "deployment web -n drift", "one replica", |d| {
        d["spec"]["replicas"] == 1
    });
    fixture
        .expect_event("drift", &["DriftCorrected", "Deployment web", "spec.replicas", "kubectl"]);

    admin.kubectl("label configmap c -n drift reprieve.dev/app-").expect_ok();
    let label = |c: &Value| c["metadata"]["labels"][names::LABEL_APP] == "shop";
    fixture.admin.wait_until_within(
        TIMEOUT,
        "configmap c -n drift",
        "the label to be restored",
        label,
    );
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n drift", &["True Ready"]);
    // Write with the App's own field manager. Only the timestamp in managedFields distinguishes
    // this from the operator's last write, and it has a resolution of one second.
    std::thread::sleep(Duration::from_millis(1100));
    let forged = config("c", json!({"a": "forged", "c": "d"}));
    let mut forged = forged;
    forged["metadata"]["namespace"] = json!("drift");
    forged["metadata"]["labels"] = json!({(names::LABEL_APP): "shop"});
    let args = "apply --server-side --force-conflicts --field-manager=reprieve-app -f -";
    admin.with_input(args, &forged.to_string()).expect_ok();
    fixture.admin.wait_until_within(
        TIMEOUT,
        "configmap c -n drift",
        "data.a to be reverted",
        |c| c["data"]["a"] == "b",
    );
}

fn pauses_corrections_of_a_contested_field(fixture: &Fixture) {
    fixture.site("contest");
    fixture.apply(&app("contest", &[deployment("web", 1)]));
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n contest", &["True Ready"]);
    for n in 0..5 {
        fixture.patch("deployment web -n contest", &json!({"spec": {"replicas": 2 + n}}), "scaler");
        let is_reverted = |d: &Value| d["spec"]["replicas"] == 1;
        fixture.admin.wait_until_within(
            TIMEOUT,
            "deployment web -n contest",
            "one replica",
            is_reverted,
        );
    }
    fixture.patch("deployment web -n contest", &json!({"spec": {"replicas": 9}}), "scaler");
    let fragments = [
        "False FieldContested",
        "Deployment web",
        "spec.replicas",
        "scaler",
        "5 times",
        "5 minutes",
        "spec.manifests",
    ];
    fixture.ready("app shop -n contest", &fragments);
    assert_eq!(fixture.admin.get("deployment web -n contest")["spec"]["replicas"], 9);
    // Follow the advice in the message, which leaves the field to the scaler.
    let mut without = deployment("web", 1);
    without["spec"].as_object_mut().expect("spec is an object").remove("replicas");
    fixture.apply(&app("contest", &[without]));
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n contest", &["True Ready"]);
    assert_eq!(fixture.admin.get("deployment web -n contest")["spec"]["replicas"], 9);
}

fn applies_manifest_changes_and_keeps_orphans(fixture: &Fixture) {
    let admin = &fixture.admin;
    fixture.site("change");
    let both = config("c", json!({"stays": "1", "leaves": "1"}));
    fixture.apply(&app("change", &[both, config("orphan", json!({"a": "b"}))]));
    fixture.ready("app shop -n change", &["True Ready"]);
    let uid = admin.get("configmap c -n change")["metadata"]["uid"].clone();
    fixture.apply(&app("change", &[config("c", json!({"stays": "2"}))]));
    let fragments = ["True Ready", "1 object", "ConfigMap orphan"];
    let live = fixture.ready("app shop -n change", &fragments);
    assert_eq!(objects(&live), ["ConfigMap/c", "ConfigMap/orphan"]);
    assert_eq!(live["status"]["objects"][1]["orphaned"], true);
    fixture.expect_event("change", &["Orphaned", "ConfigMap orphan"]);
    let live = admin.get("configmap c -n change");
    assert_eq!(
        live["data"],
        json!({"stays": "2"}),
        "a field removed from the manifest must be removed"
    );
    assert_eq!(live["metadata"]["uid"], uid, "the object must not be recreated");
    assert_eq!(admin.get("configmap orphan -n change")["data"]["a"], "b");
    // Add the orphan back to the manifests, then remove it again.
    let again = [config("c", json!({"stays": "2"})), config("orphan", json!({"a": "c"}))];
    fixture.apply(&app("change", &again));
    fixture.ready("app shop -n change", &["True Ready", "2 objects"]);
    assert_eq!(admin.get("configmap orphan -n change")["data"]["a"], "c");
    fixture.apply(&app("change", &again[..1]));
    fixture.ready("app shop -n change", &["True Ready", "ConfigMap orphan"]);
    admin.kubectl("delete configmap orphan -n change").expect_ok();
    fixture.admin.wait_until_within(
        TIMEOUT,
        "app shop -n change",
        "the orphan to be removed from the status",
        |live| objects(live) == ["ConfigMap/c"],
    );
}

fn ready_follows_the_objects(fixture: &Fixture) {
    let admin = &fixture.admin;
    fixture.site("ready");
    // No controller assigns the LoadBalancer an address here, and readiness must not depend on one.
    let balancer = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "lb"}, "spec": {"type": "LoadBalancer", "selector": {"app": "x"}, "ports": [{"port": 80}]}});
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"},
        "spec": {"suspend": true, "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "example.invalid/x:1"}]}}},
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "manual", "resources": {"requests": {"storage": "1Gi"}}},
    });
    fixture.apply(&app("ready", &[balancer, job, claim, deployment("web", 2)]));
    let fragments = ["False ObjectsNotReady", "1 of 4", "PersistentVolumeClaim data"];
    let live = fixture.ready_within(RETRY_TIMEOUT, "app shop -n ready", &fragments);
    assert!(condition(&live, "Reconciling").starts_with("True"), "{live}");
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "ready-data"},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": "Retain", "storageClassName": "manual",
            "hostPath": {"path": "/tmp/reprieve-no-such-disk"},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "ready", "name": "data"},
        },
    });
    admin.create(&volume).expect_ok();
    // kube-controller-manager binds the PVC, which can be slow on a busy machine.
    fixture.ready_within(RETRY_TIMEOUT, "app shop -n ready", &["True Ready", "4 objects"]);
}

fn waits_for_a_site(fixture: &Fixture) {
    let admin = &fixture.admin;
    admin.kubectl("create namespace alone").expect_ok();
    fixture.apply(&app("alone", &[config("a", json!({}))]));
    fixture.ready("app shop -n alone", &["False NoSite", "spec.namespaces [alone]"]);
    admin.kubectl("annotate namespace alone reprieve.dev/adopt=alone").expect_ok();
    fixture.site("alone");
    fixture.ready("app shop -n alone", &["True Ready"]);
}

/// Returns the operator's writes from the audit log, including those that impersonate an App's
/// ServiceAccount.
fn writes(sandbox: &Sandbox) -> Vec<String> {
    let log = fs::read_to_string(sandbox.audit_log()).expect("read the audit log");
    log.lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|e| e["user"]["username"] == names::OPERATOR_USER)
        .filter(|e| !["get", "list", "watch", "delete"].iter().any(|verb| e["verb"] == *verb))
        .map(|e| format!("{} {}", e["verb"], e["requestURI"]))
        .filter(|r| !["leases", "dryRun", "selfsubject"].iter().any(|w| r.contains(w)))
        .collect()
}

async fn restart_does_not_rewrite_unchanged_objects(
    sandbox: &Sandbox,
    fixture: &Fixture,
    operator: &mut Operator,
) {
    operator.process_mut().kill().expect("kill the operator");
    // Change one object while the operator is down.
    fixture.patch("configmap c -n drift", &json!({"data": {"a": "x"}}), "mallory");
    let before = writes(sandbox).len();
    *operator = sandbox.start_operator(&[]).await.expect("start the operator");
    fixture.admin.wait_until_within(
        RETRY_TIMEOUT,
        "configmap c -n drift",
        "data.a to be reverted",
        |c| c["data"]["a"] == "b",
    );
    fixture.expect_event("drift", &["DriftCorrected", "data.a", "mallory"]);
    tokio::time::sleep(Duration::from_secs(3)).await;
    let new = writes(sandbox).split_off(before);
    // Unchanged objects must not be written again. Failed manifests are retried.
    let unexpected = |r: &&String| {
        // Writes to Sites are inventory updates and verdicts. The breaker and the journal save their own state.
        let expected = [
            "/drift/",
            "/bad/",
            "/whose/",
            "/rights/",
            "/sites/",
            "/reprieve-breaker?",
            "/reprieve-journal?",
        ];
        !expected.iter().any(|fragments| r.contains(fragments))
    };
    let unexpected: Vec<&String> = new.iter().filter(unexpected).collect();
    assert!(unexpected.is_empty(), "unexpected writes after the restart: {unexpected:?}");
}
