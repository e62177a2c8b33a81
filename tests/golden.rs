//! Checks that archives from earlier versions stay readable; see `docs/internals/file-formats.md`. Never
//! regenerate these archives. Add a new one when the format changes.
//!
//! - `v1-plain` was written by commit 8f23921, before signatures existed.
//! - `v2-encrypted` is the first archive of version 2.
//! - In `v3-reference`, the newer archive refers to the older one.
//! - `v2-snapshots` has the first catalogue entry of version 3.
//! - `v2-partial` has the first catalogue entry of version 5, and the first record of a replaced volume.

use std::fs;
use std::path::{Path, PathBuf};

use reprieve::cluster::objects::digest::object_digest;
use reprieve::cluster::objects::json_text::JsonText;
use reprieve::cluster::objects::key::ObjectKey;
use reprieve::cluster::objects::readiness::ObjectState;
use reprieve::kinds::CopyContent;
use reprieve::kinds::{ChangedObjects, Consistency, ReadVersions};
use reprieve::store::{
    CatalogueEntry, CataloguedData, CataloguedSnapshot, DataKey, Encryption, Entry, Expected,
    Header, Identity, Keys, Options, Placement, Repository, RepositorySize, Safety, Storage, Store,
    Volumes, archive, catalogue, layout,
};
use serde_json::{Value, json};

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn site() -> Identity {
    Identity { name: "acme".into(), uid: "0b5e2c1a-uid-of-acme".into(), id: "Site 1/ä".into() }
}

fn header(format: &str) -> Header {
    let time = serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap();
    Header {
        format: format.into(),
        backup: "acme-golden".into(),
        site: site(),
        time,
        resource_version: None,
    }
}

/// The expected objects of every archive. They come from a committed file, so they do not depend on
/// current code.
fn objects() -> Vec<(String, ObjectState, Value)> {
    let text = fs::read_to_string(golden("objects.json")).unwrap();
    let rows: Vec<Value> = serde_json::from_str(&text).unwrap();
    rows.into_iter()
        .map(|mut row| {
            let key = row["key"].as_str().unwrap().to_owned();
            (key, serde_json::from_value(row["state"].take()).unwrap(), row["object"].take())
        })
        .collect()
}

async fn opened(directory: &Path, signed: bool, encrypted: bool) -> Store {
    let mut options = Options::new(&format!("file://{}", directory.display()));
    options.keys = Keys::default();
    options.encryption = Encryption::default();
    if signed {
        options.keys.trust(&golden("keys/test-signing-public.pem")).unwrap();
    }
    if encrypted {
        options.encryption.load_identities(&golden("keys/test-age-identity.txt")).unwrap();
    }
    Store::open_with(options).await.unwrap()
}

/// Copies a golden store, because opening a store writes to it.
fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            fs::create_dir_all(&to).unwrap();
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// The expected field owners of an object, in archives that record them.
fn owners(key: &str) -> Option<Vec<Value>> {
    let text = fs::read_to_string(golden("owners.json")).unwrap();
    let all: Value = serde_json::from_str(&text).unwrap();
    all[key].as_array().cloned()
}

