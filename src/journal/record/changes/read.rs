//! Reads the version that each change has overwritten, and queues those in the order of their events.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use kube::Client;
use kube::api::{ListParams, VersionMatch};
use serde_json::{Value, json};

use super::backlog::Change;
use crate::cluster::client::depth::is_too_deep;
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{created_by_us, last_write, own_entry};
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Error, Loop, Result, describe};
use crate::journal::details::{Details, Writer, earliest, revision_of};
use crate::journal::record::queue::{FULL, Item, Record, offer};
use crate::journal::record::recorder::Recorder;
use crate::kinds::{Time, names};
use crate::store::journal;

const MAX_IN_FLIGHT: usize = 8;
const MAX_PER_PASS: usize = 256;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
/// A failed read is repeated until its event is this old.
const PATIENCE: Duration = Duration::from_secs(10);
/// By default, the API server keeps its history for no longer than this.
const MAX_HISTORY: Duration = Duration::from_secs(600);
const TICK: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_secs(600);
const OPERATION: &str = "read an earlier version for spec.recycleBin.changes";

/// Why a previous version is unknown.
#[derive(Debug, PartialEq)]
enum Missing {
    Compacted,
    Unsupported,
    Failed(String),
}

impl Missing {
    fn cause(&self) -> &'static str {
        match self {
            Self::Compacted => "the API server had compacted its history",
            Self::Unsupported => "the API server does not serve exact resource versions",
            Self::Failed(_) => "a read from the API server failed",
        }
    }

    /// Returns the error for `doctor`. A compaction needs no repair.
    fn error(&self) -> Option<Error> {
        match self {
            Self::Compacted => None,
            Self::Unsupported => Some(Error::other(OPERATION, self.cause())),
            Self::Failed(why) => Some(Error::other(OPERATION, why.clone())),
        }
    }
}

/// The versions around an event. `before` is null for a creation, and `after` if it cannot be read.
struct Write {
    before: Value,
    after: Value,
}

impl Write {
    fn stored(&self) -> &Value {
        if self.before.is_null() { &self.after } else { &self.before }
    }
}

pub struct Reader {
    recorder: Arc<Recorder>,
    probe_due: Instant,
}

impl Loop for Reader {
    /// The subjects of its failures are kinds.
    const NAME: &str = "journal-history";

    async fn reconcile(&mut self) -> Result<Duration> {
        let Recorder { ctx, changes, coverage, .. } = &*self.recorder;
        let unread = changes.backlog.lock().unread(MAX_PER_PASS);
        let pause = if unread.len() == MAX_PER_PASS { Duration::ZERO } else { TICK };

        let reads: Vec<_> = unread
            .into_iter()
            .map(|change| async move { (read_if_needed(&ctx.client, &change).await, change) })
            .collect();
        let mut reads = stream::iter(reads).buffered(MAX_IN_FLIGHT);
        while let Some((previous, change)) = reads.next().await {
            let error = previous.as_ref().err().and_then(Missing::error);
            ctx.failures().record(Self::NAME, &change.record.key.qualified_kind(), error.as_ref());
            match previous {
                Ok(None) => {}
                Ok(Some(write)) if is_too_deep(write.stored()) => {
                    self.recorder.add_change_gap(&change.record, change.record.too_deep())
                }
                Ok(Some(write)) => self.queue(&change, &write).await,
                Err(missing) => self.recorder.lose_change(&change.record, missing.cause()),
            }
            changes.backlog.lock().mark_read();
        }

        let is_on = !coverage.lock().changes.since.is_empty();
        if is_on && Instant::now() >= self.probe_due {
            let error = probe(&ctx.client).await.err().and_then(|it| it.error());
            ctx.failures().record(Self::NAME, "Lease", error.as_ref());
            self.probe_due = Instant::now() + if error.is_some() { TICK } else { PROBE_INTERVAL };
        }
        ctx.failures().retain(Self::NAME, |_, attempt| is_on && attempt.elapsed() < PROBE_INTERVAL);
        Ok(pause)
    }

    async fn woken(&mut self) {
        self.recorder.changes.unread.notified().await;
    }
}

impl Reader {
    pub fn new(recorder: Arc<Recorder>) -> Self {
        Self { recorder, probe_due: Instant::now() }
    }

    async fn queue(&self, change: &Change, write: &Write) {
        let Recorder { ctx, changes, coverage, .. } = &*self.recorder;
        let Write { before, after } = write;
        let arrival = change.record.time;

        // Scaling and the removal of a field leave no time in the object.
        let is_busy = change.record.content == journal::BUSY;
        let is_exact = |time: &Time| {
            !is_busy
                && change.replays_since.is_some_and(|since| *time >= since)
                && Some(*time) > last_write(before)
        };
        let written = last_write(after).filter(is_exact);
        let mut record =
            Record { time: written.into_iter().fold(arrival, Time::min), ..change.record.clone() };

        let earliest =
            earliest(before, change.replays_since, arrival).filter(|_| written.is_none());
        let mut details = Details::default();
        if !after.is_null() && !is_too_deep(after) {
            details = Details::of_write(before, after, earliest.unwrap_or(record.time));
        }
        details.earliest = earliest;

        let is_own = match before {
            Value::Null => created_by_us(after, ""),
            _ => change.own_write > own_write(before) || ctx.journal.was_repaired(before),
        };
        if is_own {
            details.writer = Writer::Reprieve(change.restore.clone());
        }
        if is_own && record.content == journal::CHANGES {
            record.content = journal::REPAIRS;
        }

        let item = match is_own && before.is_null() {
            true => Item::new(&without_content(after), &details),
            false => Item::new(write.stored(), &details),
        };
        match offer(&changes.queue, &changes.flush, &record, item).await {
            true => coverage.lock().changes.count += 1,
            false => self.recorder.lose_change(&record, FULL),
        }
    }
}

