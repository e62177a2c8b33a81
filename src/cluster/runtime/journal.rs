//! Lets an undo wait until the journal of deletions is in the store.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::cluster::objects::gaps::{ChangeCoverage, Coverage, Position};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Time;

/// A watch that is not connected or has not advanced after this time counts as a gap.
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for a kind that no Site uses, which may be broken for good.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(3);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// The journal has long since read the older ones.
const MAX_REPAIRED: usize = 10_000;
/// The watches deliver the writes of a Restore within this time.
const DELIVERY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct JournalProgress {
    /// When the last successful flush began, and what the store has covered since.
    stored: watch::Sender<Option<(Instant, Coverage)>>,
    /// Starts the next flush early.
    pub flush: Notify,
    /// Makes each watch check whether it lags.
    pub catch_up: watch::Sender<()>,
    /// The versions that a Restore has overwritten. The removal of a field leaves no field manager.
    repaired: parking_lot::Mutex<VecDeque<String>>,
    /// By the name of the Site.
    restores: parking_lot::Mutex<HashMap<String, Work>>,
    /// The Sites whose journal may have an accident, each with the time of its last event.
    flagged: parking_lot::Mutex<HashMap<String, Instant>>,
    /// When each Site last got a workload or a PVC.
    deployed: parking_lot::Mutex<HashMap<String, Time>>,
}

/// What Restores are doing in one Site.
#[derive(Default)]
struct Work {
    /// The Restore that has begun last. It accounts for the writes that no other has announced.
    restore: String,
    running: usize,
    stopped: Option<Instant>,
    writers: HashMap<ObjectKey, (String, Instant)>,
}

impl Work {
    fn is_recent(&self) -> bool {
        self.running > 0 || self.stopped.is_some_and(|it| it.elapsed() < DELIVERY)
    }
}

/// While it exists, the operator's writes to a Site count as those of one Restore.
pub(crate) struct Attribution<'a>(&'a JournalProgress, &'a str);

impl Drop for Attribution<'_> {
    fn drop(&mut self) {
        self.0.touch_flag(self.1);

        let mut all = self.0.restores.lock();
        all.retain(|_, work| work.is_recent());
        if let Some(work) = all.get_mut(self.1) {
            work.running -= 1;
            work.stopped = Some(Instant::now());
            work.writers.retain(|_, (_, time)| time.elapsed() < DELIVERY);
        }
    }
}

fn version_name(object: &Value) -> String {
    format!("{}{}", object["metadata"]["uid"], object["metadata"]["resourceVersion"])
}

impl JournalProgress {
    /// Marks `live` before the write, because the watch event may arrive before the response.
    pub(crate) async fn repair<T>(
        &self,
        live: &Value,
        write: impl Future<Output = T>,
        has_written: impl FnOnce(&T) -> bool,
    ) -> T {
        self.marked(version_name(live), write, has_written).await
    }

    /// Like [`Self::repair`], for a deletion.
    pub(crate) async fn remove<T, E>(
        &self,
        uid: &str,
        deletion: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.marked(uid.to_owned(), deletion, Result::is_ok).await
    }

    pub(crate) fn was_removed(&self, live: &Value) -> bool {
        let uid = &live["metadata"]["uid"];
        self.repaired.lock().iter().any(|it| uid == it)
    }

    pub(crate) fn attribute<'a>(&'a self, site: &'a str, restore: &str) -> Attribution<'a> {
        let mut all = self.restores.lock();
        let work = all.entry(site.to_owned()).or_default();
        restore.clone_into(&mut work.restore);
        work.running += 1;
        Attribution(self, site)
    }

    /// Announces a write, because several Restores can work on one Site.
    pub(crate) fn attribute_object(&self, site: &str, key: &ObjectKey, restore: &str) {
        if let Some(work) = self.restores.lock().get_mut(site) {
            work.writers.insert(key.clone(), (restore.to_owned(), Instant::now()));
        }
    }

    /// Counts the Sites on which a Restore has worked recently.
    pub(crate) fn sites_of(&self, restore: &str) -> usize {
        self.restores.lock().values().filter(|it| it.restore == restore && it.is_recent()).count()
    }

    pub(crate) fn restore_of(&self, site: &str, key: &ObjectKey) -> Option<String> {
        let all = self.restores.lock();
        let work = all.get(site).filter(|it| it.is_recent())?;
        let writer = work.writers.get(key).filter(|(_, time)| time.elapsed() < DELIVERY);
        Some(writer.map_or(&work.restore, |(name, _)| name).clone())
    }

    async fn marked<T>(
        &self,
        name: String,
        write: impl Future<Output = T>,
        has_written: impl FnOnce(&T) -> bool,
    ) -> T {
        self.repaired.lock().push_front(name.clone());
        let result = write.await;

        let mut repaired = self.repaired.lock();
        if !has_written(&result)
            && let Some(index) = repaired.iter().position(|it| *it == name)
        {
            repaired.remove(index);
        }
        repaired.truncate(MAX_REPAIRED);
        result
    }