async fn assert_readable(name: &str, signed: bool, encrypted: bool, owned: bool) {
    let directory = tempfile::tempdir().unwrap();
    copy(&golden(name), directory.path());
    let store = opened(directory.path(), signed, encrypted).await;
    let listing = store.catalogue_of(|_| true).await.unwrap();
    assert!(listing.refused.is_empty(), "{name}: {:?}", listing.refused);
    let version = name.split_once('-').unwrap().0;
    assert_eq!(listing.entries.len(), if version == "v3" { 2 } else { 1 }, "{name}");
    let listed = listing.entries.last().unwrap();
    assert_eq!(listed.site, site());

    let expected = Expected { site: site(), digest: Some(listed.digest.clone()) };
    let reader = store.read_backup(&listed.location, expected.clone(), &listed.backup).await;
    let mut reader = reader.unwrap();
    let resource_version = owned.then(|| "48211".to_owned());
    let header = header(&format!("reprieve.dev/archive/{version}"));
    assert_eq!(*reader.header(), Header { resource_version, ..header });
    assert_eq!(json!(listed.resource_versions)["last"].as_str(), owned.then_some("48230"));
    let mut entries = vec![];
    while let Some(entry) = reader.next().await.unwrap() {
        entries.push(entry);
    }
    let manifest = reader.into_manifest().unwrap();
    assert_eq!(manifest.signature.is_some(), signed);
    let derived: Vec<Entry> = entries.extract_if(.., |entry| entry.derived).collect();
    assert_eq!(derived, if version == "v1" { vec![] } else { vec![pod()] });
    for entry in &entries {
        let expected = (version != "v1").then(|| live(&entry.object));
        assert_eq!(entry.live, expected, "{}", entry.key);
    }
    let objects = objects();
    assert!(objects.len() >= 10);
    assert_eq!(entries.len(), objects.len(), "{name}");
    for (entry, (key, state, object)) in entries.iter().zip(&objects) {
        assert_eq!((&entry.key.to_string(), entry.state, &entry.object), (key, *state, object));
        assert_eq!(entry.owners, owners(key).filter(|_| owned), "{key}");
    }
    assert_eq!(entries.iter().any(|entry| entry.owners.is_some()), owned);
    store.verify(&listed.location, expected).await.unwrap();
}

/// The expected live form of an object.
fn live(object: &Value) -> JsonText {
    let mut live = object.clone();
    live["metadata"]["uid"] = json!("u-1");
    live["status"] = json!({"phase": "Ready"});
    JsonText::of(&live)
}

/// A derived object.
fn pod() -> Entry {
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web-x1", "namespace": "acme"}});
    Entry {
        event: None,
        key: "Pod/acme/web-x1".parse().unwrap(),
        digest: object_digest(&object),
        state: ObjectState::Ready,
        live: Some(live(&object)),
        object,
        owners: None,
        derived: true,
    }
}

#[tokio::test]
async fn reads_v2_with_live_and_derived_objects() {
    assert_readable("v2-encrypted", true, true, true).await;
}

#[tokio::test]
async fn reads_v3_reference() {
    assert_readable("v3-reference", true, true, true).await;
}

/// The expected volumes and snapshots of a catalogue entry of version 3.
fn storage() -> Storage {
    let volume = json!({"metadata": {"name": "pv-1"}, "spec": {"csi": {"driver": "d", "volumeHandle": "vol-1"}}});
    let snapshot = CataloguedSnapshot {
        claim: "acme/data".into(),
        backup_uid: Some("9f2d-uid-of-the-backup".into()),
        content: "snapcontent-1".into(),
        driver: "d".into(),
        handle: "snap-1".into(),
        class_name: Some("standard".into()),
        volume_mode: Some("Filesystem".into()),
        node: Some("node-0".into()),
        time: Some(header("").time),
        bytes: Some(1 << 30),
        consistency: Some(Consistency::Quiesced),
        annotations: [("snapshot.storage.kubernetes.io/deletion-secret-name".into(), "s".into())]
            .into(),
    };
    let volumes = Volumes::Clear([("acme/data".into(), volume)].into());
    Storage {
        bases: vec![],
        cluster: "uid-of-kube-system".into(),
        store: "sha256:0".into(),
        volumes,
        snapshots: vec![snapshot],
    }
}

#[tokio::test]
async fn reads_catalogue_v3_with_volumes_and_snapshots() {
    assert_readable("v2-snapshots", true, true, true).await;
    let directory = tempfile::tempdir().unwrap();
    copy(&golden("v2-snapshots"), directory.path());
    let store = opened(directory.path(), true, true).await;
    let entry = store.backups_of(&site().id).await.unwrap().remove(0);
    let stored = *entry.storage.clone().unwrap();
    assert!(entry.format.ends_with("/v3") && matches!(stored.volumes, Volumes::Encrypted(_)));
    let volumes = Volumes::Clear(store.volumes_of(&entry).await.unwrap());
    assert_eq!(Storage { volumes, ..stored }, storage());
}

