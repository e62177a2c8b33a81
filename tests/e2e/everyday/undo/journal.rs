//! Deletions that only the journal knows about.

use serde_json::json;

use super::{Office, undo_from_now};
use crate::support::expiry::Housekeeper;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn the_journal_survives_a_crash_a_store_outage_and_a_flood() {
    let Some(mut office) = Office::with_unsaved_databases(&["acme", "bolt"], &["bolt"]).await
    else {
        return;
    };
    office.kubectl("create quota rare -n acme --hard=configmaps=50");
    office.kubectl("create configmap unwanted -n acme");
    office.kubectl("delete configmap unwanted -n acme");
    office.kubectl(r#"patch secret db -n acme -p {"stringData":{"password":"changed"}}"#);
    let undo = undo_from_now() + " --yes";

    office.kubectl("delete secret/db quota/rare -n acme");
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.kubectl("create secret generic db -n acme --from-literal=password=rotated");
    let before = office.database("acme");
    office.script("acme");
    office.restart_operator().await;
    for _ in 0..2 {
        let output = office.run("oncall", &undo, 0, &["1 of 1 sites"]);
        assert!(!output.contains("backup"), "{output}");
        assert_eq!(office.database("acme"), before);
    }
    assert!(office.has("quota rare -n acme") && !office.has("configmap unwanted -n acme"));

    office.follow("oncall", "docs/recover.md", "kubectl reprieve undo --since 30m --site");

    for n in 0..12 {
        let metadata = json!({"name": format!("flood-{n}"), "namespace": "bolt"});
        office.admin.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"a": "a".repeat(700_000)}})).expect_ok();
    }
    // This waits until the creations are stored.
    office.entries(|_| true);
    let (store, undo) = (office.sandbox.store_dir(), undo_from_now() + " --yes");
    std::fs::rename(&store, store.with_extension("away")).expect("the store goes");
    office.kubectl("delete secret --all -n bolt");
    office.script("acme");
    office.run("oncall", &format!("{undo} --name=waits --no-wait"), 0, &[]);
    office
        .admin
        .wait_until("restore waits", "a wait", |it| it.to_string().contains("StoreUnavailable"));
    office.admin.wait_until("site bolt", "a gap in the log", |_| {
        office.operator.process().log_tail(500).contains("did not keep up")
    });
    std::fs::rename(store.with_extension("away"), &store).expect("the store returns");
    let ended = office
        .admin
        .wait_until("restore waits", "its end", |it| it["status"]["completionTime"].is_string())
        .to_string();
    assert!(ended.contains("did not keep up") && ended.contains("in 1 Site: bolt"), "{ended}");
    assert_eq!(office.database("acme"), before);
    assert!(office.has("secret flood-0 -n bolt") && !office.has("secret flood-9 -n bolt"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_is_verified_and_expires_unless_it_is_held() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    // Each Site first gets a file with a change.
    office.set_password("acme", "new");
    office.kubectl("label secret db -n bolt name=shop");
    let undo = undo_from_now();
    office.kubectl("delete secret -A --field-selector=metadata.name=db");
    office.run("oncall", &format!("{undo} --dry-run"), 0, &["Create: 2"]);
    let files = || ["site-1", "site-2"].map(|id| office.journal_files(id));
    std::fs::copy(&files()[1][1], &files()[0][1]).expect("another Site's file");
    office.run("oncall", &format!("{undo} --yes"), 3, &["journal is invalid"]);
    assert!(office.has("secret db -n bolt") && !office.has("secret db -n acme"));

    office.run("lawyer", "legal-hold bolt --reason=case", 0, &[]);
    let housekeeper = Housekeeper::new(&office.sandbox).await;
    let [_, held] = files();
    assert!(held.len() >= 4, "{held:?}");
    for (days, expected) in [(6, 2), (8, 0)] {
        housekeeper.run_after_days(days).await;
        assert_eq!(files()[0].len(), expected, "after {days} days");
        assert!(held.iter().all(|it| files()[1].contains(it)), "after {days} days");
    }
    assert_eq!(office.stored("sites/site-1/bin"), [""; 0], "the creations expire too");
}
