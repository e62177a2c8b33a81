//! Installs and upgrades the Helm chart with an operator that really runs.

use serde_json::json;

use super::stage::Stage;
use crate::support::checks::elements;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn the_first_install_schedules_a_drill_and_no_advice_breaks_an_upgrade() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let admin = &stage.admin;
    let upgrade = |sites: u32| {
        let mut helm = stage.sandbox.helm().expect("Helm");
        helm.args([
            "upgrade",
            "reprieve",
            concat!(env!("CARGO_MANIFEST_DIR"), "/charts/reprieve"),
            "--wait",
        ]);
        let output = helm
            .args([
                "-n",
                "reprieve-system",
                "--reuse-values",
                &format!("--set=drill.sites={sites}"),
            ])
            .output();
        let output = output.expect("run Helm");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        admin.get("restoredrill monthly")["spec"]["sample"]["sites"].clone()
    };
    admin.wait_until("restoredrill monthly", "a schedule", |live| {
        live["status"]["nextRunTime"].is_string()
    });
    assert_eq!(upgrade(7), 7);

    stage.create_site("acme", &json!({}));
    stage.back_up("acme", "first");
    admin.kubectl("delete restoredrill monthly").expect_ok();
    stage.restorer.expect_run(&["drill"], 0, &["restoredrill/on-demand created", "1 of 1"]);
    assert_eq!(elements(&admin.get("restoredrill on-demand")["status"]["runs"]).len(), 1);
    assert_eq!(upgrade(8), 8);
    stage.restorer.expect_run(&["drill", "--no-wait"], 0, &["restoredrill/monthly"]);

    // The chart leaves a drill alone that it has not created.
    admin.kubectl("delete restoredrill monthly").expect_ok();
    admin.apply(include_str!("../../../deploy/drills/monthly.yaml")).expect_ok();
    assert_eq!(upgrade(9), 10);
}
