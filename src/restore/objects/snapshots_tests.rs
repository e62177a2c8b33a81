//! What a claim and a VolumeSnapshot come back from.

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

/// What a claim is made with whose disk is gone, and what is told; or why it is not made.
async fn from(
    contents: Option<Vec<Content>>,
    snapshots: &[&str],
) -> Result<(Value, String), (Reason, String)> {
    let client = Server::default().client();
    let kinds = discover(&client).await.unwrap();
    let mut writer = ObjectWriter::new(&client, &kinds, "r", "s-1", "");
    writer.contents = Contents::known(contents);
    let key: ObjectKey = "PersistentVolumeClaim/a/data".parse().unwrap();
    let mut body = json!({"spec": {"dataSourceRef": {"kind": "Database", "name": "x"}}});
    let snapshots: Vec<Snapshot> = snapshots
        .iter()
        .map(|name| Snapshot { name: (*name).to_owned(), uid: None, comes: true })
        .collect();
    match writer.use_snapshot(&key, "its disk pv-1 is gone", &snapshots, &mut body).await {
        Ok(Ok(notice) | Err(notice)) => Ok((body["spec"].take(), notice)),
        Err(WriteError::Failed(reason, why)) => Err((reason, why)),
        Err(other) => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn what_a_claim_comes_back_from_whose_disk_is_gone() {
    let as_it_was = json!({"dataSourceRef": {"kind": "Database", "name": "x"}});
    let source =
        |name: &str| json!({"dataSource": {"apiGroup": GROUP, "kind": SNAPSHOT, "name": name}});
    let mut waits = content("c", "volumeHandle", 5);
    waits.ready = false;
    let ready = content("c", "volumeHandle", 1_763_632_800_000_000_000);
    let newer = of_snapshot("t", "n", "volumeHandle", 1_763_632_900_000_000_000);
    let others = of_snapshot("x", "n", "volumeHandle", i64::MAX);
    let empty = "none of its snapshots (s)";
    let rows = [
        ("none was taken", vec![], vec![], as_it_was.clone(), "has no snapshot"),
        ("its content is gone", vec![], vec!["s"], as_it_was.clone(), empty),
        ("it was never ready", vec![waits.clone()], vec!["s"], as_it_was.clone(), empty),
        ("it is another claim's", vec![others.clone()], vec!["s"], as_it_was, empty),
        (
            "ready",
            vec![waits, ready.clone()],
            vec!["s"],
            source("s"),
            "made from the snapshot s of 2025-11-20T10:00:00Z",
        ),
        (
            "the newest",
            vec![newer, ready, others],
            vec!["s", "t"],
            source("t"),
            "made from the snapshot t of",
        ),
    ];
    for (what, contents, snapshots, expected, words) in rows {
        let (spec, notice) = from(Some(contents), &snapshots).await.unwrap();
        assert_eq!(spec, expected, "{what}");
        assert!(notice.contains("its disk pv-1 is gone"), "{what}: {notice}");
        assert!(notice.contains(words), "{what}: {notice}");
    }
    let (reason, why) = from(None, &["s", "t"]).await.unwrap_err();
    assert_eq!(reason, Reason::KindMissing);
    assert!(
        why.contains("does not serve snapshot.storage.k8s.io/v1") && why.contains("(s, t)"),
        "{why}"
    );
    assert!(from(None, &[]).await.is_ok(), "one without snapshots needs no API of them");
}

#[test]
fn what_a_lost_disk_was_once_made_from_is_not_taken_for_it() {
    let of = |kind: &str| json!({"kind": kind, "name": "seed"});
    let mut claim = json!({"spec": {"dataSource": of(SNAPSHOT), "dataSourceRef": of(SNAPSHOT)}});
    assert!(without_source(&mut claim).contains("empty"));
    assert_eq!(claim["spec"], json!({}));
    let mut filled = json!({"spec": {"dataSourceRef": of("Database")}});
    assert!(without_source(&mut filled).contains("from Database seed"));
    assert_eq!(filled["spec"]["dataSourceRef"]["name"], "seed");
}

#[test]
fn the_content_that_a_snapshot_is_bound_to_again() {
    let key: ObjectKey = "VolumeSnapshot.snapshot.storage.k8s.io/a/s".parse().unwrap();
    let other: ObjectKey = "VolumeSnapshot.snapshot.storage.k8s.io/b/s".parse().unwrap();
    let old = content("old", "volumeHandle", 1);
    let new = content("new", "volumeHandle", 3);
    let fixed = content("fixed", "snapshotHandle", 3);
    let older = content("older", "snapshotHandle", 2);
    let mut unknown = content("unknown", "volumeHandle", 9);
    unknown.site_id = None;
    let mut by_hand = unknown.clone();
    by_hand.snapshot_uid = None;
    let mut waits = content("waits", "snapshotHandle", 9);
    waits.ready = false;
    let all = [old, new, fixed, waits, older, unknown];
    let chosen = |all: &[Content], key: &ObjectKey, named: Option<&str>| {
        content_for(all, "s-1", Some("another"), key, named).map(|c| c.exact.name.clone())
    };
    assert_eq!(chosen(&all, &key, None).as_deref(), Some("fixed"));
    assert_eq!(chosen(&all[..2], &key, None).as_deref(), Some("new"));
    assert_eq!(chosen(&all, &key, Some("old")).as_deref(), Some("old"));
    assert_eq!(chosen(&all, &key, Some("waits")).as_deref(), Some("fixed"));
    assert_eq!(chosen(&all[3..4], &key, Some("waits")), None);
    assert_eq!(chosen(&all[4..], &key, None).as_deref(), Some("older"));
    assert_eq!(chosen(&all[5..], &key, None), None, "nobody knows whose it was");
    assert!(
        content_for(&all[5..], "s-1", Some("old"), &key, None).is_some(),
        "the archive proves it"
    );
    assert_eq!(chosen(&[by_hand], &key, None).as_deref(), Some("unknown"), "made for this");
    assert_eq!(chosen(&all, &other, None), None);
}

#[test]
fn what_was_kept_for_another_site_of_the_same_name_is_not_taken() {
    let mut content = content("c", "volumeHandle", 1);
    assert!(may_have("s-1", &content));
    assert!(!may_have("s-2", &content));
    content.site_id = None;
    assert!(may_have("s-2", &content), "the content of one that lives, or made by hand");
}

#[test]
fn a_second_content_names_the_snapshot_itself_and_the_place_and_no_uid() {
    let made = second(&content("c", "volumeHandle", 1));
    assert_eq!(made["spec"]["source"], json!({"snapshotHandle": "h"}));
    assert_eq!(made["spec"]["deletionPolicy"], "Retain");
    assert_eq!(made["spec"]["volumeSnapshotClassName"], "fast");
    assert_eq!(made["spec"]["sourceVolumeMode"], Value::Null);
    let reference = &made["spec"]["volumeSnapshotRef"];
    assert_eq!((&reference["namespace"], &reference["name"]), (&json!("a"), &json!("s")));
    assert_eq!(reference["uid"], Value::Null);
    // The same after a crash, another one for another snapshot.
    assert_eq!(made, second(&content("c", "volumeHandle", 9)));
    let mut other = content("c", "volumeHandle", 1);
    other.handle = Some("h2".to_owned());
    assert_ne!(made["metadata"]["name"], second(&other)["metadata"]["name"]);
}