/// The store already has the content of what a Restore creates.
fn without_content(live: &Value) -> Value {
    let kept =
        ["name", "namespace", "uid", "resourceVersion", "creationTimestamp", "ownerReferences"];
    let metadata: Value =
        kept.into_iter().filter_map(|it| Some((it, live["metadata"].get(it)?.clone()))).collect();
    json!({ "apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata })
}

/// Returns when the operator itself last wrote an object.
pub fn own_write(object: &Value) -> Option<Time> {
    serde_json::from_value(own_entry(object)?["time"].clone()).ok()
}

/// Returns nothing for a routine change.
async fn read_if_needed(client: &Client, change: &Change) -> Result<Option<Write>, Missing> {
    let Change { record, after, .. } = change;
    if record.content == journal::CREATIONS {
        return Ok(Some(Write { before: Value::Null, after: read_result(client, change).await? }));
    }

    let previous =
        read_patiently(client, change, change.version.and_then(|it| it.checked_sub(1))).await?;
    let before = Content::of(&previous);

    // After an error, the change is recorded. An undo asks again.
    let asked =
        tokio::time::timeout(READ_TIMEOUT, is_autoscaled(client, &record.key, after.replicas));
    let is_autoscaled = after.is_scaled_from(&before) && matches!(asked.await, Ok(Ok(true)));
    if record.content != journal::BUSY && !after.differs_from(&before, is_autoscaled) {
        return Ok(None);
    }
    Ok(Some(Write {
        before: previous,
        after: read_result(client, change).await.unwrap_or_default(),
    }))
}

async fn read_result(client: &Client, change: &Change) -> Result<Value, Missing> {
    match change.live.as_ref().and_then(|it| it.read()) {
        Some(live) => Ok(live),
        None => read_patiently(client, change, change.version).await,
    }
}

async fn read_patiently(
    client: &Client,
    change: &Change,
    version: Option<u64>,
) -> Result<Value, Missing> {
    let version = version.ok_or(Missing::Unsupported)?;
    let age = || change.arrival.instant.elapsed();
    while age() < MAX_HISTORY {
        match list(client, &change.kind, &change.record.key, Some(version)).await {
            Err(Missing::Failed(_)) if age() < PATIENCE => tokio::time::sleep(RETRY).await,
            listed => return only_object(listed?, &change.kind, &change.uid, version),
        }
    }
    Err(Missing::Compacted)
}

/// A server that ignores the requested version answers with the changed object, or with none.
fn only_object(mut list: Value, kind: &Kind, uid: &str, version: u64) -> Result<Value, Missing> {
    let is_previous = |it: &Value| {
        it["metadata"]["uid"] == uid && revision_of(it).is_some_and(|its| its <= version)
    };
    let mut object = list
        .pointer_mut("/items/0")
        .map(Value::take)
        .filter(is_previous)
        .ok_or(Missing::Unsupported)?;
    object["apiVersion"] = json!(kind.resource.api_version);
    object["kind"] = json!(kind.resource.kind);
    Ok(object)
}

/// Finds an API server without a history before the first change does. A list repeats the requested version even if
/// the database has ignored it, so this asks for the leader's Lease as it was before its last renewal.
async fn probe(client: &Client) -> Result<(), Missing> {
    let kind = api_kind("coordination.k8s.io/v1", "Lease", "leases", true);
    let key = ObjectKey::new(
        "coordination.k8s.io",
        "Lease",
        Some(names::OPERATOR_NAMESPACE),
        names::LEASE,
    );
    let read =
        async |version| Ok(revision_of(&list(client, &kind, &key, version).await?["items"][0]));

    let Some(latest) = read(None).await? else { return Ok(()) };
    let earlier = read(Some(latest.saturating_sub(1))).await?;
    if earlier < Some(latest) { Ok(()) } else { Err(Missing::Unsupported) }
}

/// Lists one name, because a GET cannot ask for an exact version.
async fn list(
    client: &Client,
    kind: &Kind,
    key: &ObjectKey,
    version: Option<u64>,
) -> Result<Value, Missing> {
    let name = key.name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    let mut params = ListParams::default().fields(&format!("metadata.name={name}"));
    if let Some(version) = version {
        params = params.at(&version.to_string()).matching(VersionMatch::Exact);
    }
    let request = kube::core::Request::new(kind.path(key.namespace.as_deref())).list(&params);
    let request = request.map_err(|error| Missing::Failed(error.to_string()))?;

    match tokio::time::timeout(READ_TIMEOUT, client.request(request)).await {
        Ok(Err(kube::Error::Api(status))) if status.code == 410 => Err(Missing::Compacted),
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 400 | 405 | 422 | 501) => {
            Err(Missing::Unsupported)
        }
        Ok(answer) => answer.map_err(|error| Missing::Failed(describe(&error))),
        Err(_) => Err(Missing::Failed("the API server does not respond".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_version_of_the_same_object_is_accepted() {
        let kind = api_kind("v1", "Secret", "secrets", true);
        let answer = |uid: &str, version: &str| {
            let list = json!({"items": [{"metadata": {"uid": uid, "resourceVersion": version}}]});
            only_object(list, &kind, "a", 9).map(|mut it| it["kind"].take())
        };

        assert_eq!(answer("a", "9"), Ok(json!("Secret")));
        for (uid, version) in [("a", "10"), ("b", "5"), ("a", "opaque")] {
            assert_eq!(answer(uid, version), Err(Missing::Unsupported));
        }
    }
}
