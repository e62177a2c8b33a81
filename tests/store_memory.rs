//! Measures the memory needed to write and read large archives. These tests have a separate binary,
//! so that other tests do not affect the measurement.

#[path = "e2e/support/s3/mod.rs"]
mod s3;
mod tools;

use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use reprieve::cluster::objects::digest::object_digest;
use reprieve::cluster::objects::key::ObjectKey;
use reprieve::cluster::objects::readiness::ObjectState;
use reprieve::store::{Entry, Expected, Header, Identity, Options, Store, archive, layout};
use s3::S3;
use serde_json::json;

const MIB: u64 = 1024 * 1024;
/// The allowed memory growth for an archive of any size. It covers upload parts, buffers and zstd.
const LIMIT: u64 = 48 * MIB;

/// Reads a field of `/proc/self/status`, in bytes.
fn status(field: &str) -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    line.trim_start_matches(':').trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// Returns the peak memory growth while `work` runs, and its result.
async fn growth<T>(work: impl Future<Output = T>) -> (u64, T) {
    // Reset the peak to the current usage.
    fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = status("VmRSS");
    let result = work.await;
    (status("VmHWM").saturating_sub(before), result)
}

fn site() -> Identity {
    Identity { name: "acme".into(), uid: "u1".into(), id: "site-1".into() }
}

/// Returns ten texts of 800 kB that compress to half their size. Together they exceed the zstd
/// window, so repeating them does not improve compression.
fn texts() -> Vec<String> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = || {
        let mut text = String::with_capacity(800_000);
        while text.len() < 800_000 {
            let bits = random.u64(..);
            text.push_str(&format!("{bits:016x}"));
        }
        text
    };
    (0..10).map(|_| text()).collect()
}

/// Writes and reads an archive, prints the throughput, and checks the memory growth.
async fn measure(label: &str, store: &Store, mib: u64) {
    let texts = texts();
    let count = mib * MIB / 800_000;
    let time = serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap();
    let header = Header {
        format: archive::FORMAT.into(),
        backup: "b".into(),
        site: site(),
        time,
        resource_version: None,
    };
    let location = layout::archive("site-1", "b", &format!("u{mib}"), "1");
    let begin = Instant::now();
    let (grown, written) = growth(async {
        let mut writer = store.write(&location, &header).unwrap();
        for i in 0..count {
            let text = &texts[usize::try_from(i).unwrap() % texts.len()];
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{i:06}"), "namespace": "acme"}, "data": {"text": text}});
            let entry = Entry {
                key: ObjectKey::of(&object).unwrap(),
                digest: object_digest(&object),
                state: ObjectState::Ready,
                object,
                owners: None,
                live: None,
                derived: false, event: None,
            };
            writer.add(&entry).await.unwrap();
        }
        writer.finish().await.unwrap()
    })
    .await;
    let rate = |begin: Instant| (count * 800_000) as f64 / 1e6 / begin.elapsed().as_secs_f64();
    println!(
        "{label}: {mib} MiB written at {:.0} MB/s, {} MiB in the store, grew by {} MiB",
        rate(begin),
        written.size / MIB,
        grown / MIB
    );
    assert!(grown < LIMIT, "{label}: writing {mib} MiB took {} MiB", grown / MIB);
    let expected = Expected { site: site(), digest: Some(written.manifest.root_digest) };
    let begin = Instant::now();
    let (grown, read) = growth(store.verify(&written.location, expected)).await;
    assert_eq!(read.unwrap().count, count);
    println!("{label}: {mib} MiB read at {:.0} MB/s, grew by {} MiB", rate(begin), grown / MIB);
    assert!(grown < LIMIT, "{label}: reading {mib} MiB took {} MiB", grown / MIB);
}

/// A few KiB that decompress to 1 GiB must be rejected before they exhaust memory.
#[tokio::test]
async fn rejects_a_decompression_bomb() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}", directory.path().display())).await.unwrap();
    store.probe().await.unwrap();
    let location = layout::archive("site-1", "b", "u", "1");
    let path = directory.path().join(&location);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut encoder = zstd::Encoder::new(fs::File::create(path).unwrap(), 3).unwrap();
    let zeros = vec![0; 1024 * 1024];
    for _ in 0..1024 {
        encoder.write_all(&zeros).unwrap();
    }
    encoder.finish().unwrap();
    let expected = Expected { site: site(), digest: None };
    let (grown, read) = growth(store.verify(&location, expected)).await;
    let error = read.unwrap_err().to_string();
    assert!(error.contains("exceeds"), "{error}");
    assert!(grown < 224 * MIB, "it took {} MiB", grown / MIB);
}

#[tokio::test]
#[ignore = "cargo test-all restore"]
async fn memory_does_not_grow_with_the_archive_size() {
    let directory = tempfile::tempdir().unwrap();
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys");
    let url = format!("file://{}", directory.path().display());
    let sealed = || {
        let mut options = Options::new(&url);
        options.keys.sign_with(format!("{keys}/test-signing-key.pem").as_ref()).unwrap();
        let identity = format!("{keys}/test-age-identity.txt");
        options.encryption.load_identities(identity.as_ref()).unwrap();
        let text = fs::read_to_string(identity).unwrap();
        let public = text.lines().find_map(|line| line.strip_prefix("# public key: ")).unwrap();
        options.encryption.encrypt_to(public).unwrap();
        options
    };
    measure("files, signed and encrypted", &Store::open_with(sealed()).await.unwrap(), 120).await;
    let Some(server) = S3::start() else { return };
    let mut options = server.options("s3://backups/x");
    options.timeout = Duration::from_secs(60);
    measure("S3", &Store::open_with(options).await.unwrap(), 64).await;
}
