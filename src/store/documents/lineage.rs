//! Divides the past of an ID into histories, because several tenants can have one ID in turn.

use serde::{Deserialize, Serialize};

use super::ledger::{Purge, Restored};
use crate::kinds::{Period, Site, SiteHistory, TargetKind, Time};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{HISTORIES, of_purge, segment};

const FORMAT: &str = "reprieve.dev/history-change/v1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// A Site has started empty.
    Start,
    /// A Restore has created a Site from a backup with this time.
    Continue(Time),
    /// A Restore has added a backup with this time to a Site that was in service.
    Join(Time),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    format: String,
    time: Time,
    change: Change,
}

/// The histories of one ID.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// When the ID passed to each history, oldest first. It starts in the history 0.
    periods: Vec<(Time, usize)>,
    /// The purges and releases of Sites, oldest first.
    pub purges: Vec<Purge>,
}

impl Lineage {
    /// `site` is the Site that has the ID now.
    fn new(
        mut purges: Vec<Purge>,
        restored: &[Restored],
        mut recorded: Vec<(Time, Change)>,
        site: Option<&Site>,
    ) -> Self {
        // A Site outlives the record of its purge if etcd is rolled back.
        let live_uid = site.and_then(|site| site.metadata.uid.as_ref());
        purges.retain(|it| it.kind == TargetKind::Site && Some(&it.uid) != live_uid);
        purges.sort_by_key(|it| it.time);

        let unrecorded = site.and_then(|site| site.history().unrecorded_start_time);
        recorded.extend(unrecorded.map(|time| (time, Change::Start)));

        // Releases up to 0.5.0 recorded only that a purged ID was restored.
        let is_resumed = |purge: &Purge| {
            let first = restored.iter().map(|it| it.time).filter(|it| *it >= purge.time).min();
            first.is_some_and(|first| {
                let others = purges.iter().filter(|it| it.uid != purge.uid).map(|it| it.time);
                let mut times = recorded.iter().map(|(time, _)| *time).chain(others);
                !times.any(|time| (purge.time..=first).contains(&time))
            })
        };
        let ended = purges.iter().filter(|purge| !is_resumed(purge));
        let mut changes: Vec<_> =
            ended.map(|purge| (purge.time.plus_seconds(1), Change::Start)).collect();
        changes.extend(recorded);
        changes.sort_by_key(|(time, change)| (*time, *change != Change::Start));

        let mut lineage = Self { periods: vec![], purges };
        for (time, change) in changes {
            lineage.apply(time, change);
        }
        lineage
    }

    fn apply(&mut self, time: Time, change: Change) {
        let history = match change {
            Change::Start => self.periods.len() + 1,
            Change::Continue(backup) => self.at(backup),
            Change::Join(backup) => {
                let both = [self.last(), self.at(backup)];
                let joined = both[0].min(both[1]);
                for (_, history) in self.periods.iter_mut().filter(|it| both.contains(&it.1)) {
                    *history = joined;
                }
                joined
            }
        };
        self.periods.push((time, history));
    }

    fn at(&self, time: Time) -> usize {
        self.periods.iter().rfind(|(start, _)| *start <= time).map_or(0, |(_, history)| *history)
    }

    fn last(&self) -> usize {
        self.periods.last().map_or(0, |(_, history)| *history)
    }

    fn history(&self, own: usize) -> SiteHistory {
        let starts = self.periods.iter().map(|(time, history)| (Some(*time), *history));
        let ends = self.periods.iter().map(|(time, _)| Some(*time)).chain([None]);
        let foreign_periods = [(None, 0)]
            .into_iter()
            .chain(starts)
            .zip(ends)
            .filter(|((start, history), end)| *history != own && start != end)
            .map(|((start_time, _), end_time)| Period { start_time, end_time });
        SiteHistory { foreign_periods: foreign_periods.collect(), unrecorded_start_time: None }
    }

    /// Returns the history of the Site that has the ID now, or that would get it.
    pub fn current(&self) -> SiteHistory {
        self.history(self.last())
    }

    /// Returns the history to which a backup from this time belongs.
    pub fn of(&self, time: Time) -> SiteHistory {
        self.history(self.at(time))
    }

