//! Tests the store on the file system and on local S3, Google Cloud Storage and Azure servers,
//! which the tests kill, stop and slow down.

mod azure;
mod gcs;
mod other_servers;

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use self::azure::Azure;
use self::gcs::Gcs;
use crate::support::s3::S3;
use reprieve::cluster::objects::digest::object_digest;
use reprieve::cluster::objects::key::ObjectKey;
use reprieve::cluster::objects::readiness::ObjectState;
use reprieve::kinds::BackupPurpose;
use reprieve::store::{
    CatalogueEntry, Damage, Entry, Expected, Header, Identity, Options, Store, StoreError, Written,
    archive, catalogue, layout,
};
use serde_json::json;

fn site() -> Identity {
    Identity { name: "acme".into(), uid: "u1".into(), id: "site-1".into() }
}

fn header(backup: &str) -> Header {
    let time = serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap();
    Header {
        format: archive::FORMAT.into(),
        backup: backup.into(),
        site: site(),
        time,
        resource_version: None,
    }
}

fn expected(written: &Written) -> Expected {
    Expected { site: site(), digest: Some(written.manifest.root_digest.clone()) }
}

/// Returns text that does not compress below half its size.
fn noise(seed: u64, length: usize) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut text = String::with_capacity(length + 16);
    while text.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        text.push_str(&format!("{state:016x}"));
    }
    text
}

fn entry(i: usize, size: usize) -> Entry {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{i:05}"), "namespace": "acme"}, "data": {"text": noise(i as u64 + 1, size)}});
    Entry {
        key: ObjectKey::of(&object).unwrap(),
        digest: object_digest(&object),
        state: ObjectState::Ready,
        object,
        owners: None,
        live: None,
        derived: false,
        event: None,
    }
}

async fn write(store: &Store, backup: &str, objects: usize, size: usize) -> Written {
    let location = layout::archive("site-1", backup, "u", "1");
    let mut writer = store.write(&location, &header(backup)).unwrap();
    for i in 0..objects {
        writer.add(&entry(i, size)).await.unwrap();
    }
    writer.finish().await.unwrap()
}

fn catalogue_entry(backup: &str, written: &Written) -> CatalogueEntry {
    CatalogueEntry {
        format: catalogue::FORMAT.into(),
        backup: backup.into(),
        site: site(),
        tenant: None,
        data: vec![],
        failed: vec![],
        safety: None,
        tiers: Default::default(),
        keeps_previous: false,
        covers_holds: vec![],
        purpose: BackupPurpose::Manual,
        time: header(backup).time,
        location: written.location.clone(),
        digest: written.manifest.root_digest.clone(),
        objects: written.manifest.count,
        bytes: written.size,
        objects_location: None,
        keys_digest: None,
        summary: None,
        storage: None,
        resource_versions: None,
        changed_objects: None,
        keep_until_time: None,
        contents: None,
    }
}

fn file_url(directory: &Path) -> String {
    format!("file://{}", directory.display())
}

/// Checks the behaviour that every backend must have.
async fn check_backend(store: &Store) {
    assert_eq!(store.check_requests().await.unwrap(), [""; 0]);

    // Cover both a single-request upload and a multipart upload.
    for (backup, objects, size) in [("small", 3, 100), ("large", 40, 600_000)] {
        let written = write(store, backup, objects, size).await;
        assert!(size < 1000 || written.size > 11_000_000, "{}", written.size);
        let archive = store.load(&written.location, expected(&written)).await.unwrap();
        assert_eq!(archive.header, header(backup));
        assert_eq!(archive.manifest, written.manifest);
        assert!(archive.entries == (0..objects).map(|i| entry(i, size)).collect::<Vec<_>>());
        store.add_to_catalogue(&catalogue_entry(backup, &written)).await.unwrap();
    }
    let backups = store.backups_of("site-1").await.unwrap();
    assert_eq!(backups.iter().map(|b| b.backup.as_str()).collect::<Vec<_>>(), ["large", "small"]);
    assert_eq!(store.all_backups().await.unwrap(), backups);
    assert_eq!(store.backups_of("none").await.unwrap(), []);

    // An aborted or dropped upload leaves no archive.
    for abort in [true, false] {
        let location = layout::archive("site-1", "given-up", "u", "1");
        let mut writer = store.write(&location, &header("given-up")).unwrap();
        for i in 0..30 {
            writer.add(&entry(i, 600_000)).await.unwrap();
        }
        if abort {
            writer.abort().await;
        } else {
            drop(writer);
        }
        let error = store.verify(&location, Expected { site: site(), digest: None }).await;
        assert!(
            matches!(error, Err(StoreError::Archive { damage: Damage::Missing, .. })),
            "{error:?}"
        );
    }
    assert_eq!(store.all_backups().await.unwrap().len(), 2);
}

