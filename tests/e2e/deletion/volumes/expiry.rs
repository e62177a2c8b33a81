//! Tests that a retained volume gets its original reclaim policy back after the last Backup that
//! needs it expires. Covers the volumes of purged Sites and of a PVC that was deleted during a
//! hold.

use super::{claim, items, volume};
use crate::support::cluster::TestCluster;
use crate::support::expiry::Housekeeper;
use crate::support::user::expect;
use chrono::{TimeDelta, Utc};
use reprieve::kinds::{BackupPurpose, Time, names};
use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use reprieve::store::CatalogueEntry;
use serde_json::{Value, json};

/// Volumes of purged Sites, originally Delete, Retain and Delete. The last one is annotated to stay
/// retained.
const PURGED_VOLUMES: [&str; 3] = ["disk-fleet-1", "disk-fleet-2", "disk-fleet-3"];
/// A volume of an existing Site, originally Delete.
const EXTRA: &str = "disk-extra";
/// Restored volumes that are in use, originally Retain and Delete.
const IN_USE: [&str; 2] = ["disk-fleet-4", "disk-fleet-5"];
/// How far the clocks are advanced for the last expiry run.
pub const AHEAD: TimeDelta = TimeDelta::days(48);

fn record(disk: &Value) -> Value {
    let text = disk["metadata"]["annotations"][names::ANNOTATION_FORMER].as_str();
    serde_json::from_str(text.unwrap_or("null")).expect("JSON")
}

/// Returns the name and the announced release time of every retained volume.
fn retained_volumes(stage: &TestCluster) -> Vec<(String, Value)> {
    let all = stage.admin.get(&format!("pv -l {}", names::LABEL_KEPT));
    let entry = |v: &Value| {
        expect("kept", "Retain", &v["spec"]["persistentVolumeReclaimPolicy"], v);
        let name = v["metadata"]["name"].as_str().expect("a name");
        (name.to_owned(), record(v)["releaseTime"].clone())
    };
    items(&all).iter().map(entry).collect()
}

fn names_of(kept: &[(String, Value)]) -> Vec<&str> {
    kept.iter().map(|(name, _)| name.as_str()).collect()
}

