//! Tests the three rules about a site's surroundings: what refers to it, what runs during its hold, and what
//! the cluster does to its restore. The Sites share one cluster and run concurrently.

use serde_json::{Value, json};

use crate::plugin::PluginUser;
use crate::support::audit::expect_invariants;
use crate::support::cluster::TestCluster;
use crate::support::user::{User, condition, expect_condition, request};

const KEDA_PAUSE: &str = "autoscaling.keda.sh/paused-replicas";

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Installs a CRD without a controller. Its objects keep only their metadata and status.
fn define(admin: &User, group: &str, kind: &str) {
    let plural = format!("{}s", kind.to_lowercase());
    let status = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let version = json!({
        "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"status": status}}},
    });
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]},
    });
    admin.create(&crd).expect_ok();
    admin.kubectl(&format!("wait --for=condition=Established crd/{plural}.{group}")).expect_ok();
}

fn create_site(admin: &User, name: &str) {
    admin.create(&object("Site", name, json!({"id": name, "tenant": {"name": name}}))).expect_ok();
    admin.wait_until(&format!("site {name}"), "Ready", |it| {
        condition(it, "Ready").starts_with("True")
    });
    admin.wait_until(&format!("sa default -n {name}"), "creation", |it| !it.is_null());
}

fn back_up(admin: &User, site: &str) {
    admin.create(&object("Backup", site, json!({"siteRef": {"name": site}}))).expect_ok();
    admin.wait_until(&format!("bkp {site}"), "Verified", |it| {
        condition(it, "Verified").starts_with("True")
    });
}

/// Creates a Pod that this custom resource controls.
fn create_pod_of(admin: &User, owner: &str) {
    let owner = admin.get(&format!("{owner} -n acme"));
    let name = &owner["metadata"]["name"];
    let reference = json!({
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": owner["metadata"]["uid"], "controller": true,
    });
    let metadata = json!({"name": name, "namespace": "acme", "ownerReferences": [reference]});
    let spec = json!({"containers": [{"name": "db", "image": "db"}]});
    admin
        .create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
        .expect_ok();
}

