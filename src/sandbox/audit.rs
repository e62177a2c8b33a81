//! Reads the API server's audit log as typed records. Tests use it to check invariants
//! independently of the operator.
//!
//! ```no_run
//! # async fn example(sandbox: reprieve::sandbox::Sandbox) -> anyhow::Result<()> {
//! use std::time::Duration;
//! use reprieve::sandbox::audit;
//!
//! // List all namespace deletions so far.
//! let records = sandbox.audit().read()?;
//! for record in audit::deletes(&records).filter(|record| record.resource == "namespaces") {
//!     println!("{} {} deleted {}", record.time, record.user.name, record.name);
//! }
//! // Wait for the next forbidden request.
//! let mut log = sandbox.audit_from_now()?;
//! let refused = log.find(Duration::from_secs(10), |record| record.code == 403).await?;
//! # Ok(()) }
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bytes::BytesMut;
use chrono::{DateTime, Utc};
use serde_json::Value;

/// The prefix of every audit event.
const EVENT: &str = r#"{"kind":"Event","apiVersion":"audit.k8s.io/"#;
/// The maximum number of bytes per read.
const CHUNK: u64 = 1 << 20;
/// The polling interval at the end of the log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A user as authenticated by the API server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditUser {
    /// The user name.
    pub name: String,
    /// The groups.
    pub groups: Vec<String>,
    /// The token ID or certificate digest. Empty if there is none, as for an impersonated user.
    pub credential: String,
}

