//! Holds keep disks, Secrets stay secret, and returning access is named.

use serde_json::{Value, json};

use crate::everyday::Office;
use crate::everyday::undo::undo_from_now;
use crate::support::user::grant;

const QUOTING_POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: quoting}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
  validations:
    - {expression: "object.metadata.name != 'db'", messageExpression: "'weak: ' + string(object.data.password)"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: quoting}
spec: {policyName: quoting, validationActions: [Deny]}
"#;

fn binding(name: &str, users: &[&str]) -> Value {
    let group = "rbac.authorization.k8s.io";
    let subjects = users.iter().map(|it| json!({"kind": "User", "apiGroup": group, "name": it}));
    json!({
        "apiVersion": format!("{group}/v1"), "kind": "RoleBinding", "metadata": {"name": name, "namespace": "acme"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "view"}, "subjects": Vec::from_iter(subjects),
    })
}

fn app(manifest: &Value) -> String {
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App", "metadata": {"name": "wiki", "namespace": "acme"},
        "spec": {"id": "app-1", "product": "wiki", "manifests": [manifest]},
    })
    .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_and_roles_keep_their_promises() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    names_all_access_as_plain_text(&office);
    quotes_no_secret(&office);
    keeps_a_held_disk(&office);
    warns_of_a_new_adoption_rule(&office);
}

fn names_all_access_as_plain_text(office: &Office) {
    let admin = &office.admin;
    let set_wiki = |users: &[&str]| {
        admin.apply(&app(&binding("wiki", users))).expect_ok();
        admin.wait_until("rolebinding wiki -n acme", "its users", |it| {
            it["subjects"] == binding("", users)["subjects"]
        });
    };
    let odd_name = "a\u{1b}[32m\nTENANT-LINE";
    admin
        .apply(&binding("staff", &["a", "b", "c", "d", "e", "sixth-user"]).to_string())
        .expect_ok();
    admin.create(&binding(odd_name, &["deleted-user"])).expect_ok();
    set_wiki(&["a", "app-user"]);

    let undo = undo_from_now();
    admin.apply(&binding("staff", &["a"]).to_string()).expect_ok();
    admin.run(&["delete", "rolebinding", odd_name, "-n", "acme"], "").expect_ok();
    set_wiki(&["a"]);

    for flag in ["--dry-run", "--yes"] {
        let named = ["sixth-user", "app-user", "deleted-user", r"\nTENANT-LINE"];
        let output = office.run("oncall", &format!("{undo} --changes {flag}"), 0, &named);
        assert!(!output.contains('\u{1b}') && !output.contains("\nTENANT-LINE"), "{output}");
    }
}

fn quotes_no_secret(office: &Office) {
    let admin = &office.admin;
    let undo = undo_from_now();
    office.kubectl("delete secret db -n acme");
    admin.apply(QUOTING_POLICY).expect_ok();
    admin.wait_until("site acme", "the policy", |_| {
        let probe = "create secret generic db -n acme --from-literal=password=x --dry-run=server";
        admin.kubectl(probe).err.contains("weak: ")
    });

    let mut shown = office.run("oncall", &format!("{undo} --yes"), 3, &["'quoting'"]);
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"password": "x"}});
    let applied = admin.apply(&app(&secret));
    assert!(applied.ok && applied.err.contains("can read"), "{applied:?}");
    admin.wait_until("app wiki -n acme", "the refusal", |it| {
        it["status"].to_string().contains("'quoting'")
    });

    shown += admin.kubectl("get restores,sites,apps,events -A -o json").expect_ok();
    shown += &std::fs::read_to_string(office.operator.process().log()).expect("the operator's log");
    assert!(!shown.contains("weak: "));
}

fn keeps_a_held_disk(office: &Office) {
    office.run("lawyer", "legal-hold acme --reason=case", 0, &[]);
    for site in ["acme", "bolt"] {
        let patch = r#"{"spec":{"claims":[{"name":"*","content":"Scratch"}]}}"#;
        let edit =
            office.user("platform").kubectl(&format!("patch site {site} --type=merge -p {patch}"));
        assert!(edit.ok && edit.err.contains("out of the recycle bin"), "{edit:?}");
    }

    // The Site without a hold shows that the operator has seen both edits.
    office.admin.wait_until("pv bolt-disk", "Delete", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    });
    assert_eq!(office.admin.get("pv acme-disk")["spec"]["persistentVolumeReclaimPolicy"], "Retain");
}

fn warns_of_a_new_adoption_rule(office: &Office) {
    office.kubectl(
        "create clusterrole sync --verb=get,create,patch --resource=deletionpolicies.reprieve.dev",
    );
    grant(&office.sandbox, "sync", "sync");
    let policy = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy", "metadata": {"name": "dev"},
        "spec": {"environment": "Development", "adoption": [{"selector": "tenant"}]},
    });

    let created = office.user("sync").apply(&policy.to_string());
    assert!(created.ok && created.err.contains("stricter policy"), "{created:?}");
}