pub async fn release_is_announced_then_applied(stage: &TestCluster) {
    lose_a_claim_while_held(stage);
    for n in 1..=3 {
        stage.request_deletion(&format!("again-{n}"), "Site", &[&format!("site-{n}")], 10);
    }
    for n in 1..=3 {
        stage.approve(&format!("again-{n}"));
    }
    stage.wait_long("dreq", "every request to end", |all| {
        let ended = ["Completed", "Refused", "Cancelled"].map(Value::from);
        items(all).iter().all(|r| ended.contains(&r["status"]["state"]))
    });
    let later = Housekeeper::new(&stage.sandbox).await;
    let all =
        [EXTRA, PURGED_VOLUMES[0], PURGED_VOLUMES[1], PURGED_VOLUMES[2], IN_USE[0], IN_USE[1]];
    for days in [0, 20] {
        later.run_after_days(days).await;
        let kept = retained_volumes(stage);
        assert_eq!(names_of(&kept), all, "after {days} days");
        assert!(
            kept.iter().all(|(_, time)| time.is_null()),
            "the backups have not expired: {kept:?}"
        );
    }
    // Each run lists the requests once for the store and once for the volumes, regardless of the
    // number of Sites.
    let full_lists = |kind: &str| {
        let lists = later.proxy.log().into_iter().filter(|call| call.verb == Verb::List);
        lists.filter(|call| call.resource == kind && !call.uri.contains("Selector")).count()
    };
    assert_eq!(
        (full_lists("deletionrequests"), full_lists("backups")),
        (2 * 2, 0),
        "list calls in two runs"
    );

    // Inject conflicts, as if a user had just extended each Backup's keepUntilTime.
    let archives = async || later.store.site_archives("sites/site-1").await.expect("the store");
    // A slow run also has a backup on change, which may expire without a Backup object.
    let of_purge = |entry: &CatalogueEntry| entry.purpose == BackupPurpose::BeforeDeletion;
    let mut before = archives().await.listing.entries;
    before.retain(of_purge);
    later.proxy.add(Rule::new(Fault::Answer(409)).verb(Verb::Delete).resource("backups"));
    later.run_after_days(40).await;
    later.proxy.clear();
    assert!(later.ctx.metrics.expiry_failures.get() > 0);
    let mut after = archives().await;
    after.listing.entries.retain(of_purge);
    assert_eq!((after.listing.entries, after.expired), (before, vec![]));

    // The Backups expire 31 days after the purge: 30 days and a margin of one day.
    later.run_after_days(40).await;
    let listed = later.store.backups_of("site-1").await.expect("the catalogue");
    assert!(listed.is_empty(), "{listed:?}");
    let announced = retained_volumes(stage);
    assert_eq!(names_of(&announced), all);
    let due = Time::from(Utc::now() + TimeDelta::days(47));
    for (name, time) in &announced {
        let time: Time = serde_json::from_value(time.clone()).expect("a time");
        assert!((0..120).contains(&due.seconds_since(time)), "{name}: {time}, expected {due}");
        stage.admin.wait_until("events.events.k8s.io -A", "the announcement", |all| {
            items(all).iter().any(|e| {
                let note = e["note"].as_str().unwrap_or_default();
                e["reason"] == "DiskReleaseAnnounced"
                    && e["type"] == "Warning"
                    && e["regarding"]["name"] == name.as_str()
                    && note.contains(&format!("{}=", names::ANNOTATION_KEEP_DISK))
            })
        });
    }
    let metrics = later.ctx.metrics.encode();
    assert!(metrics.contains(r#"reprieve_kept_disks{state="announced"} 6"#), "{metrics}");
    // A user cannot bring the release forward.
    let edit_record =
        format!("annotate --overwrite pv {} {}={{}}", PURGED_VOLUMES[0], names::ANNOTATION_FORMER);
    stage
        .admin
        .kubectl(&edit_record)
        .expect_denied(&["reprieve-kept-volumes", "reprieve.dev/former"]);
    let keep = format!("annotate pv {} {}=audit", PURGED_VOLUMES[2], names::ANNOTATION_KEEP_DISK);
    stage.admin.kubectl(&keep).expect_ok();
    later.run_after_days(46).await;
    let waiting = retained_volumes(stage);
    assert_eq!(names_of(&waiting), all, "nothing is released before the week has passed");
    let withdrawn = waiting.iter().filter(|(_, time)| time.is_null());
    assert_eq!(withdrawn.map(|(name, _)| name.as_str()).collect::<Vec<_>>(), [PURGED_VOLUMES[2]]);
    later.run_after_days(AHEAD.num_days()).await;
    assert_eq!(names_of(&retained_volumes(stage)), [PURGED_VOLUMES[2]]);
    expect_released(stage);
}

/// Deletes a PVC during a hold. The Site is then released and runs without it.
fn lose_a_claim_while_held(stage: &TestCluster) {
    stage.create_objects(&[
        volume(EXTRA, ("fleet-4", "extra"), "manual", "Delete"),
        claim("fleet-4", "extra", "manual"),
    ]);
    stage.admin.wait_for_claim("fleet-4", "extra");
    stage.hold("mistaken", "Site", &["site-4"], 600);
    stage.admin.collect_garbage("pvc extra -n fleet-4");
    stage.cancel("mistaken");
    stage.admin.kubectl("wait --for=condition=Ready site fleet-4").expect_ok();
    let disk = stage.admin.get(&format!("pv {EXTRA}"));
    expect("phase", "Released", &disk["status"]["phase"], &disk);
    expect("label", "fleet-4", &disk["metadata"]["labels"][names::LABEL_KEPT], &disk);
    // The latest backup of an existing Site never expires, so create one that does not contain the
    // PVC.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": "without"},
        "spec": {"siteRef": {"name": "fleet-4"}},
    });
    stage.admin.create(&backup).expect_ok();
    stage.admin.kubectl("wait --for=condition=Verified bkp/without").expect_ok();
    // The backup that contains the PVC is held, and would retain the volume until it is released.
    let held = |site: &Value| site["status"]["heldBackups"][0].clone();
    let site =
        stage.admin.wait_until("site fleet-4", "a held backup", |site| !held(site).is_null());
    expect("reason", "VolumeLost", &held(&site)["reason"], &site);
    let name = held(&site)["name"].as_str().expect("a name").to_owned();
    let release = format!("annotate bkp without {}={name}", names::ANNOTATION_RELEASE);
    stage.admin.kubectl(&release).expect_ok();
    stage.admin.wait_until("site fleet-4", "the release", |site| held(site).is_null());
}

fn expect_released(stage: &TestCluster) {
    // The volume controller now deletes the volume. It fails if it cannot, as with these hostPath
    // volumes.
    for name in [PURGED_VOLUMES[0], EXTRA] {
        stage.admin.wait_until("pv", "a released volume", |all| {
            let volume = items(all).iter().find(|v| v["metadata"]["name"] == name);
            volume.is_none_or(|v| {
                v["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
                    && v["metadata"]["labels"][names::LABEL_KEPT].is_null()
                    && (v["status"]["phase"] == "Failed"
                        || !v["metadata"]["deletionTimestamp"].is_null())
            })
        });
    }
    for (name, policy) in [(IN_USE[0], "Retain"), (IN_USE[1], "Delete")] {
        let volume = stage.admin.get(&format!("pv {name}"));
        expect(name, policy, &volume["spec"]["persistentVolumeReclaimPolicy"], &volume);
        expect(name, "Bound", &volume["status"]["phase"], &volume);
        assert!(record(&volume).is_null(), "{volume}");
    }
    let retained = stage.admin.get(&format!("pv {}", PURGED_VOLUMES[1]));
    expect("policy", "Retain", &retained["spec"]["persistentVolumeReclaimPolicy"], &retained);
    assert!(record(&retained).is_null(), "{retained}");
}
