//! The gateway and movers as local processes, on a real S3 server.

#![allow(dead_code, reason = "the tests and the benchmark each use some of the helpers")]

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use reprieve::data::report::Report;
use reprieve::data::ticket::{Access, KEY_BYTES, TicketKey};
use reprieve::sandbox::{WAIT_TIMEOUT, binaries, free_address};
use reprieve::store::Repository;

use super::s3::{self, S3};
use crate::tools::{outside_home, run_checked};

const REPRIEVE: &str = env!("CARGO_BIN_EXE_reprieve");
const KEY: [u8; KEY_BYTES] = [7; KEY_BYTES];

pub struct Gateway {
    pub s3: S3,
    pub process: Child,
    dir: tempfile::TempDir,
    address: SocketAddr,
    pub restic: PathBuf,
}

fn repository(site: &str) -> Repository {
    Repository::new(site, "g1")
}

/// Returns a ticket for a site's repository that expires after this many seconds.
pub fn ticket(site: &str, access: Access, seconds: i64) -> String {
    let key = TicketKey::new(&KEY).expect("a long key");
    key.issue(&repository(site), access, chrono::Utc::now().timestamp() + seconds)
}

fn spawn(s3: &S3, dir: &Path, address: SocketAddr) -> Child {
    let mut gateway = Command::new(REPRIEVE);
    gateway.args(["gateway", "--store-url=s3://backups/reprieve", &format!("--listen={address}")]);
    gateway.arg("--ticket-key-file").arg(dir.join("key")).envs(s3::settings(s3.address()));
    // The chart sets this too.
    gateway.env("MALLOC_MMAP_THRESHOLD_", "1048576").stderr(Stdio::null());
    let (child, started) = (gateway.spawn().expect("start the gateway"), Instant::now());
    while TcpStream::connect(address).is_err() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the gateway is not listening");
        std::thread::sleep(Duration::from_millis(20));
    }
    child
}

impl Gateway {
    /// Returns `None` and says why if the S3 server cannot be built.
    pub fn start() -> Option<Self> {
        let (s3, restic) = (S3::start()?, binaries::restic().expect("build restic"));
        let (dir, address) = (tempfile::tempdir().ok()?, free_address().expect("a free port"));
        fs::write(dir.path().join("key"), KEY).expect("write the key");
        Some(Self { process: spawn(&s3, dir.path(), address), s3, dir, address, restic })
    }

    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    pub fn restart(&mut self) {
        self.kill();
        self.process = spawn(&self.s3, self.dir.path(), self.address);
    }

    /// Returns the directory with the files of a site's repository.
    pub fn files(&self, site: &str) -> PathBuf {
        self.s3.bucket().join("reprieve").join(repository(site).directory())
    }

    /// Returns restic with the credentials of the store, and without the gateway.
    pub fn direct(&self, site: &str) -> Command {
        let (server, directory) = (self.s3.address(), repository(site).directory());
        let mut restic = Command::new(&self.restic);
        restic.env("RESTIC_REPOSITORY", format!("s3:http://{server}/backups/reprieve/{directory}"));
        restic.envs(s3::settings(server)).env("AWS_DEFAULT_REGION", "us-east-1");
        restic.env("RESTIC_PASSWORD", site).env("RESTIC_CACHE_DIR", self.new_directory());
        restic
    }

    pub fn create_repository(&self, site: &str) {
        run_checked(self.direct(site).arg("init"));
    }

    /// Sends one file as restic does, and returns the status of the response.
    pub async fn upload(&self, site: &str, name: &str, content: &'static [u8]) -> u16 {
        let url = format!("http://{}/{}/{name}", self.address, repository(site));
        let client = reqwest::Client::builder().no_proxy().build().expect("a client");
        let request =
            client.post(url).basic_auth("ticket", Some(ticket(site, Access::Append, 600)));
        request.body(content).send().await.expect("a response").status().as_u16()
    }

    /// Returns restic as a tenant's hook could run it.
    pub fn restic(&self, site: &str, ticket: &str) -> Command {
        self.client(&self.restic, site, ticket)
    }

    fn client(&self, program: &Path, site: &str, ticket: &str) -> Command {
        let mut client = Command::new(program);
        let url = format!("rest:http://{}/{}/", self.address, repository(site));
        client.env("RESTIC_REPOSITORY", url).env("RESTIC_PASSWORD", site);
        client.env("RESTIC_REST_USERNAME", "ticket").env("RESTIC_REST_PASSWORD", ticket);
        client.env("RESTIC_CACHE_DIR", self.new_directory());
        client
    }

    /// Returns an empty directory, which is deleted with the gateway.
    pub fn new_directory(&self) -> PathBuf {
        tempfile::tempdir_in(self.dir.path()).expect("a directory").keep()
    }

    /// Prepares a mover for the volume `root/data`. `wrapper` is a command that runs it.
    pub fn mover(&self, site: &str, root: &Path, wrapper: &[&str], args: &[&str]) -> Mover {
        let access = if args[0] == "backup" { Access::Append } else { Access::Read };
        let mut command = self.client(Path::new("env"), site, &ticket(site, access, 86_400));
        let report = self.new_directory().join("report");
        let [reprieve, restic] = [Path::new(REPRIEVE), &self.restic].map(|program| match wrapper {
            ["setpriv", ..] => outside_home(program, &self.new_directory()),
            _ => program.to_owned(),
        });
        command.args(wrapper).arg(reprieve).arg("move").args(args).arg("--root").arg(root);
        command.arg("--restic").arg(restic).arg("--report").arg(&report);
        Mover { command, report }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.kill();
    }
}

pub struct Mover {
    pub command: Command,
    report: PathBuf,
}

impl Mover {
    /// Runs the mover, and returns its exit code, its report and its log.
    pub fn run(mut self) -> (i32, Report, String) {
        let output = self.command.output().expect("start the mover");
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        let report = fs::read(&self.report).unwrap_or_else(|_| panic!("no report: {log}"));
        (output.status.code().unwrap_or(-1), serde_json::from_slice(&report).expect("JSON"), log)
    }

    /// Runs a mover that must copy a volume.
    #[track_caller]
    pub fn copied(self) -> reprieve::kinds::CopyContent {
        match self.run() {
            (0, Report::Copied(content), _) => content,
            other => panic!("the mover has failed: {other:?}"),
        }
    }

    /// Runs a mover that must fill a volume.
    #[track_caller]
    pub fn restored(self) {
        let (code, report, log) = self.run();
        assert_eq!((code, report), (0, Report::Done), "{log}");
    }
}
