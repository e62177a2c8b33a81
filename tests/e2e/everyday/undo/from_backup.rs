//! Deletions that only the volumes and the backups know about.

use reprieve::sandbox::Program;

use super::{Office, undo_from_now};
use crate::support::audit::expect_invariants;
use crate::support::user::{APP, sample};

#[tokio::test(flavor = "multi_thread")]
async fn undo_restores_one_object_one_site_or_the_fleet_but_no_purged_app() {
    let sites = ["acme", "bolt", "cork"];
    let Some(mut office) = Office::with_unsaved_databases(&sites, &["cork"]).await else { return };
    office.admin.set_up(&sample(APP, "acme", 1));
    office.kubectl("wait --for=condition=Ready app/shop -n acme");
    let before = ["acme", "bolt"].map(|site| {
        office.run("oncall", &format!("backup {site}"), 0, &[]);
        office.database(site)
    });
    let undo = undo_from_now();
    office.hold("no-shop", "App", &["app-1"], 10);
    office.admin.wait_for_state("no-shop", "Completed");
    expect_invariants(&office.sandbox);
    office.0.operator.process_mut().kill().expect("the operator stops");
    sites.into_iter().for_each(|site| office.script(site));
    // No watch can resume after this.
    office
        .0
        .sandbox
        .process(Program::ApiServer)
        .expect("an API server")
        .restart()
        .expect("it restarts");
    office.0.sandbox.wait_until_ready().await.expect("the cluster is ready");
    office.restart_operator().await;
    let run = |flags: &str, code, expected: &[&str]| {
        office.run("oncall", format!("{undo} {flags}").trim(), code, expected)
    };

    office.run("oncall", "undo --since=2999-01-01 --yes", 3, &["TimeNotCome", "--since"]);
    run("--site=app-1 --yes", 3, &["no existing Site"]);
    run("--object=secret/typo --yes", 3, &["none of the selected"]);
    run("", 3, &["Secret/bolt/db", "cork: objects that were deleted", "Nothing was changed"]);
    run("--site=bolt", 1, &["Secret/bolt/db", "bolt-disk", "add --yes"]);
    assert!(!office.has("secret db -n bolt"));

    run("--object=secret/bolt/db --yes", 0, &["1 of 1 sites", "could not resume", "from a backup"]);
    assert!(office.has("secret db -n bolt") && !office.has("sts db -n bolt"));
    run("--site=bolt --yes", 0, &["1 of 1 sites"]);
    assert!(!office.has("sts db -n acme"));
    run(
        "--yes",
        3,
        &[
            "may stay lost",
            "2 of 3 sites verified",
            "purged their App",
            "only the PVCs among them can be restored, in 1 Site: cork",
        ],
    );
    assert_eq!(["acme", "bolt"].map(|site| office.database(site)), before);
    assert_eq!(office.admin.get("pvc data-db-0 -n cork")["spec"]["volumeName"], "cork-disk");

    office.run("oncall", "undo --since 30m --site acme --yes", 0, &[]);
    assert!(!office.has("deployment web -n acme") && !office.has("secret shop -n acme"));
    office.run("auditor", "history site-3", 0, &["undo-"]);
}
