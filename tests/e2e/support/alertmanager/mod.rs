//! A real Alertmanager for tests, and a stub that sends responses that no Alertmanager would.
//!
//! Alertmanager is built once with Go from the pinned module in `tools/alertmanager`, and is cached
//! like the control plane. The responses of both servers are recorded for the invariant checker.

#![allow(dead_code, reason = "each test uses only some of the helpers")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use chrono::{SecondsFormat, TimeDelta, Utc};
use reprieve::sandbox::{WAIT_TIMEOUT, free_address};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::audit::alerts;
use crate::tools;

const PACKAGE: &str = "github.com/prometheus/alertmanager/cmd/alertmanager";
/// Sends no notifications. Critical alerts inhibit warnings, and `InfoInhibitor` inhibits the info
/// alerts of its namespace, as in kube-prometheus.
const CONFIG: &str = "
route: {receiver: nobody}
receivers: [{name: nobody}]
inhibit_rules:
- {source_matchers: ['severity=\"critical\"'], target_matchers: ['severity=\"warning\"']}
- {source_matchers: ['alertname=\"InfoInhibitor\"'], target_matchers: ['severity=\"info\"'], equal: [namespace]}
";

/// Returns the binary, and builds it if needed. Prints the reason and returns `None` if it cannot
/// be built.
pub fn binary() -> Option<&'static Path> {
    static BINARY: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = BINARY.get_or_init(|| {
        tools::prerequisites::require(
            "Alertmanager",
            tools::go_program("alertmanager", PACKAGE, ""),
        )
    });
    found.as_deref()
}

/// How often Alertmanager is polled for the invariant checker.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// A running Alertmanager. Dropping it kills the process.
pub struct Alertmanager {
    dir: tempfile::TempDir,
    address: SocketAddr,
    process: Child,
    /// Keeps the recording thread running.
    _recording: Arc<()>,
}

impl Alertmanager {
    /// Starts an Alertmanager without alerts. Returns `None` if it cannot be built.
    pub fn start() -> Option<Self> {
        Self::start_with(CONFIG)
    }

    /// Like [`Self::start`], with a custom configuration.
    pub fn start_with(config: &str) -> Option<Self> {
        binary()?;
        let dir = tempfile::tempdir().expect("create a temporary directory");
        fs::write(dir.path().join("config.yaml"), config).expect("write the configuration");
        let address = free_address().expect("find a free port");
        let process = spawn(dir.path(), address);
        let recording = Arc::new(());
        let alive = Arc::downgrade(&recording);
        std::thread::spawn(move || record_alerts(address, &alive));
        Some(Self { dir, address, process, _recording: recording })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends the always-firing watchdog alert, as Prometheus does every minute.
    pub fn fire_watchdog(&self) {
        self.fire(&json!({"alertname": "Watchdog", "severity": "none"}));
    }

    pub fn fire(&self, labels: &Value) {
        self.fire_for(labels, Duration::from_secs(600));
    }

    /// Sends an alert that resolves after `time`.
    pub fn fire_for(&self, labels: &Value, time: Duration) {
        let starts = timestamp_after(Duration::ZERO);
        let ends = timestamp_after(time);
        self.post(
            "/api/v2/alerts",
            &json!([{"labels": labels, "startsAt": starts, "endsAt": ends}]),
        );
    }

    /// Silences all alerts of a namespace.
    pub fn silence(&self, namespace: &str) {
        let matcher =
            json!({"name": "namespace", "value": namespace, "isRegex": false, "isEqual": true});
        self.post(
            "/api/v2/silences",
            &json!({
                "matchers": [matcher], "createdBy": "eve", "comment": "quiet, please",
                "startsAt": timestamp_after(Duration::ZERO), "endsAt": timestamp_after(Duration::from_secs(600)),
            }),
        );
    }

    /// Lists all firing alerts in the API's format.
    pub fn alerts(&self) -> Vec<Value> {
        let all = send(self.address, "GET", "/api/v2/alerts", "").expect("list the alerts");
        serde_json::from_str(&all).expect("parse the alerts")
    }

    /// Returns the state of each alert in a namespace, such as `suppressed`.
    pub fn states(&self, namespace: &str) -> Vec<String> {
        let all = self.alerts();
        let in_namespace = all.iter().filter(|a| a["labels"]["namespace"] == namespace);
        in_namespace.map(|a| a["status"]["state"].as_str().unwrap_or_default().to_owned()).collect()
    }

    fn post(&self, path: &str, body: &Value) {
        send(self.address, "POST", path, &body.to_string())
            .unwrap_or_else(|error| panic!("POST {path}: {error}"));
    }

    /// Suspends the process, so that connections are accepted but never get a response.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a valid PID"), signal).expect("signal Alertmanager");
    }

    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Restarts the process. It loses its alerts, which Prometheus would normally resend.
    pub fn restart(&mut self) {
        self.kill();
        self.process = spawn(self.dir.path(), self.address);
    }
}

