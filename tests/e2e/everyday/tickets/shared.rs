//! "The tenant is back, but its CRD is not."

use serde_json::json;

use super::PAGE;
use crate::everyday::Office;
use crate::support::user::copy_dir;

fn may_read_nodes(office: &Office, user: &str) -> bool {
    office.admin.kubectl(&format!("auth can-i get nodes --as={user}")).ok
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_manifests_let_the_same_restore_finish_its_tenants() {
    let Some(old) = Office::start().await else { return };
    old.admin.apply(include_str!("shared.yaml")).expect_ok();
    old.admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();
    let spec = json!({"y": "On", "priorityClassName": "tenants", "ingressClassName": "public"});
    for (name, number) in [("acme", 4711), ("bolt", 2)] {
        old.site(name, number, false);
        let metadata = json!({"name": "one", "namespace": name});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": spec});
        old.admin.apply(&widget.to_string()).expect_ok();
    }

    old.run("oncall", "backup acme bolt", 0, &[]);
    let shared = old.stored("shared");
    old.admin.kubectl("label clusterrole node-reader version=2").expect_ok();
    old.run("oncall", "backup acme bolt", 0, &[]);
    assert_eq!(
        old.stored("shared").len(),
        shared.len() + 1,
        "only the changed role is stored again"
    );
    let crd = old.admin.get("crd widgets.example.com")["spec"].take();

    let store = tempfile::tempdir().unwrap();
    for directory in ["sites", "shared"] {
        copy_dir(&old.sandbox.store_dir().join(directory), &store.path().join(directory));
    }
    drop(old);
    let new = Office::start().await.unwrap();
    copy_dir(store.path(), &new.sandbox.store_dir());

    let lacking = ["kind: CustomResourceDefinition", "ClusterRoleBinding readers-acme"];
    let plan = new.run("oncall", "restore site site-4711 --dry-run", 3, &lacking);
    assert!(!plan.contains("mallory") && !plan.contains("bolt"), "{plan}");
    new.follow("oncall", PAGE, "kubectl reprieve restore site site-4711 --name");
    let result = new.run("oncall", "restore all", 3, &["readers-bolt", "| kubectl create -f -"]);
    eprintln!("{result}");

    // The newest backups then lack the custom resources.
    new.admin.wait_until("lease reprieve-store -n reprieve-system", "the store", |it| {
        it["metadata"]["annotations"]["reprieve.dev/store-role"] == "Owner"
    });
    new.run("oncall", "backup acme bolt", 0, &[]);

    new.follow_with(&new.sandbox.admin_kubeconfig(), PAGE, "kubectl get restore acme-back");
    new.admin.kubectl("wait --for=condition=Established crd/widgets.example.com").expect_ok();
    assert_eq!(new.admin.get("crd widgets.example.com")["spec"], crd);
    assert_eq!(new.admin.get("clusterrole node-reader")["metadata"]["labels"]["version"], "2");
    assert!(new.admin.get("priorityclass tenants")["globalDefault"].is_null());
    assert!(new.admin.get("ingressclass public")["metadata"]["annotations"].is_null());
    let users = ["system:serviceaccount:acme:agent", "system:serviceaccount:bolt:agent", "mallory"];
    assert_eq!(users.map(|user| may_read_nodes(&new, user)), [true, false, false]);

    new.follow("oncall", PAGE, "kubectl reprieve restore site site-4711\n");
    assert_eq!(new.admin.get("widget one -n acme")["spec"], spec);

    let finished = new.run("oncall", "restore all --name again", 0, &["readers-bolt"]);
    assert!(!finished.contains("readers-acme") && !finished.contains("widgets"), "{finished}");
    assert_eq!(new.admin.get("widget one -n bolt")["spec"], spec);
    let manifests = new.admin.get("restore again")["status"]["missing"]["manifests"].take();
    new.admin.with_input("create -f -", manifests.as_str().unwrap()).expect_ok();
    assert_eq!(users.map(|user| may_read_nodes(&new, user)), [true, true, false]);
}
