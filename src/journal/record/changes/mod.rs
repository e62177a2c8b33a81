//! Records the previous version of each changed object, which it reads from the API server's history.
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
use crate::cluster::objects::gaps::{Arrival, Gap, merge};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::{BUSY_SECONDS, Content};
use crate::cluster::objects::transient::has_recorded_changes;
use crate::kinds::Time;
use crate::store::journal;

impl Recorder {
    /// Adds an event to the backlog, if it may be a change that is not routine.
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
        let Some(record) = self.change_record(live).filter(|_| exists) else {
            return self.changes.known.lock().forget(uid);
        };

        let after = Content::of(live);
        let file = self.changes.known.lock().update(uid, after, record.time);
        let (Some(content), WatchEvent::Modified(_)) = (file, event) else { return };

        let change = Arc::new(Change {
            arrival: Arrival { instant: Instant::now(), time: record.time },
            record: Record { content, ..record },
            kind: kind.clone(),
            uid: uid.to_owned(),
            version: read::version_of(live),
            own_write: read::own_write(live),
            after,
            written: replays_since
                .and_then(|since| read::last_write(live).filter(|it| *it >= since)),
        });
        let is_added = self.changes.backlog.lock().add(change.clone());
        match is_added {
            true => self.changes.unread.notify_one(),
            false => self.lose_change(&change.record, "too many changes were waiting"),
        }
    }

    fn change_record(&self, live: &Value) -> Option<Record> {
        let key = ObjectKey::of(live).filter(|key| has_recorded_changes(key, live))?;
        let site = self.site_of(&key, live)?;
        self.record_for(site.0.as_ref().ok()?, key, journal::CHANGES)
    }

    fn lose_change(&self, record: &Record, cause: &str) {
        self.add_change_gap(record, record.gap(cause));
    }

    fn add_change_gap(&self, record: &Record, mut gap: Gap) {
        // Nothing else says that the next changes of this object are missing.
        if record.content == journal::BUSY {
            gap.to = gap.to.plus_seconds(BUSY_SECONDS);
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
