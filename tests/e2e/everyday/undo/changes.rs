//! On-call reverses a bad apply, for which no backup has the earlier values.

use serde_json::{Value, json};

use super::{Office, undo_from_now};
use crate::support::checks::text;
use crate::support::user::{APP, sample};

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: acme}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'web:VERSION'}]}
";

impl Office {
    pub(super) fn set_password(&self, site: &str, password: &str) {
        let patch = json!({"stringData": {"password": password}});
        self.kubectl(&format!("patch secret db -n {site} -p {patch}"));
    }

    pub(super) fn password(&self, site: &str) -> String {
        let template = "go-template={{.data.password|base64decode}}";
        self.admin.kubectl(&format!("get secret db -n {site} -o {template}")).expect_ok().to_owned()
    }

    /// Creates or changes a ConfigMap of the Site `acme`.
    pub(super) fn set(&self, name: &str, value: &str) {
        let metadata = json!({"name": name, "namespace": "acme"});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": value}});
        self.admin.apply(&object.to_string()).expect_ok();
    }

    pub(super) fn value(&self, name: &str) -> Value {
        self.admin.get(&format!("configmap {name} -n acme"))["data"]["a"].take()
    }

    fn sync_web(&self, version: &str) {
        let apply = "apply --server-side --field-manager=kustomize-controller -f -";
        self.admin.with_input(apply, &WEB.replace("VERSION", version)).expect_ok();
    }
}

