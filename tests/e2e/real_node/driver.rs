//! The sandbox's CSI driver, on which the other tests rely.

use std::fs;

use serde_json::json;

use super::stage::{Stage, eventually};
use super::tenant::{create_files, in_files};
use crate::support::checks::text;

/// Appends a line to each of 300 files in turn, and starts a process for some of the writes.
const WRITER: &str = "cd /files; while :; do for it in $(seq 100 399); do \
                      case $it in *0) sh -c \"echo >>$it\";; *) echo >>$it;; esac; done; done";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_snapshot_shows_one_instant_and_its_writers_continue() {
    let Some(stage) = Stage::bare(None).await else { return };
    stage.admin.kubectl("create namespace acme").expect_ok();
    create_files(&stage, "acme", "standard", "acme");
    in_files(&stage, "acme", &format!("({WRITER}) >/dev/null 2>&1 &"));
    let (_, volume) = stage.volume_of("acme", "files");
    let rounds = || stage.read(&volume, "399").map_or(0, |it| it.len());

    for name in ["one", "two", "three"] {
        let earlier = rounds();
        eventually("another round of writes", || rounds() > earlier);

        let spec = json!({"source": {"persistentVolumeClaimName": "files"}});
        let metadata = json!({"name": name, "namespace": "acme"});
        stage.admin.create(&json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": metadata, "spec": spec})).expect_ok();
        let snapshot =
            stage.admin.wait_until(&format!("volumesnapshot {name} -n acme"), "ready", |live| {
                live["status"]["readyToUse"] == true
            });

        let handle = format!("snapshot-{}", text(&snapshot["metadata"]["uid"]));
        let files = stage.disks().join("snapshots").join(handle).join("data");
        let length =
            |number: u32| fs::metadata(files.join(number.to_string())).expect("a file").len();
        let lengths = Vec::from_iter((100..400).map(length));
        assert!(
            lengths.is_sorted_by(|a, b| a >= b) && lengths[0] - lengths[299] <= 1,
            "{lengths:?}"
        );
    }
}
