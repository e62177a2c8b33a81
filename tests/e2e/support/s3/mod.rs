//! A real S3 server for tests: versitygw on a local directory.
//!
//! It is built once with Go from the pinned module in `tools/s3`, and is cached like the control
//! plane.

#![allow(dead_code, reason = "each test uses only some of the helpers")]

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use object_store::aws::AwsCredential;
use reprieve::sandbox::{WAIT_TIMEOUT, free_address};
use reprieve::store::Options;

use crate::tools;

const PACKAGE: &str = "github.com/versity/versitygw/cmd/versitygw";
/// Test credentials for the server's only user.
const ACCESS: &str = "reprieve-test";
const SECRET: &str = "a-key-for-tests-alone";

/// Returns the binary, and builds it if needed. Prints the reason and returns `None` if it cannot
/// be built.
pub fn binary() -> Option<&'static Path> {
    static BINARY: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = BINARY.get_or_init(|| {
        tools::prerequisites::require("the S3 server", tools::go_program("s3", PACKAGE, ""))
    });
    found.as_deref()
}

/// The client settings for a server at this address, as environment variables.
pub fn settings(address: SocketAddr) -> Vec<(String, String)> {
    [
        ("AWS_ENDPOINT", format!("http://{address}").as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", ACCESS),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// A running server with one bucket, `backups`. Dropping it kills the process.
pub struct S3 {
    dir: tempfile::TempDir,
    address: SocketAddr,
    process: Child,
}

impl S3 {
    /// Starts a server. Returns `None` if it cannot be built.
    pub fn start() -> Option<Self> {
        let program = binary()?;
        let dir = tempfile::tempdir().expect("create a temporary directory");
        for sub in ["data/backups", "meta", "versions"] {
            fs::create_dir_all(dir.path().join(sub)).expect("create a data directory");
        }
        let address = free_address().expect("find a free port");
        let process = spawn(program, dir.path(), address);
        Some(Self { dir, address, process })
    }

    /// Store options that connect through `address`, which is the server or a proxy.
    pub fn options_via(&self, url: &str, address: SocketAddr) -> Options {
        let mut options = Options::new(url);
        // Concurrent builds can slow the server down considerably.
        options.timeout = Duration::from_secs(30);
        options.settings = settings(address);
        options
    }

    /// Store options that connect directly to the server.
    pub fn options(&self, url: &str) -> Options {
        self.options_via(url, self.address)
    }

    /// The credentials of the server's only user.
    pub fn credential(&self) -> AwsCredential {
        AwsCredential { key_id: ACCESS.into(), secret_key: SECRET.into(), token: None }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The directory that holds the bucket's objects as files.
    pub fn bucket(&self) -> PathBuf {
        self.dir.path().join("data/backups")
    }

    /// Puts every object under an object lock in compliance mode, or ends that lock.
    pub fn set_lock(&self, is_locked: bool) {
        let retention = serde_json::json!({"Days": 1, "Mode": "COMPLIANCE"});
        let lock = serde_json::json!({"Enabled": is_locked, "DefaultRetention": retention, "CreatedAt": chrono::Utc::now()});
        let settings = self.dir.path().join("meta/backups/meta");
        fs::create_dir_all(&settings).expect("create the directory");
        fs::write(settings.join("bucket-lock"), lock.to_string()).expect("write the lock");
    }

    /// Turns versioning on, and returns the directory of the old versions.
    pub fn enable_versioning(&self) -> PathBuf {
        let settings = self.dir.path().join("meta/backups/meta");
        fs::create_dir_all(&settings).expect("create the directory");
        fs::write(settings.join("versioning"), [1]).expect("write the setting");
        self.dir.path().join("versions")
    }

    /// Leaves what a crash during an upload can leave, because the server writes a file's ETag before its content.
    pub fn leave_etag_of(&self, file: &Path) {
        let key = file.strip_prefix(self.bucket()).expect("a file in the bucket");
        let attributes = self.dir.path().join("meta/backups").join(key).join("meta");
        fs::create_dir_all(&attributes).expect("create the directory");
        fs::write(attributes.join("etag"), "\"0\"").expect("write the ETag");
    }

    /// Kills the server to simulate a crash.
    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Restarts the server with the same data.
    pub fn restart(&mut self) {
        self.kill();
        let program = binary().expect("the S3 server was built");
        self.process = spawn(program, self.dir.path(), self.address);
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(program: &Path, dir: &Path, address: SocketAddr) -> Child {
    let child = Command::new(program)
        .args(["--access", ACCESS, "--secret", SECRET, "--quiet"])
        .args(["--port", &address.to_string()])
        .arg("posix")
        .arg("--versioning-dir")
        .arg(dir.join("versions"))
        .arg("--sidecar")
        .arg(dir.join("meta"))
        .arg(dir.join("data"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("start the S3 server");
    let started = Instant::now();
    while TcpStream::connect(address).is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the S3 server is not listening");
        std::thread::sleep(Duration::from_millis(20));
    }
    child
}
