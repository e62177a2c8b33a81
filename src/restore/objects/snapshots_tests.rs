//! Tests how the source of a restored PVC or VolumeSnapshot is chosen.

use super::*;
use crate::cluster::objects::discovery::discover;
use crate::restore::fixtures::Server;
use crate::restore::objects::snapshot_contents::Contents;

fn content(name: &str, source: &str, time: i64) -> Content {
    of_snapshot("s", name, source, time)
}

fn of_snapshot(snapshot: &str, name: &str, source: &str, time: i64) -> Content {
    Content::of(&json!({
        "metadata": {"name": name, "uid": "u", "resourceVersion": "1", "annotations": {
            "reprieve.dev/former": r#"{"uid":"u","requests":["r"],"siteId":"s-1"}"#,
        }},
        "spec": {
            "driver": "d", "deletionPolicy": "Retain", "source": {source: "h"},
            "volumeSnapshotRef": {"namespace": "a", "name": snapshot, "uid": "old"},
            "volumeSnapshotClassName": "fast",
        },
        "status": {"readyToUse": true, "snapshotHandle": "h", "creationTime": time},
    }))
}

async fn find(
    contents: Option<Vec<Content>>,
    snapshots: &[&str],
) -> Option<Result<(String, Option<Time>), Unusable>> {
    let client = Server::default().client();
    let kinds = discover(&client).await.unwrap();
    let mut writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
    writer.contents = Contents::known(contents);
    let key: ObjectKey = "PersistentVolumeClaim/a/data".parse().unwrap();
    let snapshots: Vec<Snapshot> = snapshots
        .iter()
        .map(|name| Snapshot { name: (*name).to_owned(), uid: None, is_restored: true })
        .collect();
    writer.archived_snapshot(&key, &snapshots).await.unwrap()
}

#[tokio::test]
async fn restores_a_pvc_from_its_newest_usable_snapshot() {
    let mut not_ready = content("c", "volumeHandle", 5);
    not_ready.ready = false;
    let ready = content("c", "volumeHandle", 1_763_632_800_000_000_000);
    let newer = of_snapshot("t", "n", "volumeHandle", 1_763_632_900_000_000_000);
    let others = of_snapshot("x", "n", "volumeHandle", i64::MAX);
    let rows = [
        ("content is missing", vec![], vec!["s"], None),
        ("content was never ready", vec![not_ready.clone()], vec!["s"], None),
        ("content of another PVC", vec![others.clone()], vec!["s"], None),
        ("ready", vec![not_ready, ready.clone()], vec!["s"], Some("s 2025-11-20T10:00:00Z")),
        (
            "newest of two",
            vec![newer, ready, others],
            vec!["s", "t"],
            Some("t 2025-11-20T10:01:40Z"),
        ),
    ];
    for (what, contents, snapshots, expected) in rows {
        match find(Some(contents), &snapshots).await.unwrap() {
            Ok((name, time)) => {
                assert_eq!(Some(&*format!("{name} {}", time.unwrap())), expected, "{what}")
            }
            Err(Unusable::Absent(why)) => {
                assert!(expected.is_none() && why.contains("(s)"), "{what}: {why}")
            }
            Err(other) => panic!("{what}: {other:?}"),
        }
    }
    let Some(Err(Unusable::Blocked(reason, why))) = find(None, &["s", "t"]).await else {
        panic!("not blocked")
    };
    assert_eq!(reason, Reason::KindMissing);
    assert!(why.contains("snapshot.storage.k8s.io/v1") && why.contains("(s, t)"), "{why}");
    assert_eq!(find(None, &[]).await, None, "a PVC without snapshots needs no snapshot API");
}

#[test]
fn chooses_the_content_for_a_snapshot() {
    let key: ObjectKey = "VolumeSnapshot.snapshot.storage.k8s.io/a/s".parse().unwrap();
    let other: ObjectKey = "VolumeSnapshot.snapshot.storage.k8s.io/b/s".parse().unwrap();
    let old = content("old", "volumeHandle", 1);
    let new = content("new", "volumeHandle", 3);
    let fixed = content("fixed", "snapshotHandle", 3);
    let older = content("older", "snapshotHandle", 2);
    let mut unknown = content("unknown", "volumeHandle", 9);
    unknown.site_id = None;
    let mut manual = unknown.clone();
    manual.snapshot_uid = None;
    let mut not_ready = content("waits", "snapshotHandle", 9);
    not_ready.ready = false;
    let all = [old, new, fixed, not_ready, older, unknown];
    let chosen = |all: &[Content], key: &ObjectKey, named: Option<&str>| {
        content_for(all, "s-1", Some("another"), key, named).map(|c| c.precondition.name.clone())
    };
    assert_eq!(chosen(&all, &key, None).as_deref(), Some("fixed"));
    assert_eq!(chosen(&all[..2], &key, None).as_deref(), Some("new"));
    assert_eq!(chosen(&all, &key, Some("old")).as_deref(), Some("old"));
    assert_eq!(chosen(&all, &key, Some("waits")).as_deref(), Some("fixed"));
    assert_eq!(chosen(&all[3..4], &key, Some("waits")), None);
    assert_eq!(chosen(&all[4..], &key, None).as_deref(), Some("older"));
    assert_eq!(chosen(&all[5..], &key, None), None, "the owner is unknown");
    assert!(
        content_for(&all[5..], "s-1", Some("old"), &key, None).is_some(),
        "the archived UID proves ownership"
    );
    assert_eq!(
        chosen(&[manual], &key, None).as_deref(),
        Some("unknown"),
        "pre-provisioned without a UID"
    );
    assert_eq!(chosen(&all, &other, None), None);
}

#[test]
fn rejects_contents_retained_for_another_site() {
    let mut content = content("c", "volumeHandle", 1);
    assert!(may_use("s-1", &content));
    assert!(!may_use("s-2", &content));
    content.site_id = None;
    assert!(may_use("s-2", &content), "a content without a site ID is usable");
}

#[test]
fn a_second_content_has_a_snapshot_handle_and_no_uid() {
    let created = rebindable_content(&content("c", "volumeHandle", 1));
    assert_eq!(created["spec"]["source"], json!({"snapshotHandle": "h"}));
    assert_eq!(created["spec"]["deletionPolicy"], "Retain");
    assert_eq!(created["spec"]["volumeSnapshotClassName"], "fast");
    assert_eq!(created["spec"]["sourceVolumeMode"], Value::Null);
    let reference = &created["spec"]["volumeSnapshotRef"];
    assert_eq!((&reference["namespace"], &reference["name"]), (&json!("a"), &json!("s")));
    assert_eq!(reference["uid"], Value::Null);
    // The name is stable across retries, and differs between snapshots.
    assert_eq!(created, rebindable_content(&content("c", "volumeHandle", 9)));
    let mut other = content("c", "volumeHandle", 1);
    other.handle = Some("h2".to_owned());
    assert_ne!(created["metadata"]["name"], rebindable_content(&other)["metadata"]["name"]);
}