#[tokio::test]
async fn stores_archives_on_the_file_system() {
    let directory = tempfile::tempdir().unwrap();
    check_backend(&Store::open(&file_url(directory.path())).await.unwrap()).await;
}

/// A cloud storage server with one bucket or container, `backups`.
trait Cloud {
    const SCHEME: &str;
    fn options(&self, url: &str) -> Options;
    /// Returns settings that each make authentication fail.
    fn strangers(&self) -> Vec<(&'static str, String)>;
    fn end(&mut self);
    fn restart(&mut self);

    /// Returns the URL of `location`, which is a bucket and an optional prefix.
    fn url(location: &str) -> String {
        format!("{}://{location}", Self::SCHEME)
    }

    async fn store(&self, location: &str) -> Store {
        Store::open_with(self.options(&Self::url(location))).await.unwrap()
    }
}

macro_rules! cloud {
    ($server:ty, $end:ident, $scheme:literal, $($key:literal: $stranger:expr),+) => {
        impl Cloud for $server {
            const SCHEME: &str = $scheme;
            fn options(&self, url: &str) -> Options {
                self.options(url)
            }
            fn strangers(&self) -> Vec<(&'static str, String)> {
                vec![$(($key, $stranger.to_string())),+]
            }
            fn end(&mut self) {
                self.$end();
            }
            fn restart(&mut self) {
                self.restart();
            }
        }
    };
}

cloud!(S3, kill, "s3", "AWS_SECRET_ACCESS_KEY": "another", "AWS_ACCESS_KEY_ID": "nobody");
cloud!(Gcs, kill, "gs", "GOOGLE_SERVICE_ACCOUNT_KEY": gcs::account(&gcs::new_key()));
cloud!(Azure, stop, "az",
    "AZURE_STORAGE_ACCOUNT_KEY": "YW5vdGhlcg==", "AZURE_STORAGE_ACCOUNT_NAME": "nobody");

/// Checks a store under a prefix, and that stores under other prefixes do not see its backups.
async fn check_backend_with_prefix(server: &impl Cloud) {
    check_backend(&server.store("backups/some/prefix").await).await;
    for location in ["backups/some/other", "backups/some", "backups"] {
        assert_eq!(server.store(location).await.all_backups().await.unwrap(), [], "{location}");
    }
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn stores_archives_on_s3() {
    let Some(server) = S3::start() else { return };
    check_backend_with_prefix(&server).await;
    // Outside the prefix there is only the probe file of the store at the bucket's root.
    let top: Vec<_> = std::fs::read_dir(server.bucket()).unwrap().map(|e| e.unwrap()).collect();
    let top: Vec<_> = top.iter().map(|e| e.file_name().into_string().unwrap()).collect();
    assert!(
        top.iter().all(|name| ["some", "probe"].contains(&&**name) || name.starts_with('.')),
        "{top:?}"
    );
}

#[tokio::test]
#[ignore = "cargo test-all integrations"]
async fn stores_archives_on_gcs() {
    let Some(server) = Gcs::start() else { return };
    check_backend_with_prefix(&server).await;
}

#[tokio::test]
#[ignore = "cargo test-all integrations"]
async fn stores_archives_on_azure() {
    let Some(server) = Azure::start().await else { return };
    check_backend_with_prefix(&server).await;
}

/// Returns the error from opening the store. Checks that it is one short line without credentials.
async fn open_error(options: Options) -> String {
    let secrets = options.settings.iter().filter(|(key, _)| key.ends_with("_KEY"));
    let secrets: Vec<String> = secrets.map(|(_, value)| value.clone()).collect();
    let error = Store::open_with(options).await.expect_err("opening the store must fail");
    let text = error.to_string();
    assert!(!text.contains('\n') && text.len() < 500, "{text}");
    assert!(!secrets.iter().any(|secret| text.contains(secret)), "{text}");
    text
}

/// Checks that every cloud reports the same errors for the same problems.
async fn check_bucket_errors<C: Cloud>(mut server: C) {
    let text = open_error(server.options(&C::url("nowhere/x"))).await;
    assert!(text.contains("does not exist"), "{text}");
    assert!(text.contains(&C::url("nowhere/x")), "{text}");

    let missing = Store::open_read_only(server.options(&C::url("nowhere/x"))).await;
    assert!(missing.is_err(), "a missing bucket must also fail in read-only mode");
    // A lifecycle rule can delete the probe file. A read-only store must still open.
    let reader = Store::open_read_only(server.options(&C::url("backups/no-probe"))).await.unwrap();
    assert_eq!(reader.all_backups().await.unwrap(), []);

    for (key, value) in server.strangers() {
        let mut options = server.options(&C::url("backups"));
        options.settings.push((key.into(), value));
        let text = open_error(options).await;
        assert!(text.contains("permission denied"), "{key}: {text}");
    }
    let mut options = server.options(&C::url("backups"));
    options.settings.push(("AWS_NONSENSE".into(), "x".into()));
    assert!(open_error(options).await.contains("AWS_NONSENSE"));

    let store = server.store("backups").await;
    server.end();
    let started = Instant::now();
    let text = open_error(server.options(&C::url("backups"))).await;
    assert!(text.contains("unreachable"), "{text}");
    assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
    // Losing the server after the store was opened is a transient error.
    let error = store.all_backups().await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("unreachable"), "{error}");
    server.restart();
    assert_eq!(store.all_backups().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn reports_s3_bucket_errors() {
    let Some(server) = S3::start() else { return };
    check_bucket_errors(server).await;
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn reports_gcs_bucket_errors() {
    let Some(server) = Gcs::start() else { return };
    check_bucket_errors(server).await;
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn reports_azure_container_errors() {
    let Some(server) = Azure::start().await else { return };
    check_bucket_errors(server).await;
}

/// Starts a server that sends this response to every request.
fn serve_fixed_response(response: String) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let _ = client.read(&mut [0; 4096]);
            let _ = client.write_all(response.as_bytes());
        }
    });
    address
}

/// Uses the responses of servers that have a full disk or quota, or lack conditional writes.
#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn reports_a_full_bucket_and_missing_conditional_writes() {
    let full = "full";
    for (status, code, keyword) in [
        ("403 Forbidden", "QuotaExceeded", full),
        ("507 Insufficient Storage", "XMinioStorageFull", full),
        ("507 Insufficient Storage", "InsufficientStorage", full),
        ("501 Not Implemented", "NotImplemented", "AWS_CONDITIONAL_PUT=disabled"),
    ] {
        let body = format!("<Error><Code>{code}</Code><Message>No.</Message></Error>");
        let length = body.len();
        let head = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close");
        let address = serve_fixed_response(format!("{head}\r\n\r\n{body}"));
        let mut options = Options::new("s3://backups");
        options.settings = crate::support::s3::settings(address);
        let text = open_error(options).await;
        assert!(text.contains(keyword) && text.contains(&format!("{code}: No.")), "{text}");
    }
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn interrupted_upload_leaves_no_archive() {
    let Some(mut server) = S3::start() else { return };
    let store = server.store("backups").await;
    let location = layout::archive("site-1", "b", "u", "1");
    let mut writer = store.write(&location, &header("b")).unwrap();
    for i in 0..40 {
        writer.add(&entry(i, 600_000)).await.unwrap();
    }
    server.kill();
    let started = Instant::now();
    let mut result = Ok(());
    for i in 40..60 {
        if result.is_ok() {
            result = writer.add(&entry(i, 600_000)).await;
        }
    }
    let error = match result {
        Err(error) => {
            writer.abort().await;
            error
        }
        Ok(()) => writer.finish().await.unwrap_err(),
    };
    assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
    assert!(error.is_transient(), "{error}");
    assert!(error.to_string().contains("unreachable"), "{error}");
    server.restart();
    let found = store.verify(&location, Expected { site: site(), digest: None }).await;
    assert!(matches!(found, Err(StoreError::Archive { damage: Damage::Missing, .. })), "{found:?}");
    // The failed upload does not affect a retry.
    let written = write(&store, "b", 40, 600_000).await;
    store.verify(&written.location, expected(&written)).await.unwrap();
}

/// Starts a TCP proxy that pauses before it forwards each chunk. With `None`, it forwards nothing.
fn proxy(to: SocketAddr, pause: Option<Duration>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Some(pause) = pause else {
                // Keep the connection open without responding.
                std::thread::spawn(move || {
                    let mut client = client;
                    while client.read(&mut [0; 4096]).is_ok_and(|n| n > 0) {}
                });
                continue;
            };
            let Ok(server) = TcpStream::connect(to) else { continue };
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                std::thread::spawn(move || {
                    let mut buffer = vec![0; 64 * 1024];
                    while let Ok(n @ 1..) = from.read(&mut buffer) {
                        std::thread::sleep(pause);
                        if to.write_all(&buffer[..n]).is_err() {
                            break;
                        }
                    }
                    let _ = to.shutdown(std::net::Shutdown::Write);
                });
            }
        }
    });
    address
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn waits_for_a_slow_server_but_times_out_on_a_silent_one() {
    let Some(server) = S3::start() else { return };
    let slow = proxy(server.address(), Some(Duration::from_millis(12)));
    let mut options = server.options_via("s3://backups", slow);
    // The timeout applies to each part, so the whole transfer may take longer.
    options.timeout = Duration::from_secs(30);
    let store = Store::open_with(options).await.unwrap();
    let started = Instant::now();
    let written = write(&store, "b", 80, 600_000).await;
    store.verify(&written.location, expected(&written)).await.unwrap();
    assert!(
        started.elapsed() > Duration::from_secs(4),
        "the proxy did not slow the transfer: {:?}",
        started.elapsed()
    );

    let silent = proxy(server.address(), None);
    let mut options = server.options_via("s3://backups", silent);
    options.timeout = Duration::from_secs(1);
    let started = Instant::now();
    let text = open_error(options).await;
    assert!(text.contains("timed out"), "{text}");
    assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
}