const GENERATION: &str = "20261226t120000z-0123456789ab";

/// The expected data of a catalogue entry of version 4.
fn data() -> Vec<CataloguedData> {
    let content = CopyContent {
        id: "ab".repeat(32),
        bytes: 5 << 30,
        files: 7,
        uploaded_bytes: 99,
        inventory: Some("0f".repeat(16)),
    };
    let placement = Placement {
        node_selector: json!({"pool": "db"}),
        node_affinity: json!({"nodeSelectorTerms": []}),
        tolerations: vec![json!({"key": "db", "operator": "Exists"})],
        beside: Some("acme/config".into()),
    };
    let volume = CataloguedData {
        name: "acme/data".into(),
        volume: Some("pv-1".into()),
        generation: GENERATION.into(),
        content,
        time: header("").time,
        consistency: Some(Consistency::Stopped),
        sequence: 3,
        repository: RepositorySize { files: 12, bytes: 3456, list: None },
        placement,
    };
    let dump = CataloguedData {
        name: "shop.sql".into(),
        volume: None,
        consistency: None,
        placement: Placement::default(),
        ..volume.clone()
    };
    vec![volume, dump]
}

#[tokio::test]
async fn reads_catalogue_v4_with_data_and_its_key() {
    assert_readable("v2-data", true, true, true).await;
    let directory = tempfile::tempdir().unwrap();
    copy(&golden("v2-data"), directory.path());
    let store = opened(directory.path(), true, true).await;
    let entry = store.backups_of(&site().id).await.unwrap().remove(0);
    assert_eq!((&*entry.format, entry.data), ("reprieve.dev/catalogue/v4", data()));
    let generation = store.generations(Some(&site().id)).await.unwrap().remove(0);
    assert_eq!(generation.repository, Repository::new(&site().id, GENERATION));
    let key = store.data_key(&generation.repository).await.unwrap().unwrap();
    assert_eq!((&*key.password, key.reserved_for.as_deref()), ("golden-password", Some("u-9")));
}

#[tokio::test]
async fn reads_catalogue_v5_and_a_replaced_volume() {
    assert_readable("v2-partial", true, true, true).await;
    let directory = tempfile::tempdir().unwrap();
    copy(&golden("v2-partial"), directory.path());
    let store = opened(directory.path(), true, true).await;
    let entry = store.backups_of(&site().id).await.unwrap().remove(0);
    assert_eq!((&*entry.format, entry.safety), ("reprieve.dev/catalogue/v5", Some(Safety::Site)));
    assert_eq!(entry.failed, ["acme/data"]);
    assert_eq!(store.replaced_at(&site().id, "pv-1").await.unwrap(), Some(entry.time));
}

#[tokio::test]
async fn reads_v1_plain() {
    assert_readable("v1-plain", false, false, false).await;
}

#[tokio::test]
async fn reads_v1_signed() {
    assert_readable("v1-signed", true, false, false).await;
}

#[tokio::test]
async fn reads_v1_encrypted_and_signed() {
    assert_readable("v1-encrypted", true, true, false).await;
}

#[tokio::test]
async fn reads_v1_with_field_owners_and_resource_versions() {
    assert_readable("v1-owners", true, true, true).await;
}

