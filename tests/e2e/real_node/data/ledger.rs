//! The disks that a lost cluster leaves in the storage system.

use std::collections::BTreeSet;

use serde_json::json;

use super::{WITH_BASES, store_only};
use crate::real_node::clusters::QUICK_TAKEOVER;
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{claim, create_files, in_files, mount};
use crate::support::user::steps;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_next_cluster_deletes_what_a_lost_one_has_left() {
    let step = steps();
    let storage = tempfile::tempdir().expect("a directory");
    let values = [WITH_BASES, QUICK_TAKEOVER].concat();
    let Some(old) = Stage::start(Some(storage.path()), &values).await else { return };

    step("a tenant has a live disk, two in the bin and a base snapshot");
    for site in ["acme", "bolt"] {
        old.create_site(site, &store_only());
        create_files(&old, site, "standard", site);
    }
    let [binned, pinned] = ["export", "moved"].map(|name| {
        old.admin.create(&claim("acme", name, "standard")).expect_ok();
        mount(&old, "acme", name);
        let volume = old.volume_of("acme", name);
        old.wait_until_binned(&volume.0);
        old.admin.kubectl(&format!("delete deployment/{name} pvc/{name} -n acme")).expect_ok();
        volume
    });
    old.admin
        .kubectl(&format!("annotate pv {} reprieve.dev/keep-disk=moved", pinned.0))
        .expect_ok();
    for site in ["acme", "bolt"] {
        old.back_up(site, site);
    }
    old.expect_only_tenant_volumes(&BTreeSet::new());
    let (live, bystander) = (old.volume_of("acme", "files").1, old.volume_of("bolt", "files").1);
    let (volumes, bases) = (old.stored("volumes"), old.stored("snapshots"));
    let contents = old.admin.get("volumesnapshotcontents")["items"].take();
    let mut contents = contents.as_array().into_iter().flatten();
    let base = contents.find(|it| it["spec"]["source"]["volumeHandle"] == live).expect("a base");
    let [content, kept] = [&base["metadata"]["name"], &base["status"]["snapshotHandle"]]
        .map(|it| it.as_str().expect("a name"));
    let keep = format!("annotate volumesnapshotcontent {content} reprieve.dev/keep-disk");
    old.admin.kubectl(&format!("{keep}=audit")).expect_ok();
    old.housekeeper().await.run_after_days(0).await;

    step("the cluster is lost while a mover reads a clone");
    old.start_backup("acme", "last");
    old.admin
        .wait_until("secrets -n reprieve-data", "the mover's", |it| it["items"][0].is_object());
    drop(old);

    step("nothing is deleted before the tenant is restored");
    let new = Stage::start(Some(storage.path()), &values).await.expect("a second node");
    let left = (new.stored("volumes"), new.stored("snapshots"));
    assert!(left.0.len() > volumes.len() && left.1.len() > bases.len(), "{left:?}");
    let later = new.housekeeper().await;
    later.run_after_days(8).await;
    assert_eq!((new.stored("volumes"), new.stored("snapshots")), left);

    step("after a restore from the copy, the clone goes and the bin has its disks again");
    new.restorer.expect_line("restore site site-acme --from=store --yes", 0, &[]);
    assert_eq!(in_files(&new, "acme", "cat /files/text"), "acme");
    let mut expected = volumes.clone();
    expected.insert(new.volume_of("acme", "files").1);
    eventually("the deletion of the clone", || new.stored("volumes") == expected);
    for (name, _) in [&binned, &pinned] {
        new.wait_until_binned(name);
    }
    new.restorer.expect_line("bin ls", 0, &[&binned.0, &pinned.0]);

    step("the bin expires, and spares what is pinned and the disk that was in use");
    expected.remove(&binned.1);
    for days in [7, 9] {
        later.run_after_days(days).await;
    }
    eventually("the end of the bin", || new.stored("volumes") == expected);
    assert_eq!(new.read(&live, "text").as_deref(), Some("acme\n"));
    assert!(new.stored("snapshots").contains(kept));
    new.admin.kubectl(&format!("{keep}-")).expect_ok();

    step("an erasure leaves only the bystander's disk and its base");
    new.admin.kubectl(&format!("annotate pv {} reprieve.dev/keep-disk-", pinned.0)).expect_ok();
    new.purge("leaving", &["acme"]);
    let record = new.erase("acme", &later).await;
    assert_eq!(new.stored("volumes"), [bystander].into());
    let snapshots = new.stored("snapshots");
    assert!(snapshots.len() == 1 && snapshots.is_subset(&bases), "{snapshots:?}");
    assert!(json!(record.not_erased).to_string().contains(&live), "{record:?}");
}