/// Returns the last command in an output, without `kubectl reprieve`.
#[track_caller]
pub(super) fn last_command(output: &str) -> &str {
    output.lines().rev().find_map(|it| it.trim().strip_prefix("kubectl reprieve ")).expect(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn overwritten_objects_come_back_and_the_undo_can_be_reversed() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    office.set_breaker(r#"{"mode":"Freeze","sites":1}"#);
    office.set_password("acme", "rotated");
    office.sync_web("1");
    let maps = ["pruned", "replaced", "hook"];
    maps.iter().for_each(|name| office.set(name, "good"));
    office.kubectl("annotate configmap hook -n acme helm.sh/hook=pre-upgrade");
    office.kubectl("create role a=b,c -n acme --verb=get --resource=pods");
    let image = || {
        office.admin.get("deployment web -n acme")["spec"]["template"]["spec"]["containers"][0]["image"].take()
    };

    let undo = undo_from_now();
    for (site, password) in [("acme", "hunter1"), ("acme", "hunter2"), ("bolt", "hunter3")] {
        office.set_password(site, password);
    }
    office.sync_web("2");
    office.kubectl("scale sts db -n bolt --replicas=0");
    office.kubectl(r#"patch role a=b,c -n acme -p {"metadata":{"labels":{"bad":"true"}}}"#);
    office.set("pruned", "bad");
    office.kubectl("delete configmap pruned replaced hook -n acme");
    office.set("hook", "bad");
    office.set("replaced", "bad");

    let plain = office.run(
        "oncall",
        &format!("{undo} --dry-run"),
        3,
        &["in acme, bolt", "--changes", "another value"],
    );
    assert!(!plain.contains("Revert"), "{plain}");
    let expected = [
        "kubectl-patch changed data.password",
        "kustomize-controller changed spec.template",
        "kustomize-controller may apply",
    ];
    let plan = office.run("oncall", &format!("{undo} --changes --dry-run"), 0, &expected);
    assert_eq!(office.password("acme"), "hunter2");

    let result = office.run("oncall", &format!("{undo} --changes --yes"), 0, &["2 of 2 sites"]);
    eprintln!("{plan}{result}");
    for secret in ["hunter", "aHVudGVy", "rotated", "cm90YXRl"] {
        assert!(!plan.contains(secret) && !result.contains(secret), "{secret}");
    }
    assert_eq!(["acme", "bolt"].map(|site| office.password(site)), ["rotated", "of-bolt"]);
    assert_eq!(maps.map(|name| office.value(name)), ["good"; 3]);
    assert_eq!(image(), "web:1");
    assert_eq!(office.admin.get("sts db -n bolt")["status"]["readyReplicas"], 1);
    let labelled = office.admin.kubectl("get roles -n acme -l bad -o name");
    assert_eq!(labelled.expect_ok(), "");
    office.wait_for_breaker("Tripped", "False");

    // The whole reversal would scale the only workload of a serving tenant to zero again.
    let reversal = format!("{} --yes", last_command(&result));
    let (code, refusal) = office.typed(&reversal);
    assert!(
        code == 3
            && refusal.contains("would lose the Pods on PVC")
            && refusal.contains("data-db-0"),
        "{refusal}"
    );
    assert_eq!(["acme", "bolt"].map(|site| office.password(site)), ["hunter2", "of-bolt"]);
    office.run("oncall", &format!("{reversal} --exclude=statefulset/bolt/db"), 0, &[]);
    assert_eq!(office.password("bolt"), "hunter3");
    assert_eq!(image(), "web:2");
    office.sync_web("3");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn routine_changes_are_neither_recorded_nor_undone() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl(r#"patch dpol default --type=merge -p {"spec":{"recycleBin":{"excludeKinds":["ConfigMap"]}}}"#);
    office.sync_web("1");
    office.set("excluded", "old");
    office.kubectl("create secret generic sh.helm.release.v1.shop.v1 -n acme");
    let routine_work = |replicas: u8| {
        office.kubectl(&format!(
            "autoscale deployment web -n acme --name=to-{replicas} --min={replicas} --max=9"
        ));
        office.admin.wait_until("deployment web -n acme", "the autoscaler", |it| {
            it["spec"]["replicas"] == replicas
        });
        office.kubectl(&format!(
            "annotate --overwrite deployment web -n acme synced=2026-11-20T07:00:0{replicas}Z"
        ));
    };

    let undo = undo_from_now() + " --changes --yes";
    routine_work(2);
    office.kubectl("rollout restart deployment web -n acme");
    office.kubectl("label secret sh.helm.release.v1.shop.v1 -n acme status=superseded");
    office.set("excluded", "new");
    office.kubectl("delete configmap excluded -n acme");
    office.run("oncall", &undo, 0, &["nothing to undo", "excludeKinds: ConfigMap"]);
    assert_eq!(office.journal_files("site-1"), [""; 0]);

    office.sync_web("2");
    routine_work(3);
    let result = office.run("oncall", &undo, 0, &["1 of 1 sites"]);
    assert!(!result.contains("was kept"), "{result}");
    let web = office.admin.get("deployment web -n acme");
    assert_eq!(web["spec"]["template"]["spec"]["containers"][0]["image"], "web:1");
    assert_eq!(web["spec"]["replicas"], 3);
    assert_eq!(web["metadata"]["annotations"]["synced"], "2026-11-20T07:00:03Z");

    // An autoscaler does not start a workload that has no replicas.
    let undo = undo_from_now() + " --changes --yes";
    office.kubectl("scale deployment web -n acme --replicas=0");
    office.run("oncall", &undo, 0, &[]);
    assert_eq!(office.admin.get("deployment web -n acme")["spec"]["replicas"], 3);
    office.follow("oncall", "docs/recover.md", "kubectl reprieve undo --since 30m --changes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn what_cannot_be_changed_back_is_named_and_left() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.admin.set_up(&sample(APP, "acme", 1));
    office.kubectl("wait --for=condition=Ready app/shop -n acme");
    let left = ["frozen", "owned", "later", "busy"];
    left.iter().for_each(|name| office.set(name, "good"));
    let set = office.admin.get("sts db -n acme");
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": text(&set["metadata"]["uid"]), "controller": true});
    office.kubectl(&format!(
        "patch configmap owned -n acme -p {}",
        json!({"metadata": {"ownerReferences": [owner]}})
    ));
    let app = || office.admin.get("app shop -n acme")["spec"].take();
    let good_app = app();

    let undo = undo_from_now() + " --changes --yes";
    (0..20).for_each(|count| office.set("busy", &count.to_string()));
    office.set("newer", "first");
    left.iter().chain(&["newer"]).for_each(|name| office.set(name, "bad"));
    office.kubectl(r#"patch configmap frozen -n acme -p {"immutable":true}"#);
    office.kubectl("label pvc data-db-0 -n acme tier=bad");
    let patch = json!([{"op": "add", "path": "/spec/manifests/0/metadata/annotations", "value": {"a": "bad"}}]);
    office.kubectl(&format!("patch app shop -n acme --type=json -p {patch}"));
    office.set_password("acme", "bad");
    let until = undo_from_now().replace("undo --since", "--until");
    let afterwards = undo_from_now();
    office.set("later", "fixed");

    let named = [
        "acme/frozen: cannot be changed back",
        "overwrite them again",
        "ConfigMap/acme/owned",
        "--exclude): ConfigMap/acme/busy",
        "again later: ConfigMap/acme/later (data.a)",
        "later --since): ConfigMap/acme/newer",
        "(edit them yourself): PersistentVolumeClaim/acme/data-db-0",
    ];
    office.run("oncall", &format!("{undo} {until}"), 3, &named);
    assert_eq!(left.map(|name| office.value(name)), ["bad", "bad", "fixed", "bad"]);
    assert_eq!(office.password("acme"), "of-acme");
    assert_eq!(app(), good_app);

    office.run(
        "oncall",
        &format!("{afterwards} --changes --dry-run"),
        3,
        &["to be recorded", "ConfigMap/acme/busy"],
    );
    let result = office.run(
        "oncall",
        &format!("{undo} --object configmap/owned --object configmap/busy"),
        0,
        &[],
    );
    assert_eq!(left.map(|name| office.value(name)), ["bad", "good", "fixed", "good"]);
    office.run("oncall", &format!("{} --yes", last_command(&result)), 3, &["busy"]);
    assert_eq!(office.value("owned"), "bad");
}