/// Writes archives in the current format. Run `cargo test --test golden -- --ignored write`, then
/// rename and commit the result.
#[tokio::test]
#[ignore = "writes files; run it for a new format version"]
async fn write_new_ones() {
    for (name, signed, encrypted) in [
        ("new-plain", false, false),
        ("new-signed", true, false),
        ("new-encrypted", true, true),
        ("new-reference", true, true),
        ("new-snapshots", true, true),
        ("new-data", true, true),
        ("new-partial", true, true),
    ] {
        let directory = golden(name);
        fs::create_dir_all(&directory).unwrap();
        let mut options = Options::new(&format!("file://{}", directory.display()));
        if signed {
            options.keys.sign_with(&golden("keys/test-signing-key.pem")).unwrap();
        }
        if encrypted {
            let file = golden("keys/test-age-identity.txt");
            options.encryption.load_identities(&file).unwrap();
            let text = fs::read_to_string(file).unwrap();
            let public = text.lines().find_map(|l| l.strip_prefix("# public key: ")).unwrap();
            options.encryption.encrypt_to(public).unwrap();
        }
        let store = Store::open_with(options).await.unwrap();
        let location = layout::archive(&site().id, "acme-golden", "9f2d-uid-of-the-backup", "1");
        let header = Header { resource_version: Some("48211".into()), ..header(archive::FORMAT) };
        let mut writer = store.write(&location, &header).unwrap();
        for (key, state, object) in objects() {
            let digest = object_digest(&object);
            let key: ObjectKey = key.parse().unwrap();
            let owners = owners(&key.to_string());
            let live = Some(live(&object));
            let entry =
                Entry { key, digest, state, object, owners, live, derived: false, event: None };
            writer.add(&entry).await.unwrap();
        }
        writer.add(&pod()).await.unwrap();
        let written = writer.finish().await.unwrap();
        let has_snapshots = name == "new-snapshots";
        let mut entry = CatalogueEntry {
            format: if has_snapshots { catalogue::SNAPSHOT_FORMAT } else { catalogue::FORMAT }
                .into(),
            backup: "acme-golden".into(),
            site: site(),
            tenant: None,
            purpose: reprieve::kinds::BackupPurpose::Manual,
            time: header.time,
            location: written.location.clone(),
            objects_location: None,
            keys_digest: None,
            summary: None,
            storage: has_snapshots.then(|| Box::new(storage())),
            digest: written.manifest.root_digest.clone(),
            objects: written.manifest.count,
            bytes: written.size,
            resource_versions: Some(ReadVersions { first: "48211".into(), last: "48230".into() }),
            changed_objects: Some(ChangedObjects {
                count: 1,
                first: vec!["ConfigMap/acme/settings".into()],
            }),
            keep_until_time: None,
            contents: None,
            data: vec![],
            failed: vec![],
            safety: None,
            tiers: Default::default(),
            keeps_previous: false,
            covers_holds: vec![],
        };
        if name == "new-data" {
            (entry.format, entry.data) = (catalogue::DATA_FORMAT.into(), data());
            let key =
                DataKey::new(&store, "golden-password".into(), header.time, Some("u-9".into()));
            store
                .create_generation(&Repository::new(&site().id, GENERATION), &key, vec![])
                .await
                .unwrap();
        }
        if name == "new-partial" {
            (entry.format, entry.failed) =
                (catalogue::PARTIAL_FORMAT.into(), vec!["acme/data".into()]);
            entry.safety = Some(Safety::Site);
            store.record_replaced(&entry.location, &["pv-1".into()], header.time).await.unwrap();
        }
        store.add_to_catalogue(&entry).await.unwrap();
        if name == "new-reference" {
            let header = Header { format: archive::REFERENCE_FORMAT.into(), ..header };
            let location =
                layout::archive(&site().id, "acme-golden", "9f2d-uid-of-the-backup", "2");
            let writer = store.write(&location, &header).unwrap();
            writer.refer(&written.location, &written.manifest).await.unwrap();
            let entry = CatalogueEntry {
                format: catalogue::REFERENCE_FORMAT.into(),
                location,
                objects_location: Some(written.location),
                ..entry
            };
            store.add_to_catalogue(&entry).await.unwrap();
        }
        fs::remove_file(directory.join("probe")).unwrap();
    }
}