/// An audit event, which describes one stage of a request.
#[derive(Clone, Debug)]
pub struct AuditRecord {
    /// The audit ID, which all stages of a request share.
    pub id: String,
    /// When the API server received the request, by its clock.
    pub time: DateTime<Utc>,
    /// The time from the arrival of the request to this stage.
    pub took: Duration,
    /// `ResponseComplete` or `Panic`. A watch also has `ResponseStarted`.
    pub stage: String,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`, …
    pub verb: String,
    /// The path with its query.
    pub uri: String,
    /// The authenticated user.
    pub user: AuditUser,
    /// The impersonated user, if any.
    pub impersonated: Option<AuditUser>,
    /// The `User-Agent` header.
    pub user_agent: String,
    /// The API group. Empty for the core group and for non-resource paths.
    pub group: String,
    /// The plural resource name. Empty for a path such as `/version`.
    pub resource: String,
    /// The subresource, or empty.
    pub subresource: String,
    /// The namespace, or empty.
    pub namespace: String,
    /// The object name. Empty for collections and for generated names.
    pub name: String,
    /// The HTTP status code, or 0 before the response.
    pub code: u16,
    /// The error message, such as a denial by the guard.
    pub message: String,
    /// Whether this was a dry run, according to the query or the delete options.
    pub dry_run: bool,
    /// The annotations that authorization and admission added.
    pub annotations: BTreeMap<String, String>,
    /// The request body. It is logged for deletions and for writes to Reprieve's kinds.
    pub request: Value,
    /// The response body, if it was logged.
    pub response: Value,
}

impl AuditRecord {
    /// Parses one line of the log.
    pub fn parse(line: &str) -> Result<Self> {
        let mut event: Value = line.parse().context("invalid JSON")?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let request = event["requestObject"].take();
        let uri = text(&event["requestURI"]);
        let time = |field: &str| {
            let time = text(&event[field]);
            let parsed = DateTime::parse_from_rfc3339(&time);
            parsed.with_context(|| format!("{field} {time:?} is not an RFC 3339 timestamp"))
        };
        let received = time("requestReceivedTimestamp")?;
        let at_stage = time("stageTimestamp").unwrap_or(received);
        let object = &event["objectRef"];
        let status = &event["responseStatus"];
        let annotations = event["annotations"].as_object();
        Ok(Self {
            id: text(&event["auditID"]),
            time: received.to_utc(),
            took: (at_stage - received).to_std().unwrap_or_default(),
            stage: text(&event["stage"]),
            verb: text(&event["verb"]),
            user: user(&event["user"]),
            impersonated: event["impersonatedUser"]
                .is_object()
                .then(|| user(&event["impersonatedUser"])),
            user_agent: text(&event["userAgent"]),
            group: text(&object["apiGroup"]),
            resource: text(&object["resource"]),
            subresource: text(&object["subresource"]),
            namespace: text(&object["namespace"]),
            name: text(&object["name"]),
            code: status["code"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(0),
            message: text(&status["message"]),
            dry_run: uri.contains("dryRun=") || request["dryRun"].is_array(),
            annotations: annotations
                .into_iter()
                .flatten()
                .map(|(key, value)| (key.clone(), text(value)))
                .collect(),
            uri,
            request,
            response: event["responseObject"].take(),
        })
    }

    /// Returns whether the request succeeded and was not a dry run.
    pub fn is_carried_out(&self) -> bool {
        self.stage == "ResponseComplete" && (200..300).contains(&self.code) && !self.dry_run
    }

    /// Returns whether this is a delete or deletecollection request, successful or not.
    pub fn is_delete(&self) -> bool {
        self.verb == "delete" || self.verb == "deletecollection"
    }

    /// Returns whether this is a write request, successful or not.
    pub fn is_write(&self) -> bool {
        self.is_delete() || ["create", "update", "patch"].contains(&self.verb.as_str())
    }

    /// Returns whether this admission policy or its binding denied the request.
    pub fn is_denied_by(&self, policy: &str) -> bool {
        self.code >= 400 && self.message.contains(&format!("ValidatingAdmissionPolicy '{policy}'"))
    }
}

fn user(value: &Value) -> AuditUser {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let groups = value["groups"].as_array();
    AuditUser {
        name: text(&value["username"]),
        groups: groups.into_iter().flatten().map(text).collect(),
        credential: text(&value["extra"]["authentication.kubernetes.io/credential-id"][0]),
    }
}

/// Returns the successful deletions, without dry runs.
pub fn deletes(records: &[AuditRecord]) -> impl Iterator<Item = &AuditRecord> {
    records.iter().filter(|record| record.is_delete() && record.is_carried_out())
}

/// Counts requests by user agent and minute. The key is the agent up to its first `/` and the start
/// of the minute as a Unix time. A watch is counted when it starts.
pub fn requests_per_minute(records: &[AuditRecord]) -> BTreeMap<(String, i64), usize> {
    let mut counts = BTreeMap::new();
    for record in records {
        let begins = if record.verb == "watch" { "ResponseStarted" } else { "ResponseComplete" };
        if record.stage != begins {
            continue;
        }
        let agent = record.user_agent.split('/').next().unwrap_or_default().to_owned();
        let seconds = record.time.timestamp();
        *counts.entry((agent, seconds - seconds.rem_euclid(60))).or_default() += 1;
    }
    counts
}

/// An incremental reader of the audit log.
///
/// Each read resumes where the previous one ended, and leaves an incomplete line for the next read.
/// After a rotation, the reader finishes the old file and then starts the new one. After a
/// truncation, it starts from the beginning.
#[derive(Debug)]
pub struct AuditLog {
    path: PathBuf,
    /// The open file and its inode number, which reveals a rotation.
    file: Option<(File, u64)>,
    at: u64,
    /// Bytes that have been read but not yet parsed.
    rest: BytesMut,
}

impl AuditLog {
    /// Opens the log at its beginning. The file does not have to exist yet.
    pub fn open(path: &Path) -> Self {
        Self { path: path.to_owned(), file: None, at: 0, rest: BytesMut::new() }
    }

    /// Opens the log after its last complete line. A long line can be visible before its write has ended.
    pub fn open_at_end(path: &Path) -> Result<Self> {
        let mut log = Self::open(path);
        log.attach()?;
        if let Some((file, _)) = &mut log.file {
            log.at = file.seek(SeekFrom::End(0))?;
            let mut byte = [0];
            while log.at > 0 {
                file.read_exact_at(&mut byte, log.at - 1)?;
                if byte == *b"\n" {
                    break;
                }
                log.at -= 1;
            }
            file.seek(SeekFrom::Start(log.at))?;
        }
        Ok(log)
    }

    /// Returns the records written since the last read. They are ordered by completion, not by
    /// [`AuditRecord::time`].
    pub fn read(&mut self) -> Result<Vec<AuditRecord>> {
        let mut records = Vec::new();
        while let Some(record) = self.next()? {
            records.push(record);
        }
        Ok(records)
    }

    /// Returns the next record if a complete line is available.
    fn next(&mut self) -> Result<Option<AuditRecord>> {
        let Some(line) = self.next_line()? else { return Ok(None) };
        let what = || {
            let begin: String = line.chars().take(200).collect();
            format!("invalid audit event in {}: {begin}", self.path.display())
        };
        // A killed API server leaves a partial line, to which the next one appends.
        let last =
            |error| line.rfind(EVENT).map_or(Err(error), |at| AuditRecord::parse(&line[at..]));
        AuditRecord::parse(&line).or_else(last).with_context(what).map(Some)
    }

    /// Waits for the first matching record. Earlier records are skipped, and later ones are left
    /// for the next read.
    pub async fn find(
        &mut self,
        timeout: Duration,
        wanted: impl Fn(&AuditRecord) -> bool,
    ) -> Result<AuditRecord> {
        let deadline = Instant::now() + timeout;
        let mut seen = 0;
        loop {
            while let Some(record) = self.next()? {
                if wanted(&record) {
                    return Ok(record);
                }
                seen += 1;
            }
            if Instant::now() > deadline {
                bail!(
                    "no matching audit record within {timeout:?}; checked {seen} in {}",
                    self.path.display()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns an endless stream of the remaining records. No record is lost while the stream is
    /// not polled.
    pub fn follow(self) -> impl futures::Stream<Item = Result<AuditRecord>> {
        futures::stream::unfold(self, |mut log| async move {
            loop {
                match log.next() {
                    Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
                    found => return Some((found.transpose()?, log)),
                }
            }
        })
    }

    /// Opens the file if it exists and is not open yet.
    fn attach(&mut self) -> Result<()> {
        if self.file.is_some() {
            return Ok(());
        }
        match File::open(&self.path) {
            Ok(file) => {
                let inode = file.metadata()?.ino();
                self.file = Some((file, inode));
                self.at = 0;
                Ok(())
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot read {}", self.path.display()))
            }
        }
    }

    fn was_rotated(&self) -> bool {
        let live = fs::metadata(&self.path).map(|live| live.ino());
        self.file.as_ref().is_some_and(|(_, inode)| live.is_ok_and(|live| live != *inode))
    }

    /// Reads up to one chunk into the buffer and returns whether there was new data.
    fn fill(&mut self) -> Result<bool> {
        let Some((file, _)) = &mut self.file else { return Ok(false) };
        if file.metadata()?.len() < self.at {
            self.at = 0;
            self.rest.clear();
        }
        file.seek(SeekFrom::Start(self.at))?;
        let mut chunk = Vec::new();
        file.take(CHUNK).read_to_end(&mut chunk)?;
        self.at += chunk.len() as u64;
        self.rest.extend_from_slice(&chunk);
        Ok(!chunk.is_empty())
    }

    fn next_line(&mut self) -> Result<Option<String>> {
        loop {
            self.attach()?;
            if let Some(end) = self.rest.iter().position(|&byte| byte == b'\n') {
                let line = self.rest.split_to(end + 1);
                return Ok(Some(String::from_utf8_lossy(&line).trim_end().to_owned()));
            }
            if self.fill()? {
                continue;
            }
            if !self.was_rotated() {
                return Ok(None);
            }
            // Switch files only after the old one has been read to its end.
            self.file = None;
            self.rest.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_the_partial_line_of_a_killed_server() {
        let time = "2026-01-01T00:00:00Z";
        let complete = format!(
            r#"{EVENT}v1","verb":"delete","requestReceivedTimestamp":"{time}","stageTimestamp":"{time}"}}"#
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("{}{complete}\n", &complete[..60])).unwrap();
        assert_eq!(AuditLog::open(file.path()).read().unwrap()[0].verb, "delete");
        fs::write(&file, format!("{}\n", &complete[..60])).unwrap();
        assert!(AuditLog::open(file.path()).read().is_err(), "a partial line alone is invalid");
    }
}
