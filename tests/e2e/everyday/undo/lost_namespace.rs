//! An undo brings back a namespace of which there is no backup.

use serde_json::Value;

use super::{Office, undo_from_now};
use crate::support::user::{APP, sample};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_undo_restores_a_lost_namespace_with_its_last_values() {
    let sites = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_databases(&sites).await else { return };
    for (site, number) in [("bolt", 2), ("cork", 3)] {
        office.admin.set_up(&sample(APP, site, number));
        office.kubectl(&format!("wait --for=condition=Ready app/shop -n {site}"));
    }
    office.kubectl("label namespace acme tier=gold");
    let before = sites.map(|site| office.database(site));
    office.kubectl("delete validatingadmissionpolicybinding -l app.kubernetes.io/part-of=reprieve");
    office.admin.wait_until("site acme", "no guard", |_| {
        office.admin.kubectl("delete namespace acme --dry-run=server").ok
    });

    // The operator learns of two namespaces only when they are gone.
    let undo = undo_from_now();
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl(r#"patch app shop -n cork --type=merge -p {"metadata":{"finalizers":null}}"#);
    office.kubectl("delete namespace acme cork");
    office.restart_operator().await;
    office.run(
        "oncall",
        &format!("{undo} --dry-run"),
        0,
        &["Namespace", "cork", "may precede the period"],
    );
    office.run("oncall", &format!("{undo} --object=secret --yes"), 3, &["only as a whole"]);
    office.run("oncall", &(undo_from_now() + " --yes"), 3, &["namespace acme is lost"]);

    // A slow Pod delays the deletion of the third one's objects, and the guard keeps its App.
    office.kubectl(r#"patch pod db-0 -n bolt -p {"metadata":{"finalizers":["example.com/slow"]}}"#);
    office.kubectl("delete namespace bolt --wait=false");
    office.sandbox.install().await.expect("install the guard again");
    office
        .admin
        .wait_until("namespace bolt", "a first pass", |it| it["status"]["conditions"].is_array());
    office.run("oncall", &format!("{undo} --dry-run"), 3, &["empty the deleted namespace bolt"]);
    office.kubectl(r#"patch pod db-0 -n bolt -p {"metadata":{"finalizers":null}}"#);
    for _ in 0..2 {
        let output = office.run("oncall", &format!("{undo} --yes"), 0, &["3 of 3 sites"]);
        assert!(!output.contains("purged"), "{output}");
        assert_eq!(sites.map(|site| office.database(site)), before);
    }

    assert_eq!(office.admin.get("namespace acme")["metadata"]["labels"]["tier"], "gold");
    office.admin.wait_until("site acme", "the closing backup", |it: &Value| {
        it["status"]["lastBackup"]["name"].as_str().is_some_and(|name| name.contains("-after-"))
    });
    for site in ["bolt", "cork"] {
        office.kubectl(&format!("wait --for=condition=Ready app/shop -n {site}"));
    }
    office.kubectl("wait --for=condition=Ready site --all");
    office.run("oncall", "backup --all", 0, &[]);
}
