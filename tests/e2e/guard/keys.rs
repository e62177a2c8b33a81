//! Tests that the operator's namespace and the objects that it needs cannot be deleted.

use super::Cluster;
use crate::support::user::User;
use serde_json::json;

pub fn cannot_be_deleted(c: &Cluster) {
    let admin = User::admin(&c.sandbox);
    let kubectl = |args: &str| admin.kubectl(&format!("{args} -n reprieve-system"));
    let refused = ["denied request", "reprieve-delete-keys"];
    kubectl("create secret generic reprieve-keys --from-literal=key=old").expect_ok();
    kubectl("delete secret reprieve-keys").expect_denied(&refused);
    let collection = "/api/v1/namespaces/reprieve-system/secrets";
    admin
        .kubectl(&format!("delete --raw {collection}?fieldSelector=type%3DOpaque"))
        .expect_error(&refused);
    admin
        .kubectl("delete namespace reprieve-system")
        .expect_denied(&["reprieve-delete-namespaces"]);
    assert!(admin.get("namespace reprieve-system")["metadata"]["deletionTimestamp"].is_null());

    // Key rotation is an update, which is allowed.
    kubectl(r#"patch secret reprieve-keys -p {"stringData":{"key":"new"}}"#).expect_ok();
    assert_eq!(admin.get("secret reprieve-keys -n reprieve-system")["data"]["key"], "bmV3");

    kubectl("create secret generic other").expect_ok();
    kubectl("label secret other reprieve.dev/keys=true").expect_ok();
    kubectl("delete secret other").expect_denied(&refused);
    kubectl("label secret other --overwrite reprieve.dev/keys=retired").expect_ok();
    kubectl("delete secret other").expect_ok();

    kubectl("create namespace reprieve-data").expect_ok();
    kubectl("create secret generic reprieve-store").expect_ok();
    kubectl("create configmap reprieve-journal").expect_ok();
    let size = json!({"requests": {"storage": "1Gi"}});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": size});
    for (api_version, kind, spec) in
        [("v1", "PersistentVolumeClaim", claim), ("coordination.k8s.io/v1", "Lease", json!({}))]
    {
        let metadata = json!({"name": "reprieve-store", "namespace": "reprieve-system"});
        let object =
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
        admin.create(&object).expect_ok();
    }
    for object in [
        "namespace reprieve-data",
        "secret reprieve-store",
        "configmap reprieve-journal",
        "lease reprieve-store",
        "persistentvolumeclaim reprieve-store",
    ] {
        let delete = format!("delete {object} --wait=false");
        kubectl(&delete).expect_denied(&[
            &format!("annotate {object}"),
            "resource-policy=keep",
            "allow-deletion=true",
        ]);
        kubectl(&format!("annotate {object} reprieve.dev/allow-deletion=true")).expect_ok();
        kubectl(&delete).expect_ok();
    }

    // A Secret with the same name in another namespace is not protected.
    admin.kubectl("create secret generic reprieve-keys -n default").expect_ok();
    admin.kubectl("delete secret reprieve-keys -n default").expect_ok();
}
