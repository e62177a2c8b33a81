//! Runs Azurite, the Azure Blob Storage emulator, for tests. npm installs it once from the lock
//! file in `tools/azure` into the user's cache directory.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use http::Request;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::HttpRequestBody;
use reprieve::sandbox::{WAIT_TIMEOUT, free_address};
use reprieve::store::Options;
use rustix::process::{Pid, Signal, kill_process};

use crate::tools;

/// The server's only storage account. The name and key are test values.
const ACCOUNT: &str = "reprievetest";
const KEY: &str = "YS1rZXktZm9yLXRlc3RzLWFsb25l";

/// Returns the installation directory. Reports a skipped test and returns `None` if Azurite cannot
/// be installed.
fn packages() -> Option<&'static Path> {
    static PACKAGES: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = PACKAGES
        .get_or_init(|| tools::prerequisites::require("Azurite", tools::node_packages("azure")));
    found.as_deref()
}

/// A running server with one container, `backups`. Dropping it kills the server.
pub struct Azure {
    directory: tempfile::TempDir,
    address: SocketAddr,
    process: Child,
}

impl Azure {
    /// Starts a server. Returns `None` if Azurite cannot be installed.
    pub async fn start() -> Option<Self> {
        packages()?;
        let directory = tempfile::tempdir().expect("create a directory");
        let address = free_address().expect("find a free port");
        let process = spawn(directory.path(), address);
        let server = Self { directory, address, process };
        server.create("backups").await;
        Some(server)
    }

    async fn create(&self, container: &str) {
        let url = format!("{}/{container}?restype=container", self.endpoint());
        let mut request =
            Request::put(url).body(HttpRequestBody::empty()).expect("build the request");
        let key = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY).expect("parse the key"));
        AzureAuthorizer::new(&key, ACCOUNT).try_authorize(&mut request).expect("sign the request");
        let request = reqwest::Request::try_from(request.map(|_| "")).expect("convert the request");
        let response = reqwest::Client::new().execute(request).await.expect("send the request");
        assert_eq!(response.status(), 201, "{:?}", response.text().await);
    }

    /// Returns the account's URL. Azurite takes the account in the path, while Azure takes it in
    /// the host name.
    fn endpoint(&self) -> String {
        format!("http://{}/{ACCOUNT}", self.address)
    }

    /// Returns the options that open a store on this server.
    pub fn options(&self, url: &str) -> Options {
        let mut options = Options::new(url);
        options.settings = [
            ("AZURE_STORAGE_ENDPOINT", self.endpoint().as_str()),
            ("AZURE_ALLOW_HTTP", "true"),
            ("AZURE_STORAGE_ACCOUNT_NAME", ACCOUNT),
            ("AZURE_STORAGE_ACCOUNT_KEY", KEY),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        options
    }

    /// Stops the server with SIGTERM, so that it flushes its data. SIGKILL would lose the last few
    /// seconds.
    pub fn stop(&mut self) {
        if let Ok(None) = self.process.try_wait() {
            let pid = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw);
            let _ = kill_process(pid.expect("a valid process ID"), Signal::TERM);
            let _ = self.process.wait();
        }
    }

    /// Restarts the server with the same data.
    pub fn restart(&mut self) {
        self.stop();
        self.process = spawn(self.directory.path(), self.address);
    }
}

impl Drop for Azure {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn spawn(directory: &Path, address: SocketAddr) -> Child {
    let packages = packages().expect("Azurite is installed");
    let child = Command::new("node")
        .arg(packages.join("node_modules/azurite/dist/src/blob/main.js"))
        .args(["--silent", "--disableTelemetry", "--blobHost", &address.ip().to_string()])
        .args(["--blobPort", &address.port().to_string(), "--location"])
        .arg(directory)
        .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("run node");
    let started = Instant::now();
    while TcpStream::connect(address).is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for Azurite to listen");
        std::thread::sleep(Duration::from_millis(20));
    }
    child
}
