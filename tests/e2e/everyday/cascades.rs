//! Deletions that would reach every Site at once.

use serde_json::json;

use super::Office;
use crate::support::checks::elements;

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_with_objects_in_a_site_is_deleted_only_on_purpose() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    office.site("acme", 1, false);
    admin.wait_until("site acme", "its count", |it| it["status"]["inventory"].is_object());
    for (kind, plural, namespace) in [("Key", "keys", "acme"), ("Toy", "toys", "default")] {
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]});
        let metadata = json!({"name": format!("{plural}.example.com")});
        admin.create(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec})).expect_ok();
        admin.wait_until(&format!("crd {plural}.example.com"), "established", |it| {
            crate::support::user::condition(it, "Established").starts_with("True")
        });
        admin.apply(&format!("apiVersion: example.com/v1\nkind: {kind}\nmetadata: {{name: a, namespace: {namespace}}}")).expect_ok();
    }
    let delete =
        |plural: &str| admin.kubectl(&format!("delete crd {plural}.example.com --dry-run=server"));
    let protect = |is_on: bool| {
        admin
            .kubectl(&format!(
                r#"patch dpol default --type=merge -p {{"spec":{{"protectCrds":{is_on}}}}}"#
            ))
            .expect_ok();
        admin.wait_until("crd keys.example.com", "its label to follow", |it| {
            it["metadata"]["labels"].is_object() == is_on
        });
    };
    // No count is due, so only a watch can find the new kind in time.
    admin
        .wait_until("crd keys.example.com", "its label", |it| it["metadata"]["labels"].is_object());
    protect(false);
    delete("keys").expect_ok();
    protect(true);
    let allow = "annotate crd keys.example.com reprieve.dev/allow-deletion=true";
    delete("keys")
        .expect_denied(&["annotate crd keys.example.com helm.sh/resource-policy=keep", allow]);
    for object in ["namespace acme", "site acme"] {
        let denial = admin.kubectl(&format!("delete {object}")).err;
        let first = denial.split("kubectl ").nth(1).unwrap_or_default();
        assert!(
            first.starts_with(&format!("annotate {object} helm.sh/resource-policy=keep")),
            "{denial}"
        );
    }
    delete("toys").expect_ok();
    admin.kubectl(allow).expect_ok();
    delete("keys").expect_ok();
    protect(false);

    for kind in ["validatingadmissionpolicies", "validatingadmissionpolicybindings"] {
        for it in elements(&admin.get(kind)["items"]) {
            assert_eq!(
                it["metadata"]["annotations"]["argocd.argoproj.io/sync-options"],
                "Delete=false"
            );
        }
    }
}