/// Uses a 300 KB tmpfs. Requires user namespaces.
#[test]
#[ignore = "cargo test-all tools"]
fn reports_a_full_disk() {
    let directory = tempfile::tempdir().unwrap();
    let kubeconfig = directory.path().join("kubeconfig");
    let cluster = json!({"apiVersion": "v1", "kind": "Config", "current-context": "x",
        "clusters": [{"name": "x", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "x", "user": {}}],
        "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}]});
    std::fs::write(&kubeconfig, cluster.to_string()).unwrap();
    let disk = directory.path().join("disk");
    std::fs::create_dir(&disk).unwrap();
    let program = crate::support::user::REPRIEVE.as_ref();
    let program = crate::tools::outside_home(program, directory.path());
    let with_disk = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-ec"]);
        command.arg(format!("mount -t tmpfs -o size=300k none \"$1\"\n{script}")).arg("sh");
        command.args([&disk, &program, &kubeconfig]);
        command
    };
    // Where user namespaces are restricted, `unshare` has the same exit code as the operator.
    if crate::tools::prerequisites::command("a tmpfs in a user namespace", &mut with_disk("true"))
        .is_none()
    {
        return;
    }

    let script = "cat /dev/zero > \"$1/ballast\" 2>/dev/null || true
        exec \"$2\" run --allow-unencrypted --log-format text --store-url \"file://$1\" --kubeconfig \"$3\" --listen 127.0.0.1:0";
    let output = with_disk(script).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("write") && error.contains("full"), "{error}");
}
