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
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::own_entry;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Error, Loop, Result, describe};
use crate::journal::record::queue::{FULL, Record, offer};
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
                Ok(Some(previous)) if is_too_deep(&previous) => {
                    self.recorder.add_change_gap(&change.record, change.record.too_deep())
                }
                Ok(Some(previous)) => self.queue(&change, &previous).await,
                Err(missing) => self.recorder.lose_change(&change.record, missing.cause()),
            }
            changes.backlog.lock().mark_read();
        }

        let is_on = !coverage.lock().changes.since.is_empty();
        if is_on && Instant::now() >= self.probe_due {
            let error = probe(&ctx.client).await.err().and_then(|it| it.error());
            ctx.failures().record(Self::NAME, "Namespace", error.as_ref());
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

    async fn queue(&self, change: &Change, previous: &Value) {
        let is_busy = change.record.content == journal::BUSY;
        // Scaling and the removal of a field leave no time in the object.
        let written = change.written.filter(|time| !is_busy && Some(*time) > last_write(previous));
        let time = written.into_iter().fold(change.record.time, Time::min);
        let is_repair = !is_busy
            && (change.own_write > own_write(previous)
                || self.recorder.ctx.journal.was_repaired(previous));
        let content = if is_repair { journal::REPAIRS } else { change.record.content };
        let record = Record { time, content, ..change.record.clone() };

        let Recorder { changes, coverage, .. } = &*self.recorder;
        match offer(&changes.queue, &changes.flush, &record, JsonText::of(previous)).await {
            true => coverage.lock().changes.count += 1,
            false => self.recorder.lose_change(&record, FULL),
        }
    }
}

pub fn version_of(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

/// Returns when the operator itself last wrote an object.
pub fn own_write(object: &Value) -> Option<Time> {
    serde_json::from_value(own_entry(object)?["time"].clone()).ok()
}

pub fn last_write(live: &Value) -> Option<Time> {
    let entries = live["metadata"]["managedFields"].as_array()?.iter();
    let writes = entries.filter(|entry| entry["subresource"] != "status");
    writes.filter_map(|entry| serde_json::from_value(entry["time"].clone()).ok()).max()
}

/// Returns the previous version, unless the change was routine.
async fn read_if_needed(client: &Client, change: &Change) -> Result<Option<Value>, Missing> {
    let Change { record, after, .. } = change;
    let previous = read_patiently(client, change).await?;
    let before = Content::of(&previous);

    // After an error, the change is recorded. An undo asks again.
    let asked =
        tokio::time::timeout(READ_TIMEOUT, is_autoscaled(client, &record.key, after.replicas));
    let is_autoscaled = after.is_scaled_from(&before) && matches!(asked.await, Ok(Ok(true)));
    Ok((record.content == journal::BUSY || after.differs_from(&before, is_autoscaled))
        .then_some(previous))
}

async fn read_patiently(client: &Client, change: &Change) -> Result<Value, Missing> {
    let version = change.version.and_then(|it| it.checked_sub(1)).ok_or(Missing::Unsupported)?;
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
        it["metadata"]["uid"] == uid && version_of(it).is_some_and(|its| its <= version)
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

/// Finds an API server without a history before the first change does.
async fn probe(client: &Client) -> Result<(), Missing> {
    let kind = api_kind("v1", "Namespace", "namespaces", false);
    let key = ObjectKey::new("", "Namespace", None, names::OPERATOR_NAMESPACE);
    let latest = version_of(&list(client, &kind, &key, None).await?);
    let earlier = latest.and_then(|it| it.checked_sub(1)).ok_or(Missing::Unsupported)?;

    let answered = version_of(&list(client, &kind, &key, Some(earlier)).await?);
    if answered == Some(earlier) { Ok(()) } else { Err(Missing::Unsupported) }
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
