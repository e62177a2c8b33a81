//! What users are told about a deleted PVC, and that the printed commands work.

use serde_json::json;

use super::POLICY;
use crate::plugin::printed_commands;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{claim, create_files, in_files, mount};
use crate::support::user::{condition, http};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn the_printed_command_returns_every_file_that_was_deleted_during_downtime() {
    const READ_ALL: &str = "cd /files && cat *";
    let Some(stage) = Stage::bare(None).await else { return };
    // The bin is turned on later, for volumes that are already bound.
    stage.sandbox.install().await.expect("install Reprieve");
    stage.set_bin(0);
    let start = async || stage.sandbox.start_operator(&[]).await.expect("start the operator");
    let (operator, sites) = (start().await, ["acme", "bolt"]);
    sites.iter().for_each(|site| stage.create_site(site, &json!({})));
    create_files(&stage, "acme", "standard", "acme");
    let spec = json!({"id": "app-1", "product": "files", "manifests": [claim("bolt", "files", "standard")]});
    stage.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "App", "metadata": {"name": "shop", "namespace": "bolt"}, "spec": spec})).expect_ok();
    mount(&stage, "bolt", "files");
    let before = sites.map(|site| {
        in_files(
            &stage,
            site,
            &format!("for n in 1 2 3 4 5; do echo {site}$n > /files/$n; done; {READ_ALL}"),
        )
    });

    assert_eq!(stage.admin.get("pv -l reprieve.dev/kept")["items"], json!([]));
    stage.restorer.expect_line("doctor", 3, &["recycle bin is off"]);
    stage.set_bin(604_800);
    _ = sites.map(|site| {
        stage.wait_for_volume(&stage.volume_of(site, "files").0, POLICY, json!("Retain"))
    });
    drop(operator);
    _ = sites.map(|site| stage.delete_files(site));
    let operator = start().await;

    let reports =
        [("site acme", "VolumesInBin"), ("app shop -n bolt", "Ready")].map(|(object, type_)| {
            condition(
                &stage.admin.wait_until(object, "the report", |it| {
                    condition(it, type_).contains("VolumeInBin")
                }),
                type_,
            )
        });
    assert_eq!(stage.admin.get("pvc -A")["items"], json!([]));
    stage.restorer.expect_line("status", 0, &["Recycle bin: 2 volumes", "next expiry"]);
    let metrics = http(operator.listen(), "/metrics").expect("the metrics").1;
    assert!(
        metrics.contains("reprieve_bin_volumes 2")
            && metrics.contains("reprieve_bin_bytes 2097152"),
        "{metrics}"
    );
    for ((site, report), before) in sites.into_iter().zip(reports).zip(before) {
        stage.restorer.expect_line(&printed_commands(&report)[0], 0, &[]);
        mount(&stage, site, "files");
        assert_eq!(in_files(&stage, site, READ_ALL), before);
        stage.admin.wait_until(&format!("site {site}"), "no report", |it| {
            condition(it, "VolumesInBin") == "absent"
        });
    }
    stage.admin.kubectl("wait --for=condition=Ready app/shop -n bolt").expect_ok();
    assert_eq!(stage.admin.get("backups")["items"], json!([]));
}
