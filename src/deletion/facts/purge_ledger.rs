//! The entries and text format of the ledger that the rolling limit counts. Pure.

use std::fmt::Write as _;

use crate::cluster::ObjectVersion;
use crate::kinds::{DeletionRequest, EntityPhase, TargetKind, Time};

/// How long entries are kept. This is the longest rolling window that a policy can set.
pub(crate) const KEPT_SECONDS: i64 = 604_800;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RollingFacts {
    pub ledger: Ledger,
    /// The number of existing entities of the request's kind.
    pub fleet: i64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Ledger {
    /// The ledger was not read, because neither a plan nor a purge is due.
    #[default]
    NotRead,
    /// The ledger does not exist. Contains evidence of an earlier purge if it should exist.
    Missing(Option<Trace>),
    /// The ledger exists but cannot be read for this reason.
    Unreadable(String),
    Read(ObjectVersion, Vec<Entry>),
}

/// A purge that is recorded in the status of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    pub request: String,
    pub entity: String,
    /// When the purge finished, or `None` if it is in progress.
    pub time: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// When the entry was written, by the API server's clock.
    pub time: Time,
    pub kind: TargetKind,
    pub entity_uid: String,
    pub request_uid: String,
    pub request: String,
}

/// Serializes the ledger with one line per entry, oldest first.
pub(crate) fn write(entries: &[Entry]) -> String {
    let mut entries = entries.to_vec();
    entries.sort();
    let mut text = String::new();
    for e in entries {
        let _ = writeln!(
            text,
            "{} {} {} {} {}",
            e.time, e.kind, e.entity_uid, e.request_uid, e.request
        );
    }
    text
}

/// Parses a ledger. The error names the first invalid line.
pub fn read(text: &str) -> Result<Vec<Entry>, String> {
    text.lines()
        .enumerate()
        .map(|(i, line)| {
            entry(line).ok_or_else(|| format!("line {} is not a valid entry: {line:?}", i + 1))
        })
        .collect()
}

fn entry(line: &str) -> Option<Entry> {
    let parts: Vec<&str> = line.split(' ').collect();
    let [time, kind, entity_uid, request_uid, request] = parts[..] else { return None };
    let kind = [TargetKind::Site, TargetKind::App].into_iter().find(|k| k.to_string() == kind)?;
    let time = serde_json::from_value(time.into()).ok()?;
    let full = [entity_uid, request_uid, request].iter().all(|part| !part.is_empty());
    let [entity_uid, request_uid, request] = [entity_uid, request_uid, request].map(str::to_owned);
    full.then_some(Entry { time, kind, entity_uid, request_uid, request })
}

/// Returns the latest purge that these requests record within the ledger's retention time.
pub(crate) fn trace<'a>(
    requests: impl Iterator<Item = &'a DeletionRequest>,
    now: Time,
) -> Option<Trace> {
    let mut all: Vec<Trace> = requests
        .filter(|request| request.spec.deletes())
        .flat_map(|request| {
            let plan = request.status.as_ref().and_then(|s| s.plan.as_ref());
            let entities = plan.map_or(&[][..], |plan| &plan.entities);
            entities.iter().map(move |entity| (request, entity))
        })
        .filter(|(_, e)| matches!(e.phase, EntityPhase::Purging | EntityPhase::Purged))
        .filter(|(_, e)| e.purged_time.is_none_or(|t| now.seconds_since(t) < KEPT_SECONDS))
        .map(|(request, e)| Trace {
            request: request.metadata.name.clone().unwrap_or_default(),
            entity: e.name.clone(),
            time: e.purged_time,
        })
        .collect();
    all.sort_by_key(|t| (t.time.is_none(), t.time));
    all.pop()
}