/// Panics unless one of the entries contains all fragments.
#[track_caller]
fn expect_entry(entries: &Value, fragments: &[&str]) {
    let mut texts = entries.as_array().into_iter().flatten().map(Value::to_string);
    assert!(
        texts.any(|text| fragments.iter().all(|it| text.contains(it))),
        "{fragments:?}: {entries:#}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn plans_holds_drills_and_restores_account_for_the_surroundings() {
    let Some(cluster) = TestCluster::start().await else { return };
    define(&cluster.admin, "keda.sh", "ScaledObject");
    define(&cluster.admin, "postgresql.cnpg.io", "Cluster");
    define(&cluster.admin, "pxc.percona.com", "PerconaXtraDBCluster");
    std::thread::scope(|scope| {
        scope.spawn(|| a_drill_asks_admission(&cluster.admin));
        scope.spawn(|| a_new_address_is_no_conflict_and_an_app_gets_its_second_phase(&cluster));
        set_up_acme(&cluster.admin);
        a_hold_reports_what_runs_and_a_cancel_what_starts(&cluster);
        a_purge_names_finalizers_and_a_restore_what_is_missing(&cluster);
    });
    assert_eq!(expect_invariants(&cluster.sandbox), 3);
    cluster.sandbox.stop().expect("the sandbox stops");
}

fn set_up_acme(admin: &User) {
    create_site(admin, "acme");
    admin.apply(include_str!("outside.yaml")).expect_ok();
    admin.with_input("create -n acme -f -", include_str!("inside.yaml")).expect_ok();
    admin.wait_until("quota smaller-plan -n acme", "its usage", |it| {
        it["status"]["used"]["pods"].is_string()
    });
    create_pod_of(admin, "clusters.postgresql.cnpg.io postgres");
    create_pod_of(admin, "perconaxtradbclusters mysql");
    admin.kubectl(r#"patch scaledobject web -n acme --subresource=status --type=merge -p {"status":{"hpa":"web"}}"#).expect_ok();
    admin.kubectl(r#"patch namespace acme --type=merge -p {"metadata":{"finalizers":["example.com/auth"]}}"#).expect_ok();
    admin.kubectl("rollout status deployment/web -n acme").expect_ok();
}

/// Requests the deletion of acme with the override that its dependants require. Returns the planned Site.
fn request_with_override(cluster: &TestCluster, name: &str, seconds: u32) -> Value {
    let mut manifest = request(name, "Site", &["acme".to_owned()]);
    manifest["spec"]["retentionSeconds"] = json!(seconds);
    manifest["spec"]["override"] = json!({"justification": "the webhook has moved"});
    cluster.alice.create(&manifest).expect_ok();
    let planned = cluster.alice.wait_for_state(name, "AwaitingApproval");
    cluster.approve(name);
    User::with_role(&cluster.sandbox, &format!("{name}-approver"), "reprieve-approver")
        .approve(name, &format!("{name}-approver"))
        .expect_ok();
    planned["status"]["plan"]["entities"][0].clone()
}

fn a_hold_reports_what_runs_and_a_cancel_what_starts(cluster: &TestCluster) {
    let admin = &cluster.admin;
    let refused = cluster.request_deletion("plain", "Site", &["acme"], 600);
    expect_condition(&refused, "WithinBlastRadius", &["OverrideRequired"]);
    let planned = request_with_override(cluster, "first", 600);
    for name in ["ValidatingWebhookConfiguration/by-url", "ValidatingAdmissionPolicyBinding/limits"]
    {
        expect_entry(&planned["serves"], &[name, r#""refused":true"#]);
    }
    expect_entry(&planned["referencedBy"], &["ClusterRoleBinding", "acme-agent"]);
    expect_entry(&planned["referencedBy"], &["RoleBinding", "default/acme-reads"]);
    assert_eq!(planned["referencedBy"].as_array().map(Vec::len), Some(4), "{planned:#}");
    assert_eq!(planned["finalizers"], json!(["Namespace/acme: example.com/auth"]));
    let unstoppable = ["PerconaXtraDBCluster/acme/mysql", "Pod/acme/notebook"];
    assert_eq!(planned["runsOn"], json!(unstoppable));

    // The database's operator is slow to act on the pause.
    let running = |it: &Value| condition(it, "Quarantined");
    let held =
        admin.wait_until("dreq first", "the running Pods", |it| running(it).contains("postgres"));
    assert!(held["status"]["retention"].is_null(), "the window waits for the database");
    expect_condition(
        &held,
        "Quarantined",
        &["False PodsRunning", "Cluster/acme/postgres", "notebook"],
    );
    let annotations =
        |what: &str| admin.get(&format!("{what} -n acme"))["metadata"]["annotations"].take();
    assert_eq!(annotations("scaledobject web")[KEDA_PAUSE], "0");
    assert_eq!(annotations("clusters.postgresql.cnpg.io postgres")["cnpg.io/hibernation"], "on");
    admin.kubectl("delete pod postgres -n acme").expect_ok();
    admin.wait_until("dreq first", "the window beside the planned Pods", |it| {
        !it["status"]["retention"].is_null() && running(it).contains("notebook")
    });

    let alice = PluginUser(cluster.sandbox.user("alice", &[]).expect("a kubeconfig"));
    let started = [
        "Deployment/acme/web (2 replicas)",
        "CronJob/acme/report",
        "ScaledObject.keda.sh/acme/web",
    ];
    let output = alice.expect_run(&["cancel", "first"], 0, &started);
    assert!(!output.contains("idle"), "{output}");
    admin.wait_for_state("first", "Cancelled");
    assert_eq!(annotations("scaledobject web"), json!({KEDA_PAUSE: "2"}));
    assert_eq!(annotations("clusters.postgresql.cnpg.io postgres"), Value::Null);
    admin.kubectl("delete pod mysql -n acme").expect_ok();
}

fn a_purge_names_finalizers_and_a_restore_what_is_missing(cluster: &TestCluster) {
    let admin = &cluster.admin;
    request_with_override(cluster, "second", 10);
    admin.wait_until("dreq second", "the namespace's finalizer", |it| {
        condition(it, "Stalled").contains("kubectl patch namespace acme")
    });
    admin
        .kubectl(r#"patch namespace acme --type=merge -p {"metadata":{"finalizers":null}}"#)
        .expect_ok();
    admin.wait_for_state("second", "Completed");
    admin.kubectl("delete priorityclass/nightly clusterrolebinding/acme-agent").expect_ok();
    admin.kubectl("delete rolebinding acme-reads -n default").expect_ok();

    let restore = cluster.restore("acme", &json!({"deletionRequestRef": {"name": "second"}}));
    let notices = &restore["status"]["notices"];
    expect_entry(notices, &["ReferenceMissing", "PriorityClass nightly", "acme-agent"]);
    expect_entry(notices, &["ReferenceMissing", "Namespace acme", "default/acme-reads"]);
    expect_entry(notices, &["StatusRestoredLate", "ScaledObject acme/web"]);
    admin.kubectl("get -n acme deployment/web deployment/idle cronjob/report").expect_ok();
    let quota = admin.get("quota smaller-plan -n acme");
    assert_eq!(
        quota["spec"]["hard"],
        json!({"pods": "20", "count/deployments.apps": "1", "count/cronjobs.batch": "0"})
    );
    assert_eq!(
        admin.get("scaledobject web -n acme")["metadata"]["annotations"],
        json!({KEDA_PAUSE: "2"})
    );
}

fn a_drill_asks_admission(admin: &User) {
    create_site(admin, "strict");
    admin.kubectl("create deployment web --image=web -n strict").expect_ok();
    admin.kubectl("create deployment idle --image=idle --replicas=0 -n strict").expect_ok();
    admin.kubectl("create quota plan --hard=count/deployments.apps=1 -n strict").expect_ok();
    admin.kubectl("rollout status deployment/web -n strict").expect_ok();
    admin
        .kubectl("label namespace strict pod-security.kubernetes.io/enforce=restricted")
        .expect_ok();
    back_up(admin, "strict");
    admin
        .create(&object(
            "RestoreDrill",
            "strict",
            json!({"sample": {"backupRefs": [{"name": "strict"}]}}),
        ))
        .expect_ok();
    let drill = admin.wait_until("drill strict", "a run", |it| {
        it["status"]["runs"][0]["completionTime"].is_string()
    });
    expect_condition(&drill, "Drilled", &["False"]);
    let failures = &drill["status"]["runs"][0]["failures"];
    expect_entry(failures, &["PodRefused", "Deployment strict/web", "PodSecurity"]);
    assert_eq!(failures.as_array().map(Vec::len), Some(1), "{failures:#}");
}

fn a_new_address_is_no_conflict_and_an_app_gets_its_second_phase(cluster: &TestCluster) {
    let admin = &cluster.admin;
    create_site(admin, "shop");
    let create_service =
        || admin.kubectl("create service nodeport web --tcp=80 -n shop").expect_ok().to_owned();
    create_service();
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "job", "image": "job"}]});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "migrate"}, "spec": {"template": {"spec": pod}}});
    let mut app =
        object("App", "wiki", json!({"id": "wiki", "product": "wiki", "manifests": [job]}));
    app["metadata"]["namespace"] = json!("shop");
    admin.create(&app).expect_ok();
    admin.wait_until("job migrate -n shop", "completion", |it| {
        it["status"]["completionTime"].is_string()
    });
    cluster.hold("wiki", "App", &["wiki"], 10);
    admin.wait_for_state("wiki", "Completed");
    cluster.restore("wiki", &json!({"deletionRequestRef": {"name": "wiki"}}));
    let job = admin.get("job migrate -n shop");
    assert_eq!(
        (&job["spec"]["suspend"], &job["status"]["succeeded"]),
        (&json!(false), &json!(1)),
        "{job:#}"
    );

    cluster.hold("shop", "Site", &["shop"], 10);
    admin.wait_for_state("shop", "Completed");
    // A pipeline is faster than the restore.
    admin.kubectl("create namespace shop").expect_ok();
    create_service();
    let service = admin.get("service web -n shop");
    let restore = cluster.restore("shop", &json!({"deletionRequestRef": {"name": "shop"}}));
    expect_entry(&restore["status"]["notices"], &["Reassigned", "Service shop/web"]);
    assert_eq!(admin.get("service web -n shop")["spec"], service["spec"]);
}
