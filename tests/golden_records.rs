//! Checks that the journal, the ledger and the breaker's state of release 0.4.0 stay readable. Never regenerate these files.
//!
//! A running operator wrote them with the test keys. Site bolt was purged and erased, and cork has a scheduled request.
//! Site acme released a namespace, lost a Secret that tripped a freeze and was undone, and had two legal holds omitted.

use std::fs;
use std::path::{Path, PathBuf};

use reprieve::cluster::objects::breaker::BreakerState;
use reprieve::cluster::objects::gaps::Coverage;
use reprieve::store::{Documents, Expected, Identity, Options, Store};
use serde::Serialize;
use serde_json::{Value, json};

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn read(name: &str) -> Value {
    serde_json::from_slice(&fs::read(golden("release-0.4.0").join(name)).unwrap()).unwrap()
}

async fn store() -> Store {
    let mut options = Options::new(&format!("file://{}", golden("release-0.4.0/store").display()));
    options.keys.trust(&golden("keys/test-signing-public.pem")).unwrap();
    options.encryption.load_identities(&golden("keys/test-age-identity.txt")).unwrap();
    Store::open_read_only(options).await.unwrap()
}

/// Returns one field of each document, sorted.
#[track_caller]
fn field(documents: Documents<impl Serialize>, pointer: &str) -> Value {
    assert!(documents.refused.is_empty(), "{:?}", documents.refused);
    let mut all: Vec<_> =
        documents.good.iter().map(|it| json!(json!(it).pointer(pointer))).collect();
    all.sort_by_key(Value::to_string);
    all.into()
}

#[tokio::test]
async fn the_journal_and_an_undo_archive_have_the_deleted_secret() {
    let store = store().await;
    let files = store.bin_files("sites/site-acme").await.unwrap();
    let kept: Vec<_> =
        files.iter().map(|it| (it.content.as_str(), it.expiry.seconds_since(it.time))).collect();
    assert_eq!(kept, [("journal", 604_800), ("undo", 3600)]);

    for file in files {
        let site = Identity { name: "acme".into(), uid: file.site_uid, id: "site-acme".into() };
        let mut reader = store.read(&file.location, Expected { site, digest: None }).await.unwrap();
        let mut secrets = vec![];
        while let Some(entry) = reader.next().await.unwrap() {
            secrets.extend(entry.object.get("data").cloned());
        }
        assert_eq!(secrets, [json!({"password": "Z29sZGVu"})]);
        assert!(reader.into_manifest().unwrap().signature.is_some());
    }
}

#[tokio::test]
async fn the_records_of_the_ledger_keep_their_meaning() {
    let store = store().await;
    assert_eq!(field(store.purges().await.unwrap(), "/ticket"), json!(["OPS-7"]));
    assert_eq!(field(store.erase_orders().await.unwrap(), "/id"), json!(["site-bolt"]));
    assert_eq!(field(store.erasures().await.unwrap(), "/erasedEarlyBy"), json!(["erase"]));
    assert_eq!(
        field(store.request_records().await.unwrap(), "/action"),
        json!(["Delete", "Erase", "Release"])
    );
    assert_eq!(field(store.restore_records().await.unwrap(), "/ids"), json!([["site-acme"]]));
    assert_eq!(
        field(store.scheduled_records().await.unwrap(), "/sites"),
        json!([{"site-cork": "cork"}])
    );
    assert!(!store.released("site-acme").await.unwrap().is_empty());

    let holds = store.legal_holds().await.unwrap().good;
    assert_eq!(holds[1].reason.as_deref(), Some("first; also: second"));
    let omitted = &holds[2];
    let preserves = |days: i64| omitted.preserves(omitted.time.plus_seconds(days * 86_400));
    assert!(omitted.reason.is_none() && preserves(6) && !preserves(8));
}

/// The operator replaces either state with an empty one if it cannot read it, which would lift a freeze.
/// A reader that ignores a removed field must not find an order to write in what is left.
#[test]
fn a_restore_with_removed_fields_stays_a_dry_run() {
    let time = "2027-01-01T00:00:00Z";
    let down = serde_json::json!([{"site": "acme", "message": "no Pod is ready"}]);
    let stored = serde_json::json!({
        "metadata": {"name": "listing"},
        "spec": {"dryRun": true, "source": {"recycleBin": {"sinceTime": time, "listBursts": true}}},
        "status": {"undo": {
            "sites": 0, "omitted": 0, "bursts": [{"startTime": time}], "changeBursts": [],
            "timeline": {"entries": [], "omitted": 0, "downCount": 1, "down": down, "gaps": [], "backups": []},
        }},
    });

    let restore: reprieve::api::Restore = serde_json::from_value(stored).unwrap();
    assert!(restore.spec.dry_run);
    assert_eq!(restore.status.unwrap().undo.unwrap().timeline.unwrap().down_count, 1);
}

#[test]
fn the_state_in_the_cluster_is_read_whole() {
    let breaker: BreakerState = serde_json::from_value(read("breaker.json")).unwrap();
    assert!(breaker.is_frozen());
    assert_eq!(json!(breaker), read("breaker.json"));

    let coverage: Coverage = serde_json::from_value(read("coverage.json")).unwrap();
    assert_eq!(coverage.policies["default"].seconds, 604_800);
    assert_eq!(json!(coverage), read("coverage.json"));
}

#[test]
fn an_entry_of_the_disk_ledger_keeps_every_field() {
    let snapshot = json!({"claim": "acme/data", "content": "c", "driver": "d", "handle": "s"});
    let stored = json!({
        "format": "reprieve.dev/disks/v1", "cluster": "a", "store": "sha256:0",
        "time": "2027-01-09T00:00:00Z", "isTakenOver": true,
        "disks": [
            {"requested": {"volumeHandle": "v"}},
            {"snapshot": snapshot},
            {"copy": {"kind": "PersistentVolume"}},
            {"volume": {"manifest": {"kind": "PersistentVolume"}, "isShared": true}},
        ],
    });

    let entry: reprieve::store::disks::DiskEntry = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(json!(entry), stored);
}