    pub(crate) fn was_repaired(&self, previous: &Value) -> bool {
        self.repaired.lock().contains(&version_name(previous))
    }

    /// Returns what the store covered after the last flush.
    pub(crate) fn stored(&self) -> Option<Coverage> {
        self.stored.borrow().as_ref().map(|(_, it)| it.clone())
    }

    /// Says that a Site has lost something, so that its next verdict reads its journal.
    pub(crate) fn flag(&self, site: &str) {
        self.flagged.lock().insert(site.to_owned(), Instant::now());
    }

    /// Like [`Self::flag`], but an existing flag does not become newer.
    pub(crate) fn keep_flag(&self, site: &str) {
        self.flagged.lock().entry(site.to_owned()).or_insert_with(Instant::now);
    }

    /// Asks for a new verdict on a Site that is flagged.
    pub(crate) fn touch_flag(&self, site: &str) {
        self.flagged.lock().get_mut(site).into_iter().for_each(|it| *it = Instant::now());
    }

    pub(crate) fn flagged_sites(&self) -> HashMap<String, Instant> {
        self.flagged.lock().clone()
    }

    pub(crate) fn retain_flags(&self, keeps: impl Fn(&String, Instant) -> bool) {
        self.flagged.lock().retain(|site, time| keeps(site, *time));
    }

    pub(crate) fn record_deployment(&self, site: &str, time: Time) {
        self.deployed.lock().insert(site.to_owned(), time);
    }

    pub(crate) fn take_deployments(&self) -> HashMap<String, Time> {
        std::mem::take(&mut self.deployed.lock())
    }

    pub(crate) fn publish(&self, began: Instant, coverage: Coverage) {
        self.stored.send_replace(Some((began, coverage)));
    }

    /// Waits until every deletion from before this call is in the store or in a gap.
    pub(crate) async fn settled(&self) -> Option<Coverage> {
        let (asked, mut stored) = (Instant::now(), self.stored.subscribe());
        self.catch_up.send_replace(());
        let at_first = stored.borrow().as_ref().map(|(_, it)| it.kinds.clone()).unwrap_or_default();
        let is_late = |watch: &Position| watch.caught_up < Some(asked);
        let is_done = |(kind, watch): (&String, &Position)| {
            let is_stuck = at_first.get(kind).is_some_and(|it| it.version == watch.version);
            let timeout = if watch.is_unused { UNUSED_TIMEOUT } else { WATCH_TIMEOUT };
            !is_late(watch) || (is_stuck || !watch.is_connected) && asked.elapsed() > timeout
        };
        let is_settled = |(began, coverage): &(Instant, Coverage)| {
            *began > asked && coverage.kinds.iter().all(is_done)
        };

        let settled = tokio::time::timeout(
            FLUSH_TIMEOUT,
            stored.wait_for(|it| it.as_ref().is_some_and(is_settled)),
        );
        let (_, mut coverage) = settled.await.ok()?.ok()?.clone()?;
        for watch in coverage.kinds.values_mut() {
            watch.is_connected &= !is_late(watch);
        }
        Some(coverage)
    }

    /// After [`Self::settled`], waits for the changes too. `unsaved` stays set if they take too long.
    pub(crate) async fn settled_changes(&self) -> ChangeCoverage {
        let asked = Instant::now();
        let mut stored = self.stored.subscribe();
        let is_settled =
            |it: &ChangeCoverage| it.unsaved.is_none_or(|oldest| oldest.instant > asked);
        let settled = stored.wait_for(|last| last.iter().all(|(_, it)| is_settled(&it.changes)));
        drop(tokio::time::timeout(FLUSH_TIMEOUT, settled).await);

        let mut changes =
            self.stored.borrow().as_ref().map(|(_, it)| it.changes.clone()).unwrap_or_default();
        if is_settled(&changes) {
            changes.unsaved = None;
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_undo_waits_for_a_watch_that_is_connected_but_lags() {
        let (progress, earlier, time) =
            (JournalProgress::default(), Instant::now(), chrono::Utc::now().into());
        let publish = |caught_up| {
            let position = Position { is_connected: true, caught_up, ..Position::new(time) };
            progress.publish(
                Instant::now(),
                Coverage { kinds: [("Secret".into(), position)].into(), ..Coverage::default() },
            );
        };
        let mut settled = std::pin::pin!(progress.settled());
        for _ in 0..2 {
            assert!(futures::poll!(&mut settled).is_pending());
            publish(Some(earlier));
        }
        publish(Some(Instant::now()));
        assert!(settled.await.is_some());
    }
}
