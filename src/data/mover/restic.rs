//! Runs restic, and turns its failures into causes that name no file.

use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use serde_json::Value;

use super::progress;
use crate::data::report::{Cause, Failure};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// The directory of a volume, in a Pod and in a restic snapshot. A backup of `.` would lose the owner
/// and the mode of the volume's root.
pub const VOLUME: &str = "data";

pub const UNAVAILABLE: &str = "the gateway or the backup store is unavailable; see kubectl logs \
    deployment/reprieve-gateway -n reprieve-system";
pub const DAMAGED: &str = "the data in the backup store is damaged or missing";
pub const WRONG_VOLUME: &str = "the names, owners, modes or attributes on the new volume differ from the \
    backup; use a StorageClass whose volumes start empty and can keep them (--storage-class)";
/// The exit code of a backup that has written a snapshot without some files.
const INCOMPLETE: i32 = 3;
/// restic has buffers for each thread, and would start one thread for each core of a large node.
const MAX_THREADS: usize = 4;
const UNREADABLE: &str = "a file on the volume cannot be read";

/// Texts in restic's errors, and what they mean. The first row that matches any line wins. An outage
/// comes before damage, because restic also reports a file that it cannot download as damaged.
const CAUSES: [(&[&str], Cause, &str); 10] = [
    (
        &["no space left on device", "disk quota exceeded"],
        Cause::Full,
        "the volume is full; provide a larger one, free space in its storage system, or choose another \
         StorageClass (--storage-class)",
    ),
    (&["operation not permitted", "operation not supported"], Cause::Permanent, WRONG_VOLUME),
    (
        &["401 Unauthorized", "(401)"],
        Cause::Transient,
        "the gateway rejected the ticket, which may have expired",
    ),
    (&["403 Forbidden", "(403)"], Cause::Permanent, "the gateway is read-only"),
    (
        &["(507)"],
        Cause::Permanent,
        "the gateway refused a file, because it is too large or the backup store changed it",
    ),
    (
        &[
            "(502)",
            "(503)",
            "(408)",
            "dial tcp",
            "connection reset",
            "client.Do",
            "Decode: unexpected EOF",
        ],
        Cause::Transient,
        UNAVAILABLE,
    ),
    // A bucket that is still being copied or undeleted looks like this, so it is not marked as damaged.
    (
        &["repository does not exist"],
        Cause::Permanent,
        "the repository is missing from the backup store",
    ),
    (
        &[
            "Unknown blob",
            "unknown blob",
            "not found in repository",
            "not found in index",
            "<index/",
        ],
        Cause::IndexDamage,
        "an index of the repository is damaged or missing, so its files may all be intact; rebuild it with \
         `restic repair index` (docs/reference/volumes.md#damaged-copies)",
    ),
    (
        &[
            "ciphertext verification failed",
            "repository contains errors",
            "invalid data returned",
            "wrong password",
            "> does not exist",
            "(416)",
        ],
        Cause::Damage,
        DAMAGED,
    ),
    (&["at least one source file could not be read"], Cause::Permanent, UNREADABLE),
];

#[derive(Clone)]
pub struct Restic {
    pub program: PathBuf,
    /// The working directory.
    pub directory: PathBuf,
    /// Whether files may vanish while they are being read.
    pub is_live: bool,
    /// Variables in addition to those of this process.
    pub environment: BTreeMap<String, String>,
}

/// Returns the path of restic in the image, which is beside this program.
pub fn beside_this_program() -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name("restic")
}

pub fn permanent(message: impl Into<String>) -> Failure {
    Failure::new(Cause::Permanent, message)
}

pub fn unreadable(error: &std::io::Error) -> Failure {
    Failure::new(Cause::Permanent, format!("{UNREADABLE}: {}", error.kind()))
}

impl Restic {
    /// Runs restic with `--json`, and returns the values that it prints. Only the exit code 0 counts,
    /// because restic also writes a snapshot when it could not read every file. The exception is a file that has
    /// vanished from a volume in use.
    pub fn run(&self, args: &[impl AsRef<OsStr>]) -> Result<Vec<Value>, Failure> {
        self.run_and_list(args).0
    }

    /// Like [`Restic::run`], but also returns the paths that restic could not restore. There are none unless restic has
    /// reached its summary, because it does not name the files that it never got to.
    pub fn run_and_list(
        &self,
        args: &[impl AsRef<OsStr>],
    ) -> (Result<Vec<Value>, Failure>, BTreeSet<String>) {
        let mut failed = BTreeSet::new();
        (self.execute(args, &mut failed), failed)
    }

