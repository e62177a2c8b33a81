//! Records creations, and both versions of each change. The previous one comes from the API server's history.
//!
//! Changes have their own backlog, queue, writer and gaps, so a watch never waits for them.

mod backlog;
mod flush;
mod known;
mod read;
pub mod state;

use std::sync::Arc;
use std::time::Instant;

use kube::api::WatchEvent;
use serde_json::Value;

use self::backlog::Change;
pub use self::flush::ChangeFlusher;
pub use self::read::Reader;
use super::metrics::JournalMetrics;
use super::queue::Record;
use super::recorder::Recorder;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::gaps::{Arrival, CREATION_LOST, Gap, merge};
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{created_by_us, is_controlled};
use crate::cluster::objects::routine::changes::{BUSY_SECONDS, Content};
use crate::cluster::objects::transient::{has_recorded_changes, is_undoable};
use crate::journal::details::revision_of;
use crate::journal::facts::Instance;
use crate::kinds::{Time, names};
use crate::store::journal;

/// Whether a new object is somebody's work, and does not merely follow from another one. A
/// cluster-scoped object also looks new when it gets the label of a Site.
fn is_tenants(key: &ObjectKey, live: &Value) -> bool {
    let comes_with_namespace =
        key.name == names::APP_ACCOUNT || key.is("", "ServiceAccount") && key.name == "default";
    key.namespace.is_some() && !comes_with_namespace && !is_controlled(live)
}

impl Recorder {
    /// Adds an event to the backlog, if it may be a creation or a change that is not routine.
    pub fn notice_change(
        &self,
        event: &WatchEvent<Value>,
        kind: &Arc<Kind>,
        replays_since: Option<Time>,
    ) {
        let (WatchEvent::Added(live) | WatchEvent::Modified(live) | WatchEvent::Deleted(live)) =
            event
        else {
            return;
        };
        let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
        let exists = !matches!(event, WatchEvent::Deleted(_))
            && live["metadata"]["deletionTimestamp"].is_null();
        let is_creation = matches!(event, WatchEvent::Added(_));
        // This has no content, and shows that a deletion was undone. It is kept wherever deletions are.
        let is_own_creation = is_creation && created_by_us(live, "");
        let kept_like = if is_own_creation { journal::JOURNAL } else { journal::CHANGES };
        let Some(record) = self.change_record(live, kept_like).filter(|_| exists) else {
            return self.changes.known.lock().forget(uid);
        };

        let after = Content::of(live);
        let file = self.changes.known.lock().update(uid, after, record.time);
        let restore = self.ctx.journal.restore_of(&record.site.name, &record.key);
        let content = match file {
            // A restarted operator no longer knows its Restores.
            _ if is_own_creation
                && (restore.is_some()
                    || replays_since.is_some() && is_tenants(&record.key, live)) =>
            {
                journal::CREATIONS
            }
            _ if is_creation && !is_own_creation && is_tenants(&record.key, live) => {
                journal::CREATIONS
            }
            Some(content) if !is_creation => content,
            _ => return,
        };

        let is_added = is_creation && !is_own_creation;
        if is_added && self.series.lock().has_late(&record.key, Instance::of(live).created) {
            return;
        }
        if is_added && record.key.runs_or_stores() {
            self.ctx.journal.record_deployment(&record.site.name, record.time);
        }
        // A new PVC may have taken the place of another one.
        match is_added && record.key.is_pvc() {
            true => self.ctx.journal.flag(&record.site.name),
            false => self.ctx.journal.touch_flag(&record.site.name),
        }

        let record = Record { content, ..record };
        let change = Change {
            arrival: Arrival { instant: Instant::now(), time: record.time },
            record: record.clone(),
            kind: kind.clone(),
            uid: uid.to_owned(),
            version: revision_of(live),
            own_write: read::own_write(live),
            live: Some(JsonText::of(live)),
            after,
            restore,
            replays_since,
        };
        let is_added = self.changes.backlog.lock().add(change);
        match is_added {
            true => self.changes.unread.notify_one(),
            false => self.lose_change(&record, "too many changes were waiting"),
        }
    }

    fn change_record(&self, live: &Value, content: &'static str) -> Option<Record> {
        let is_recorded =
            if content == journal::JOURNAL { is_undoable } else { has_recorded_changes };
        let key = ObjectKey::of(live).filter(|key| is_recorded(key, live))?;
        let site = self.site_of(&key, live)?;
        self.record_for(site.0.as_ref().ok()?, key, content)
    }

    fn lose_change(&self, record: &Record, cause: &str) {
        self.add_change_gap(record, record.gap(cause));
    }

    fn add_change_gap(&self, record: &Record, mut gap: Gap) {
        // Nothing else says that the next changes of this object are missing.
        if record.content == journal::BUSY {
            gap.to = gap.to.plus_seconds(BUSY_SECONDS);
        }

        if record.content == journal::CREATIONS {
            gap.cause = CREATION_LOST.to_owned();
        }
        if merge(&mut self.coverage.lock().changes.gaps, gap.clone()) {
            self.ctx.metrics.of::<JournalMetrics>().change_gaps.inc();
            let Record { site, key, .. } = record;
            tracing::warn!(
                site = site.name,
                "the journal may have missed a change of {}, because {}",
                key.displayed(),
                gap.cause
            );
        }
    }
}
