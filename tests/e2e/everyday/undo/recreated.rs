//! Deleted objects whose names are taken, and a sync that goes on pruning.

use super::{DATABASE, Office, undo_from_now};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn undo_swaps_taken_pvcs_and_names_what_it_cannot_undo() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let databases = || ["acme", "bolt"].map(|site| office.database(site));
    let (before, undo) = (databases(), undo_from_now());
    let run = |flags: &str, code, expected: &[&str]| {
        office.run("oncall", &format!("{undo} {flags}"), code, expected)
    };
    office.kubectl("delete pvc,secret --all -n acme --wait=false");
    office.script("bolt");
    office
        .admin
        .apply(
            &DATABASE
                .replace("TENANT-disk", "second")
                .replace("of-TENANT", "new")
                .replace("Handle: TENANT", "Handle: second")
                .replace("TENANT", "bolt"),
        )
        .expect_ok();
    office.admin.wait_until("sts db -n bolt", "ready", |it| it["status"]["readyReplicas"] == 1);

    run(
        "--dry-run",
        0,
        &["second is kept", "restart StatefulSet db", "revert PVC data-db-0, Secret db"],
    );
    run("--yes", 0, &["Secret bolt/db", "has the previous version", "kept in second"]);
    assert_eq!(databases(), before);
    run("--yes", 0, &["2 of 2 sites"]);
    assert_eq!(databases(), before);

    // The quota keeps the undo waiting for its Pod.
    office.kubectl("create quota pods -n acme --hard=pods=0");
    office.script("acme");
    run("--yes --no-wait --name=pruned", 0, &[]);
    office.admin.wait_until("sts db -n acme", "its return", |it| it.is_object());
    // The undo ends as soon as the StatefulSet is gone, and cannot report a later deletion.
    office.kubectl("delete pvc,secret,sts --all -n acme");
    let ended = office
        .admin
        .wait_until("restore pruned", "its end", |it| it["status"]["completionTime"].is_string());
    crate::support::user::expect_condition(&ended, "Succeeded", &["False", "acme"]);
    office.kubectl("delete quota pods -n acme");
    run("--yes --exclude=resourcequota", 0, &[]);
    assert_eq!(databases(), before);
    assert_eq!(office.admin.get("pv second")["spec"]["persistentVolumeReclaimPolicy"], "Retain");

    office
        .kubectl(r#"patch secret db -n acme -p {"metadata":{"finalizers":["example.com/slow"]}}"#);
    office.kubectl("delete secret db -n acme --wait=false");
    run("--yes --object=secret", 3, &["example.com/slow", "undo again"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_refusal_affects_only_its_own_workload() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.admin.apply(include_str!("standalone_pod.yaml")).expect_ok();
    office
        .admin
        .wait_until("pod debug -n acme", "running", |it| it["status"]["phase"] == "Running");
    let before = office.database("acme");

    let undo = undo_from_now();
    office.kubectl("delete pvc,secret --all -n acme --wait=false");
    office.run("oncall", &format!("{undo} --dry-run"), 3, &["Pod debug", "restart StatefulSet db"]);
    office.run("oncall", &format!("{undo} --yes"), 3, &["acme/notes", "Pod debug"]);
    assert_eq!(office.database("acme"), before);

    office.kubectl("delete pod debug -n acme");
    office.run("oncall", &format!("{undo} --yes"), 0, &[]);
    assert_eq!(office.admin.get("pvc notes -n acme")["spec"]["volumeName"], "notes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn undos_that_wait_block_neither_their_rollbacks_nor_other_recoveries() {
    const SITES: [&str; 3] = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_databases(&SITES).await else { return };
    office.0.operator.process_mut().terminate().unwrap();
    office.0.operator.process_mut().wait(crate::support::user::WAIT_TIMEOUT).await.unwrap();
    let flags = [crate::everyday::SIGNING_KEY, "--concurrency=1"];
    office.0.operator = office.sandbox.start_operator(&flags).await.unwrap();
    office.sandbox.wait_for_journal().await.unwrap();
    office.wait_until_recorded();
    let (before, undo) = (SITES.map(|site| office.database(site)), undo_from_now());

    // The quota keeps the first undo waiting for its Pod.
    office.kubectl("create quota pods -n acme --hard=pods=0");
    office.script("acme");
    for site in SITES {
        office.kubectl(&format!("delete pvc --all -n {site} --wait=false"));
        office.run(
            "oncall",
            &format!("{undo} --site={site} --yes --no-wait --name={site}"),
            0,
            &[],
        );
    }

    let expect_success = |site: &str| {
        let has_ended = |it: &serde_json::Value| it["status"]["completionTime"].is_string();
        let ended = office.admin.wait_until(&format!("restore {site}"), "its end", has_ended);
        crate::support::user::expect_condition(&ended, "Succeeded", &["True"]);
    };
    expect_success("bolt");
    expect_success("cork");
    assert!(office.admin.get("restore acme")["status"]["completionTime"].is_null());

    office.kubectl("delete quota pods -n acme");
    office.kubectl("annotate sts db -n acme retry=now");
    expect_success("acme");
    assert_eq!(SITES.map(|site| office.database(site)), before);
}