impl Drop for Alertmanager {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Records the firing alerts, including silenced ones, until `alive` is dropped. Failed requests
/// are not recorded.
fn record_alerts(address: SocketAddr, alive: &Weak<()>) {
    while alive.strong_count() > 0 {
        if let Ok(response) = send(address, "GET", "/api/v2/alerts", "") {
            alerts::record(&format!("http://{address}"), &response);
        }
        std::thread::sleep(RECORD_INTERVAL);
    }
}

fn spawn(dir: &Path, address: SocketAddr) -> Child {
    let mut child = Command::new(binary().expect("Alertmanager was built"))
        .arg(format!("--config.file={}", dir.join("config.yaml").display()))
        .arg(format!("--storage.path={}", dir.join("data").display()))
        .arg(format!("--web.listen-address={address}"))
        .arg("--cluster.listen-address=")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("start Alertmanager");
    let started = Instant::now();
    while send(address, "GET", "/-/ready", "").is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "Alertmanager is not ready");
        std::thread::sleep(Duration::from_millis(50));
    }
    let ended = child.try_wait().expect("check the process status");
    assert!(ended.is_none(), "another process is listening on {address}: {ended:?}");
    child
}

/// A server that stands in for Alertmanager.
pub struct Stub {
    address: SocketAddr,
    mode: Arc<Mutex<Mode>>,
    last_request: Arc<Mutex<String>>,
}

/// The response that the stub sends.
#[derive(Clone, Debug)]
pub enum Mode {
    /// Sends this status line, these headers and this body, then closes the connection.
    Raw { status: &'static str, headers: String, body: String },
    /// Sends one byte of the body every 500 ms.
    Slow,
    /// Sends an endless list.
    Huge,
}

impl Mode {
    /// A well-formed HTTP response with this body.
    pub fn body(body: &str) -> Self {
        let headers = format!("Content-Length: {}\r\n", body.len());
        Self::Raw { status: "200 OK", headers, body: body.to_owned() }
    }

    /// A response that contains the watchdog alert.
    pub fn healthy() -> Self {
        Self::body(&Self::watchdog())
    }

    pub fn watchdog() -> String {
        json!([{
            "labels": {"alertname": "Watchdog"}, "updatedAt": timestamp_after(Duration::ZERO),
            "status": {"state": "active"},
        }])
        .to_string()
    }
}

impl Stub {
    pub fn start(mode: Mode) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind a port");
        let address = listener.local_addr().expect("get the local address");
        let mode = Arc::new(Mutex::new(mode));
        let last_request = Arc::new(Mutex::new(String::new()));
        let (shared, shared_request) = (mode.clone(), last_request.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let mode = shared.lock().expect("lock the mode").clone();
                if let Mode::Raw { status: "200 OK", body, .. } = &mode {
                    alerts::record(&format!("http://{address}"), body);
                }
                let last_request = shared_request.clone();
                std::thread::spawn(move || drop(respond(stream, mode, &last_request)));
            }
        });
        Self { address, mode, last_request }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the raw text of the last HTTP request.
    pub fn last_request(&self) -> String {
        self.last_request.lock().expect("lock the last request").clone()
    }

    pub fn set(&self, mode: Mode) {
        *self.mode.lock().expect("lock the mode") = mode;
    }
}

fn respond(mut stream: TcpStream, mode: Mode, last_request: &Mutex<String>) -> std::io::Result<()> {
    let mut request = [0; 4096];
    let length = stream.read(&mut request)?;
    *last_request.lock().expect("lock the last request") =
        String::from_utf8_lossy(&request[..length]).into_owned();
    match mode {
        Mode::Raw { status, headers, body } => {
            write!(stream, "HTTP/1.1 {status}\r\n{headers}Connection: close\r\n\r\n{body}")
        }
        Mode::Slow => {
            let body = Mode::watchdog();
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len())?;
            for byte in body.bytes() {
                stream.write_all(&[byte])?;
                std::thread::sleep(Duration::from_millis(500));
            }
            Ok(())
        }
        Mode::Huge => {
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n[")?;
            loop {
                stream.write_all(&[b' '; 65536])?;
            }
        }
    }
}

fn timestamp_after(time: Duration) -> String {
    let time = Utc::now() + TimeDelta::from_std(time).expect("the duration is in range");
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Sends a request. Returns the response body if the status is 200.
fn send(address: SocketAddr, method: &str, path: &str, body: &str) -> Result<String, String> {
    let timeout = Duration::from_secs(10);
    let text = |error: std::io::Error| error.to_string();
    let mut stream = TcpStream::connect_timeout(&address, timeout).map_err(text)?;
    stream.set_read_timeout(Some(timeout)).map_err(text)?;
    let length = body.len();
    // HTTP/1.0 avoids chunked responses.
    write!(
        stream,
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .map_err(text)?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map_err(text)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("incomplete HTTP response")?;
    let is_ok = head.split_whitespace().nth(1) == Some("200");
    if is_ok { Ok(body.to_owned()) } else { Err(response) }
}
