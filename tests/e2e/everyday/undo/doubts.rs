//! A recovery that may lack a database, or may have returned a leaked key, ends without success.

use serde_json::json;

use super::broken_watch::crd;
use super::{Office, undo_from_now};
use crate::restore::restore_fidelity::delete_namespaces;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_key_that_a_tool_may_have_rotated_is_not_verified() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let issue = |value: &str| {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "data": {"key": value}});
        let create = "create -n acme --field-manager=issuer -f -";
        office.admin.with_input(create, &secret.to_string()).expect_ok();
    };
    issue("b2xk");

    let undo = undo_from_now();
    office.kubectl("delete secret key -n acme");
    std::thread::sleep(std::time::Duration::from_secs(5));
    issue("bmV3");
    undo_from_now();
    office.kubectl("delete secret key -n acme");

    let result = office.run("oncall", &format!("{undo} --yes"), 3, &["was a rotation"]);
    let last = result.split('`').find_map(|it| it.strip_prefix("kubectl reprieve "));
    let last = Vec::from_iter(last.expect("a command").split_whitespace()).join(" ");
    office.kubectl("delete secret key -n acme");
    office.run("oncall", &format!("{last} --yes"), 0, &[]);
    assert_eq!(office.admin.get("secret key -n acme")["data"]["key"], "bmV3");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_restore_misses_a_custom_resource_that_was_added_after_its_backup() {
    let Some(office) = Office::start().await else { return };
    office.site("acme", 1, true);
    office.admin.apply(&crd(&["v1"], &json!({"strategy": "None"}))).expect_ok();
    office.run("oncall", "backup acme", 0, &[]);
    office.wait_for_journal("Cache.example.com");
    undo_from_now();

    let cache = "{apiVersion: example.com/v1, kind: Cache, metadata: {name: a, namespace: acme}}";
    office.admin.apply(cache).expect_ok();
    undo_from_now();

    delete_namespaces(&office, &["acme"]);
    office.run("oncall", "restore site site-1 --yes", 3, &["Cache", "added after the last backup"]);
}
