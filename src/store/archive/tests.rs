//! Tests that archives round-trip and that each kind of damage is detected.

use serde_json::{Value, json};

use super::*;
use crate::cluster::objects::digest::object_digest;
use crate::store::fixtures::*;
use crate::store::{CatalogueEntry, Entry, Identity, layout};

#[tokio::test]
async fn archive_round_trips() {
    let store = memory();
    let written = written(&store, 3000).await;
    assert_eq!(written.size, raw(&store).await.len() as u64);
    let digest = Some(written.manifest.root_digest.clone());
    let archive = store.load(LOCATION, Expected { site: site(), digest }).await.unwrap();
    assert_eq!(archive.header, header());
    assert_eq!(archive.manifest, written.manifest);
    assert_eq!(archive.entries, (0..3000).map(entry).collect::<Vec<_>>());
}

#[tokio::test]
async fn never_overwrites_an_archive_or_catalogue_entry() {
    let store = memory();
    let first = written(&store, 20).await;
    let whole = raw(&store).await;
    store.add_to_catalogue(&listed(&first)).await.unwrap();
    // Cover both a single request and a multipart upload.
    for objects in [1, 12] {
        let mut late = store.write(LOCATION, &header()).unwrap();
        for i in 0..objects {
            late.add(&large(i)).await.unwrap();
        }
        let error = late.finish().await.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("exists"), "{error}");
        assert_eq!(raw(&store).await, whole);
    }
    store.add_to_catalogue(&listed(&first)).await.expect("writing the same entry is idempotent");
    let other = CatalogueEntry { objects: 99, ..listed(&first) };
    let error = store.add_to_catalogue(&other).await.unwrap_err();
    assert!(matches!(error, StoreError::Unwritable { .. }), "{error}");
    assert!(error.to_string().contains(&layout::catalogue_entry(LOCATION)), "{error}");
    assert_eq!(store.all_backups().await.unwrap(), [listed(&first)]);
}

/// Returns an entry of 700 kB that compresses to no less than half its size.
fn large(i: u64) -> Entry {
    let mut random = fastrand::Rng::with_seed(i);
    let mut text = String::new();
    while text.len() < 700_000 {
        let bits = random.u64(..);
        text.push_str(&format!("{bits:016x}{}", char::from(33 + (bits % 60) as u8)));
    }
    let name = format!("large{i}");
    entry_of(
        &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "acme"}, "data": {"text": text}}),
    )
}

#[tokio::test]
async fn field_owners_round_trip_and_are_covered_by_the_content_digest() {
    let store = memory();
    let mut owned = entry(1);
    owned.owners = Some(vec![json!({"manager": "flux", "operation": "Apply"})]);
    let mut writer = store.write(LOCATION, &header()).unwrap();
    writer.add(&owned).await.unwrap();
    let with = writer.finish().await.unwrap().manifest;
    let archive = store.load(LOCATION, expected()).await.unwrap();
    assert_eq!(archive.entries, [owned]);
    let forge = |i, line: &mut _| i != 1 || change(line, "/object/owners/0/manager", "evil");
    rewritten(&store, forge).await;
    assert_eq!(damage(&store, expected()).await, Damage::Digest("bytes"));
    // Field ownership does not affect the root digest.
    let mut writer = store.rewrite(LOCATION, &header()).unwrap();
    writer.add(&entry(1)).await.unwrap();
    let without = writer.finish().await.unwrap().manifest;
    assert_eq!(with.root_digest, without.root_digest);
    assert_ne!(with.content_digest, without.content_digest);
}

#[tokio::test]
async fn detects_truncation_at_every_byte() {
    let store = memory();
    written(&store, 20).await;
    let whole = raw(&store).await;
    for length in 0..whole.len() {
        put(&store, whole[..length].to_vec()).await;
        assert!(store.verify(LOCATION, expected()).await.is_err(), "{length}");
    }
    put(&store, whole[..whole.len() / 2].to_vec()).await;
    assert_eq!(damage(&store, expected()).await, Damage::Truncated);
}

#[tokio::test]
async fn flipped_bit_is_detected_or_harmless() {
    let store = memory();
    let written = written(&store, 20).await;
    let whole = raw(&store).await;
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        put(&store, bytes).await;
        if let Ok(manifest) = store.verify(LOCATION, expected()).await {
            assert_eq!(manifest, written.manifest, "byte {at}");
        }
    }
}

#[tokio::test]
async fn detects_trailing_data() {
    let store = memory();
    written(&store, 2).await;
    let mut bytes = raw(&store).await;
    bytes.extend(bytes.clone());
    put(&store, bytes).await;
    assert_eq!(damage(&store, expected()).await, Damage::Trailing);
}

#[tokio::test]
async fn detects_tampered_lines() {
    type Change = fn(usize, &mut Value) -> bool;
    let rows: [(Change, Damage); 6] = [
        (
            |i, line| i != 1 || change(line, "/object/object/data/n", "forged"),
            Damage::Digest("objects"),
        ),
        (|i, line| i != 1 || add_wrong_v1_digest(line), Damage::Object("ConfigMap/acme/c0".into())),
        (
            |i, line| i != 1 || change(line, "/object/key", "ConfigMap/other/c0"),
            Damage::Object("ConfigMap/other/c0".into()),
        ),
        (|i, _| i != 2, Damage::Count { expected: 3, found: 2 }),
        (|i, line| i != 1 || change(line, "/object/state", "Finished"), Damage::Digest("bytes")),
        (
            |i, line| i != 0 || change(line, "/header/format", "reprieve.dev/archive/v9"),
            Damage::Format("reprieve.dev/archive/v9".into()),
        ),
    ];
    for (forge, expected_damage) in rows {
        let store = memory();
        written(&store, 3).await;
        rewritten(&store, forge).await;
        assert_eq!(damage(&store, expected()).await, expected_damage);
    }
}