    /// Returns everything that restic prints for people, whether or not it succeeds.
    pub fn transcript(&self, args: &[&str]) -> Result<String, Failure> {
        let output = self.command().args(args).output();
        let output = output.map_err(|error| cannot_run(&self.program, &error))?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].join(&b'\n')).into_owned())
    }

    fn command(&self) -> Command {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut restic = Command::new(&self.program);
        restic.current_dir(&self.directory).env("GOMAXPROCS", cores.min(MAX_THREADS).to_string());
        restic.envs(&self.environment);
        restic
    }

    /// Runs restic with `--json`, and passes its output to `read`, which returns false to stop it early. It logs
    /// nothing, because restic's errors can have the names of files.
    pub fn read(
        &self,
        args: &[impl AsRef<OsStr>],
        read: impl FnOnce(&mut dyn Read) -> io::Result<bool>,
    ) -> Result<(), Failure> {
        let mut restic = self.spawn(args)?;
        let (stdout, stderr) = restic.stdout.take().zip(restic.stderr.take()).expect("two pipes");

        let (is_read, cause) = std::thread::scope(|threads| {
            let cause = threads.spawn(|| lines(stderr).filter_map(|line| cause_of(&line)).min());
            let mut output = BufReader::new(stdout);
            let is_read = read(&mut output);
            match is_read {
                Ok(false) => drop(restic.kill()),
                _ => drop(io::copy(&mut output, &mut io::sink())),
            }
            (is_read, cause.join().expect("reading lines does not panic"))
        });
        let status = restic.wait().map_err(|error| cannot_run(&self.program, &error))?;

        match is_read {
            Ok(is_whole) if status.success() || !is_whole => Ok(()),
            Err(_) if status.success() => Err(permanent("restic has printed an invalid list")),
            _ => Err(failure_of(status, cause)),
        }
    }

    fn spawn(&self, args: &[impl AsRef<OsStr>]) -> Result<Child, Failure> {
        let mut restic = self.command();
        restic.args(["--json", "--quiet"]).args(args);
        // Each clone of a volume is another device, which would otherwise change every directory.
        restic.env("RESTIC_FEATURES", "device-id-for-hardlinks");
        restic.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        restic.spawn().map_err(|error| cannot_run(&self.program, &error))
    }

    fn execute(
        &self,
        args: &[impl AsRef<OsStr>],
        failed: &mut BTreeSet<String>,
    ) -> Result<Vec<Value>, Failure> {
        let mut restic = self.spawn(args)?;
        let (stdout, stderr) = restic.stdout.take().zip(restic.stderr.take()).expect("two pipes");
        progress::RESTIC.store(restic.id(), Ordering::Relaxed);
        let mut vanished = BTreeSet::new();
        let (values, cause) = std::thread::scope(|threads| {
            let errors = threads.spawn(|| {
                let lines = lines(stderr).inspect(|line| eprintln!("{line}"));
                let lines = lines.inspect(|line| vanished.extend(has_vanished(line)));
                lines
                    .inspect(|line| failed.extend(item_of(line)))
                    .filter_map(|line| cause_of(&line))
                    .min()
            });
            let lines = BufReader::new(stdout).split(b'\n').map_while(Result::ok);
            let values: Vec<Value> =
                lines.filter_map(|it| serde_json::from_slice(&it).ok()).collect();
            (values, errors.join().expect("reading lines does not panic"))
        });
        let status = restic.wait().map_err(|error| cannot_run(&self.program, &error))?;
        if values.iter().all(|it| it["message_type"] != "summary") {
            failed.clear();
        }
        match () {
            () if status.success() => Ok(values),
            () if self.is_live
                && status.code() == Some(INCOMPLETE)
                && vanished == [true].into() =>
            {
                Ok(values)
            }
            () => Err(failure_of(status, cause)),
        }
    }
}

fn lines(stream: impl Read) -> impl Iterator<Item = String> {
    let lines = BufReader::new(stream).split(b'\n').map_while(Result::ok);
    lines.map(|line| String::from_utf8_lossy(&line).into_owned())
}

/// `cause` is a row of [`CAUSES`].
fn failure_of(status: ExitStatus, cause: Option<usize>) -> Failure {
    match cause.map(|row| CAUSES[row]) {
        Some((_, cause, message)) if status.code().is_some() => Failure::new(cause, message),
        _ => Failure::new(Cause::Transient, format!("restic ended with {status}")),
    }
}

/// Returns the pattern that matches only this text.
pub fn literal(text: &str) -> String {
    let escaped = |c| ['*', '?', '[', '\\'].contains(&c).then_some('\\').into_iter().chain([c]);
    text.chars().flat_map(escaped).collect()
}

fn cannot_run(program: &Path, error: &std::io::Error) -> Failure {
    let why =
        format!("cannot run {}: {error}; build the image with cargo image", program.display());
    Failure::new(Cause::Permanent, why)
}

/// If the line is an error about a file, returns whether that file is gone. The cause comes after the tenant's file name.
fn has_vanished(line: &str) -> Option<bool> {
    let value: Value = serde_json::from_str(line).ok()?;
    let message = value["error"]["message"].as_str().unwrap_or_default();
    (value["message_type"] == "error").then(|| message.ends_with(": no such file or directory"))
}

/// Returns the path that an error of a restore is about.
fn item_of(line: &str) -> Option<String> {
    let value: Value = serde_json::from_str(line).ok()?;
    value["item"].as_str().filter(|_| value["during"] == "restore").map(str::to_owned)
}

/// Returns the row of [`CAUSES`] for a line of restic's errors.
fn cause_of(line: &str) -> Option<usize> {
    // Decode the JSON, in which Go escapes `<` and `>`.
    let value: Value = serde_json::from_str(line).unwrap_or_default();
    let message = value["message"].as_str().or(value["error"]["message"].as_str());
    // The message of a backup's error is about a source file, whose name a tenant chooses.
    if value["message_type"] == "error"
        && matches!(value["during"].as_str(), Some("archival" | "scan"))
    {
        return None;
    }
    // A tenant's file name must not decide the cause either.
    let text = message
        .unwrap_or(line)
        .replace(value["item"].as_str().filter(|it| it.len() > 1).unwrap_or("\0"), "");
    CAUSES.iter().position(|(texts, ..)| texts.iter().any(|it| text.contains(it)))
}
