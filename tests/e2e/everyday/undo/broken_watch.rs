//! A kind whose conversion webhook is down blocks no undo.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Office, undo_from_now};

pub(super) fn crd(versions: &[&str], conversion: &Value) -> String {
    let version = |name: &&str| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({"name": name, "served": true, "storage": *name == "v1", "schema": schema})
    };
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "caches.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "conversion": conversion,
            "names": {"kind": "Cache", "plural": "caches"},
            "versions": Vec::from_iter(versions.iter().map(version)),
        },
    });
    crd.to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_broken_watch_is_a_named_gap() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    office.admin.apply(&crd(&["v1"], &json!({"strategy": "None"}))).expect_ok();
    office.kubectl("wait --for=condition=Established crd/caches.example.com");
    let cache = json!({
        "apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": "a", "namespace": "acme"},
    });
    office.admin.create(&cache).expect_ok();
    office.wait_for_journal("Cache.example.com");
    office.kubectl("label cache a -n acme used=yes");
    office.run("oncall", "backup --all", 0, &[]);

    let webhook = json!({
        "conversionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "not-deployed"}},
    });
    let conversion = json!({"strategy": "Webhook", "webhook": webhook});
    office.admin.apply(&crd(&["v1", "v2"], &conversion)).expect_ok();
    // The operator discovers the new version within seconds.
    tokio::time::sleep(Duration::from_secs(10)).await;

    let undo = undo_from_now();
    office.kubectl("delete secret -A --field-selector=metadata.name=db");
    let gap = "the watch of Cache.example.com is interrupted";
    office.run("oncall", &format!("{undo} --site=bolt --yes"), 0, &[gap]);
    assert!(office.has("secret db -n bolt"));
    office.run("oncall", &format!("{undo} --yes"), 3, &[gap, "Cache.example.com/acme/a"]);
    assert!(office.has("secret db -n acme"));
}