/// Changes one value in an archive line. Returns true to keep the line.
fn change(line: &mut Value, pointer: &str, value: &str) -> bool {
    *line.pointer_mut(pointer).unwrap() = json!(value);
    true
}

/// Adds a wrong version 1 digest to an object.
fn add_wrong_v1_digest(line: &mut Value) -> bool {
    line["object"]["digest"] = json!(object_digest(&json!("another")));
    true
}

#[tokio::test]
async fn detects_a_wrong_or_missing_archive() {
    let store = unmounted();
    let unavailable = store.verify("sites/none.jsonl.zst", expected()).await.unwrap_err();
    assert!(unavailable.is_transient(), "an empty store may be an unmounted volume: {unavailable}");
    let unavailable = store.purges_of("site-1").await.unwrap_err();
    assert!(
        unavailable.is_transient(),
        "the ledger of an unmounted store is unknown: {unavailable}"
    );
    store.probe().await.unwrap();
    assert_eq!(store.purges_of("site-1").await.unwrap().good, []);
    written(&store, 3).await;
    for change in [|s: &mut Identity| s.uid = "u2".into(), |s: &mut Identity| s.id = "x".into()] {
        let mut site = site();
        change(&mut site);
        let found = damage(&store, Expected { site, digest: None }).await;
        assert!(matches!(found, Damage::ForeignSite { .. }), "{found}");
    }
    let digest = Some("sha256:00".to_owned());
    let found = damage(&store, Expected { site: site(), digest }).await;
    assert!(matches!(found, Damage::DigestMismatch { .. }), "{found}");
    let error = store.verify("sites/none.jsonl.zst", expected()).await.unwrap_err();
    assert!(matches!(error, StoreError::Archive { damage: Damage::Missing, .. }), "{error}");
    assert!(error.to_string().contains("sites/none.jsonl.zst"), "{error}");
    assert!(!error.is_transient());
}

#[tokio::test]
async fn a_write_that_lands_below_the_mount_point_fails() {
    let directory = tempfile::tempdir().unwrap();
    let [mount, volume, hidden] = ["mount", "volume", "hidden"].map(|it| directory.path().join(it));
    std::fs::create_dir(&mount).unwrap();
    let store = Store::open(&format!("file://{}", mount.display())).await.unwrap();
    let writer = store.write(LOCATION, &header()).unwrap();

    std::fs::rename(&mount, &volume).unwrap();
    let error = writer.finish().await.unwrap_err();
    assert!(mount.join(LOCATION).exists(), "the file system has accepted the write");
    assert!(error.is_transient() && error.to_string().contains("unmounted"), "{error}");

    std::fs::rename(&mount, &hidden).unwrap();
    std::fs::rename(&volume, &mount).unwrap();
    let error = store.confirm_write(&LOCATION.into()).await.unwrap_err();
    assert!(error.is_transient(), "the volume is back, and hides the file: {error}");

    let written = store.write(LOCATION, &header()).unwrap().finish().await.unwrap();
    assert_eq!(mount.join(LOCATION).metadata().unwrap().len(), written.size);
}

#[tokio::test]
async fn unusable_store_gives_a_one_line_error() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let rows = [
        ("nonsense".to_owned(), "file:///PATH"),
        ("ftp://bucket".to_owned(), "scheme"),
        ("memory:///".to_owned(), "scheme"),
        ("https://example.invalid/x".to_owned(), "scheme"),
        ("s3:///x".to_owned(), "scheme"),
        ("file:///does/not/exist".to_owned(), "directory"),
        (format!("file://{}", file.display()), "directory"),
        // Not even root can create a file in this directory.
        ("file:///proc/1".to_owned(), "write"),
    ];
    for (url, keyword) in rows {
        let error = Store::open(&url).await.unwrap_err().to_string();
        assert!(error.contains(keyword) && !error.contains('\n'), "{url}: {error}");
    }
    Store::open(&format!("file://{}", directory.path().display())).await.unwrap();
    for url in ["s3://key:s3cret@bucket/x", "az://container/x?sig=s3cret", "file:///x?s3cret"] {
        let error = Store::open(url).await.unwrap_err().to_string();
        assert!(error.contains("password"), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[tokio::test]
async fn lists_backups_from_the_store_alone() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}", directory.path().display())).await.unwrap();
    let enter = |id: &str, backup: &str| {
        let site = Identity { id: id.into(), ..site() };
        catalogued(site, backup, header().time, &layout::archive(id, backup, "u", "1"))
    };
    for (id, backup) in [("a/../b", "one"), ("a/../b", "two"), ("b", "one")] {
        store.add_to_catalogue(&enter(id, backup)).await.unwrap();
    }
    assert_eq!(
        store.backups_of("a/../b").await.unwrap(),
        [enter("a/../b", "one"), enter("a/../b", "two")]
    );
    assert_eq!(store.backups_of("none").await.unwrap(), []);
    assert_eq!(store.all_backups().await.unwrap().len(), 3);
}
