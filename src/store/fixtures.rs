//! In-memory stores and sample archives for the store's unit tests.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutPayload};
use serde_json::{Value, json};

use super::archive::FORMAT;
use super::backend::PROBE;
use super::*;
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::kinds::{BackupPurpose, TargetKind, Time};

pub const LOCATION: &str = "sites/site-1/b.u.jsonl.zst";

pub fn site() -> Identity {
    Identity { name: "acme".into(), uid: "u1".into(), id: "site-1".into() }
}

pub fn expected() -> Expected {
    Expected { site: site(), digest: None }
}

pub fn header() -> Header {
    let time = serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap();
    Header { format: FORMAT.into(), backup: "b".into(), site: site(), time, resource_version: None }
}

pub fn entry(i: usize) -> Entry {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{i}"), "namespace": "acme"}, "data": {"n": i.to_string(), "text": "x".repeat(i % 7 * 100)}});
    entry_of(&object)
}

pub fn entry_of(object: &Value) -> Entry {
    Entry {
        key: ObjectKey::of(object).unwrap(),
        digest: object_digest(object),
        state: ObjectState::Ready,
        object: object.clone(),
        owners: None,
        live: None,
        derived: false,
        event: None,
    }
}

/// A store without its probe file, like an unmounted directory.
pub fn unmounted() -> Store {
    Store::over(Arc::new(InMemory::new()), "memory:///")
}

pub fn memory() -> Store {
    let objects = InMemory::new();
    let path = Path::from(PROBE);
    let probe = objects.put(&path, PutPayload::from_static(b"here"));
    futures::executor::block_on(probe).unwrap();
    Store::over(Arc::new(objects), "memory:///")
}

pub async fn written(store: &Store, n: usize) -> Written {
    let mut writer = store.rewrite(LOCATION, &header()).unwrap();
    for i in 0..n {
        writer.add(&entry(i)).await.unwrap();
    }
    writer.finish().await.unwrap()
}

pub async fn raw(store: &Store) -> Vec<u8> {
    let path = Path::from(LOCATION);
    store.objects.get(&path).await.unwrap().bytes().await.unwrap().to_vec()
}

pub async fn put(store: &Store, bytes: Vec<u8>) {
    store.objects.put(&Path::from(LOCATION), PutPayload::from(bytes)).await.unwrap();
}

pub async fn damage(store: &Store, expected: Expected) -> Damage {
    match store.verify(LOCATION, expected).await {
        Err(StoreError::Archive { damage, .. }) => damage,
        other => panic!("{other:?}"),
    }
}

/// The catalogue entry of a backup with one object.
pub fn catalogued(site: Identity, backup: &str, time: Time, location: &str) -> CatalogueEntry {
    CatalogueEntry {
        format: catalogue::FORMAT.into(),
        backup: backup.into(),
        site,
        tenant: None,
        purpose: BackupPurpose::Scheduled,
        time,
        location: location.into(),
        digest: "sha256:00".into(),
        objects: 1,
        bytes: 7,
        objects_location: None,
        keys_digest: None,
        summary: None,
        storage: None,
        data: vec![],
        failed: vec![],
        safety: None,
        tiers: Default::default(),
        keeps_previous: false,
        covers_holds: vec![],
        resource_versions: None,
        changed_objects: None,
        keep_until_time: None,
        contents: None,
    }
}

/// The catalogue entry of the archive at `LOCATION`.
pub fn listed(written: &Written) -> CatalogueEntry {
    CatalogueEntry {
        digest: written.manifest.root_digest.clone(),
        objects: written.manifest.count,
        bytes: written.size,
        ..catalogued(site(), "b", header().time, LOCATION)
    }
}

/// Writes a generation of [`site`] with the copy of one PVC. Its files are not real restic files.
pub async fn stored_data(store: &Store) -> super::CataloguedData {
    let (repository, time) = (super::Repository::new(&site().id, "g1"), header().time);
    let files = ["config", "data/pack", "snapshots/s1"].map(|name| (name.into(), "content".into()));
    let key = super::DataKey::new(store, "password".into(), time, None);
    store.create_generation(&repository, &key, files.into()).await.unwrap();
    let data = serde_json::json!({
        "name": "acme/data", "volume": "pv", "generation": "g1", "id": "s1", "time": time, "sequence": 0,
        "bytes": 1, "files": 1, "uploadedBytes": 1, "repository": store.record_files(&repository).await.unwrap(),
    });
    serde_json::from_value(data).unwrap()
}

/// The ledger record of Site acme, purged by this request.
pub fn purge(uid: &str, request: &str) -> Purge {
    Purge {
        format: ledger::FORMAT.into(),
        kind: TargetKind::Site,
        id: "s-1".into(),
        name: "acme".into(),
        uid: uid.into(),
        time: header().time,
        request: request.into(),
        request_uid: "r".into(),
        digest: "d".into(),
        requested_by: "alice".into(),
        approved_by: vec![],
        backup: None,
        site: None,
        external: vec![],
        external_count: None,
        details: Default::default(),
    }
}

/// The path of a test key.
pub fn key_file(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/keys").join(name)
}

/// Reopens the same backend with the signing key of this name.
pub fn signed_by(name: &str, store: &Store) -> Store {
    let mut keys = Keys::default();
    keys.sign_with(&key_file(&format!("test-{name}-key.pem"))).unwrap();
    Store { keys: Arc::new(keys), ..store.clone() }
}

pub async fn lines(store: &Store) -> Vec<String> {
    let mut text = String::new();
    zstd::Decoder::new(&*raw(store).await).unwrap().read_to_string(&mut text).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Stores an archive that consists of these lines.
pub async fn put_lines(store: &Store, lines: &[&str]) {
    let mut encoder = zstd::Encoder::new(vec![], 3).unwrap();
    for line in lines {
        writeln!(encoder, "{line}").unwrap();
    }
    put(store, encoder.finish().unwrap()).await;
}

/// Rewrites the archive's lines. The result is valid zstd, but its manifest is not updated.
pub async fn rewritten(store: &Store, change: impl Fn(usize, &mut Value) -> bool) {
    let mut changed = vec![];
    for (i, line) in lines(store).await.iter().enumerate() {
        let before: Value = serde_json::from_str(line).unwrap();
        let mut value = before.clone();
        if change(i, &mut value) {
            // Unchanged lines keep their exact bytes.
            changed.push(if value == before { line.clone() } else { value.to_string() });
        }
    }
    put_lines(store, &changed.iter().map(String::as_str).collect::<Vec<_>>()).await;
}
