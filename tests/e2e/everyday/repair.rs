//! On-call repairs a living Site: lists its backups, sees what has changed, previews and reverts.

use serde_json::{Value, json};

use super::Office;
use crate::plugin_safety::Terminal;
use crate::support::checks::elements;

const PAGE: &str = "docs/recover.md";
/// The passwords, and the start of each in base64.
const SECRET_VALUES: [&str; 4] = ["good-password", "Z29vZC1wYXNz", "oops-password", "b29wcy1wYXNz"];

const OBJECTS: &str = r"
{apiVersion: v1, kind: Secret, metadata: {name: payment, namespace: acme}, stringData: {key: good-password}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: gone, namespace: acme}, data: {a: b}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: flags, namespace: acme}, data: {beta: 'off'}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: banned, namespace: acme}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: contractor, namespace: acme}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: mallory}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: invoices, namespace: acme}
spec:
  suspend: true
  template: {spec: {restartPolicy: Never, containers: [{name: send, image: example.invalid/send}]}}
";

const BAN: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: ban}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]}
  validations: [{expression: "object.metadata.name != 'banned'", message: this name is banned}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: ban}
spec: {policyName: ban, validationActions: [Deny]}
"#;

fn outcome<'a>(report: &'a Value, object: &str) -> &'a Value {
    let mut all = report["objects"].as_array().into_iter().flatten();
    all.find(|it| it["object"] == object).unwrap_or_else(|| panic!("no {object} in {report:#}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_and_reverts_without_surprises() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    office.site("acme", 4711, false);
    admin.apply(OBJECTS).expect_ok();
    let good = office.json("oncall", "backup acme");
    let good = good["metadata"]["name"].as_str().expect("a name").to_owned();
    admin.apply(BAN).expect_ok();
    admin
        .kubectl("delete -n acme cm/gone cm/banned rolebinding/contractor job/invoices")
        .expect_ok();
    admin
        .kubectl(r#"patch -n acme secret payment -p {"stringData":{"key":"oops-password"}}"#)
        .expect_ok();
    admin.kubectl(r#"patch -n acme cm flags -p {"data":{"beta":"on"}}"#).expect_ok();
    admin.kubectl("create configmap newer -n acme").expect_ok();
    // This list waits until the journal has written those deletions and changes to the store.
    office.run("oncall", "timeline", 0, &[]);
    let (objects, files) = (office.snapshot("acme").await, office.stored(""));

    office.follow("oncall", PAGE, "kubectl reprieve backup ls");
    office.follow("oncall", PAGE, "kubectl reprieve diff");
    let diff = office.json("oncall", "diff site/acme");
    for (object, expected) in [
        ("ConfigMap/acme/gone", "Missing"),
        ("ConfigMap/acme/newer", "New"),
        ("Secret/acme/payment", "Changed"),
    ] {
        assert_eq!(outcome(&diff, object)["outcome"], expected);
    }
    assert_eq!(outcome(&diff, "Secret/acme/payment")["message"], "data.key");
    office.run(
        "oncall",
        "diff acme --backup nope",
        1,
        &["no backup named", "backup ls id/site-4711"],
    );
    office.run("auditor", "diff acme", 1, &["reprieve-restorer"]);
    office.run("auditor", "backup ls acme", 0, &[&good, "only the Backup objects"]);

    let fragments = ["this name is banned", "contractor: was revoked after the backup"];
    let preview = office.run("oncall", "restore site site-4711 --dry-run", 3, &fragments);
    let report = office.json("oncall", "restore site/acme --dry-run");
    for (name, expected) in [("gone", "Create"), ("banned", "Refuse"), ("payment", "Skip")] {
        let group = elements(&report["undo"]["groups"]).iter().find(|it| it["name"] == name);
        assert_eq!(group.expect(name)["outcome"], expected);
    }
    office.follow(
        "oncall",
        PAGE,
        "kubectl reprieve restore site site-4711 --object configmap/gone --dry-run",
    );
    office.follow("oncall", "docs/reference/recovery.md", "kubectl create -f");
    let printed = format!("{preview}{diff}{report}");
    assert!(SECRET_VALUES.iter().all(|value| !printed.contains(value)), "{printed}");
    if Terminal::is_available() {
        let mut terminal = Terminal::start(&office.kubeconfig("oncall"), "restore site site-4711");
        terminal.shows("Restore now?");
        terminal.send_keys("n\n");
        let screen = terminal.exits(3);
        assert!(screen.contains("contractor"), "{screen}");
    }
    objects.expect_untouched(&office.snapshot("acme").await, "after the dry runs");
    assert_eq!(office.stored(""), files, "a dry run must not write to the store");
    assert_eq!(
        admin.get("restores")["items"].as_array().map(Vec::len),
        Some(1),
        "only the manifest's"
    );

    // A revert changes only what it names, and can itself be reverted.
    let uid = admin.get("secret payment -n acme")["metadata"]["uid"].take();
    office.run(
        "oncall",
        "restore site site-4711 --object secret/payment",
        3,
        &["Secret/acme/payment", "--revert"],
    );
    office.run(
        "oncall",
        "restore site site-4711 --object secret --revert",
        1,
        &["a kind and a name"],
    );
    office.follow(
        "oncall",
        PAGE,
        "kubectl reprieve restore site site-4711 --object secret/payment --revert",
    );
    let secret = admin.get("secret payment -n acme");
    assert_eq!(
        (&secret["data"], &secret["metadata"]["uid"]),
        (&json!({"key": "Z29vZC1wYXNzd29yZA=="}), &uid)
    );
    assert_eq!(admin.get("cm flags -n acme")["data"]["beta"], "on");
    assert!(admin.try_get("cm gone -n acme").is_err());
    admin.kubectl("wait --for=condition=Verified backups --all").expect_ok();
    let listed = office.json("oncall", "backup ls site-4711 --store");
    // The backups before and after the revert can be from the same second.
    let [newer @ .., first] = &listed["backups"].as_array().expect("backups")[..] else {
        panic!("{listed:#}")
    };
    assert_eq!(newer.len(), 2, "{listed:#}");
    let is_before = |it: &&Value| it["name"].to_string().contains("-before-");
    let before = newer.iter().find(is_before).expect("the backup before the revert");
    assert_eq!(first["name"], good);
    assert!(before["loss"].as_str().is_some_and(|it| it.contains("objects only")), "{before}");
    let before = before["name"].as_str().expect("a name");
    let between =
        office.json("oncall", &format!("diff acme --backup {good} --to {before} --object secret"));
    assert_eq!(between["objects"].as_array().map(Vec::len), Some(1), "{between:#}");
    // A repeat has nothing left to do, but damage that a backup has too needs an earlier one.
    office.run("oncall", "restore site site-4711 --object secret/payment --revert", 0, &[]);
    office.run(
        "oncall",
        &format!("restore backup/{before} --object configmap/flags --revert"),
        3,
        &["match backup", "--at"],
    );
    office.run(
        "oncall",
        &format!("restore backup/{before} --object secret/payment --revert"),
        0,
        &["overwritten"],
    );
    assert_eq!(admin.get("secret payment -n acme")["data"]["key"], "b29wcy1wYXNzd29yZA==");

    admin.kubectl("label site acme tier=gold").expect_ok();
    office.run("oncall", "restore site -l tier=gold --object configmap/gone", 0, &["Verified"]);
    assert_eq!(admin.get("cm gone -n acme")["data"]["a"], "b");
    assert_eq!(office.json("auditor", "status")["sites"][0]["id"], "site-4711");
    assert!(office.json("auditor", "doctor").is_array());
    office.0.sandbox.stop().expect("the sandbox stops");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_revert_needs_no_hook_or_snapshot_and_passes_undamaged_sites() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    office.run("oncall", "backup --all", 0, &[]);
    let password = || office.admin.get("secret db -n acme")["data"].take();
    let good = password();

    // The hook's Pod finds no node, and the volume's driver takes no snapshots.
    let pod = json!({
        "restartPolicy": "Never", "nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": "a"}],
    });
    let hook = json!({"name": "dump", "timeoutSeconds": 10, "template": {"spec": {"template": {"spec": pod}}}});
    let patch = json!({"spec": {"hooks": {"beforeBackup": [hook]}, "data": {"snapshots": true}}});
    office.kubectl(&format!("patch site acme --type=merge -p {patch}"));
    office.kubectl(r#"patch secret db -n acme -p {"stringData":{"password":"bad"}}"#);

    let revert = "restore site site-1 site-2 --object secret/db --revert";
    office.run("oncall", revert, 0, &["2 of 2 sites", "bolt: the named objects match"]);
    assert_eq!(password(), good);
    office.run("oncall", revert, 0, &[]);
    office.run(
        "oncall",
        "restore site site-2 --object secret/db --revert",
        3,
        &["1 failed", "--at"],
    );
}