    /// Whether the ID has had only one history.
    pub fn is_unbroken(&self) -> bool {
        self.periods.is_empty()
    }

    /// Returns the last purge of the history to which a backup from this time belongs.
    pub fn purge_of(&self, time: Time) -> Option<&Purge> {
        self.purges.iter().rfind(|purge| self.at(purge.time) == self.at(time))
    }

    /// Returns a time for the next change that follows all others, even if the clock was set back.
    pub fn next_time(&self, now: Time) -> Time {
        self.periods.iter().map(|(time, _)| *time).fold(now, Time::max)
    }
}

impl Store {
    /// Reads the histories of an ID. `site` is the Site that has it now, if the caller knows one.
    ///
    /// A record that cannot be read is left out, so that it stops no backup.
    pub async fn lineage(&self, id: &str, site: Option<&Site>) -> Result<Lineage, StoreError> {
        let directory = format!("{HISTORIES}/{}", segment(id));
        let (purges, files) = tokio::try_join!(self.purges_of(id), self.list(&directory))?;

        let locations = files.iter().map(|it| it.location.to_string());
        let locations = locations.filter(|it| it.ends_with(".json")).collect();
        let records = self.documents_at::<Record>(locations).await?.good;
        let recorded = records.into_iter().map(|it| (it.time, it.change)).collect();

        let restored = match purges.good.is_empty() {
            true => vec![],
            false => self.restored_of(id).await?.good,
        };
        Ok(Lineage::new(purges.good, &restored, recorded, site.filter(|it| it.spec.id == id)))
    }

    /// Records a change of an ID's history. The first record with a `key` is never replaced.
    pub async fn record_history(
        &self,
        id: &str,
        key: &str,
        time: Time,
        change: Change,
    ) -> Result<(), StoreError> {
        let record = Record { format: FORMAT.to_owned(), time, change };
        self.put_once(&of_purge(HISTORIES, id, key), &record).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::purge;

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    /// Returns which of the backups from the seconds 5, 25 and 45 the current Site owns.
    fn owned(purged: &[i64], restored: &[i64], recorded: &[(i64, Change)]) -> Vec<i64> {
        let purges = purged.iter().map(|it| Purge { time: at(*it), ..purge(&it.to_string(), "r") });
        let restored = restored.iter().map(|it| Restored {
            format: String::new(),
            id: String::new(),
            time: at(*it),
            restore: String::new(),
            restore_uid: String::new(),
        });
        let recorded = recorded.iter().map(|(time, change)| (at(*time), *change)).collect();

        let history =
            Lineage::new(purges.collect(), &Vec::from_iter(restored), recorded, None).current();
        [5, 25, 45].into_iter().filter(|it| history.owns(at(*it))).collect()
    }

    #[test]
    fn a_purge_or_an_empty_start_ends_a_history() {
        assert_eq!(owned(&[], &[], &[]), [5, 25, 45]);
        assert_eq!(owned(&[5], &[], &[]), [25, 45]);
        assert_eq!(owned(&[], &[], &[(25, Change::Start)]), [25, 45]);
        assert_eq!(owned(&[10], &[30], &[(20, Change::Start)]), [25, 45]);
    }

    #[test]
    fn a_restore_continues_only_the_history_of_its_backup() {
        let start = (20, Change::Start);
        assert_eq!(owned(&[10], &[12], &[(11, Change::Continue(at(5)))]), [5, 25, 45]);
        assert_eq!(owned(&[10, 30], &[41], &[start, (40, Change::Continue(at(5)))]), [5, 45]);
        assert_eq!(owned(&[10, 30], &[41], &[start, (40, Change::Continue(at(25)))]), [25, 45]);
        assert_eq!(owned(&[10], &[41], &[start, (40, Change::Join(at(5)))]), [5, 25, 45]);
    }

    #[test]
    fn a_restore_by_an_earlier_release_continues_the_last_purged_site() {
        assert_eq!(owned(&[10], &[20], &[]), [5, 25, 45]);
        assert_eq!(owned(&[10, 30], &[40], &[]), [25, 45]);
    }
}
