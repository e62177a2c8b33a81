//! Reads the deletions of one Site from the journal, and sorts its gaps by what an undo does about them.

use std::collections::HashSet;

use super::failures;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::archives::Archives;
use crate::journal::facts::{Entries, Origin, Version};
use crate::journal::read::{Journal, Query};
use crate::kinds::{RestoreFailure, Time};
use crate::store::{Identity, StoreError};

#[derive(Default)]
pub struct Deletions {
    /// These include the deletions after the period.
    pub versions: Vec<Version>,
    /// The parts of the period for which the undo needs backups.
    pub gaps: Vec<Gap>,
    /// The time from which the deletions are left to the next undo.
    pub unread_since: Option<Time>,
    pub failures: Vec<RestoreFailure>,
}

impl Deletions {
    pub fn of(site: &Identity, entries: Entries, until: Option<Time>) -> Self {
        let mut all = Self { versions: entries.versions, ..Self::default() };
        for gap in entries.gaps {
            let is_in_period = until.is_none_or(|until| gap.from <= until);
            match &gap.fault {
                Fault::TooManyVersions => {
                    all.unread_since = Some(gap.from);
                    all.failures.extend(is_in_period.then(|| failures::too_many(site, gap.from)));
                }
                Fault::InvalidFile(_) => {
                    all.failures.extend(failures::unread(site, &gap));
                    all.gaps.push(gap);
                }
                _ => all.gaps.extend(is_in_period.then_some(gap)),
            }
        }
        all
    }

    /// Returns the deletions of the backups' objects between those backups and `since`.
    pub async fn before(
        &mut self,
        journal: &Journal,
        site: &Identity,
        since: Time,
    ) -> Result<Vec<Version>, StoreError> {
        let Some(oldest) = self.saved().map(|it| it.seen).min() else { return Ok(vec![]) };
        let query = Query { until: Some(since.plus_seconds(-1)), ..Query::deletions(oldest) };
        let entries = self.of_saved(journal, query).await?;

        self.failures.extend(entries.gaps.iter().filter_map(|gap| failures::unread(site, gap)));
        Ok(entries.versions)
    }

    /// Removes the backups' versions of the objects whose deletions are unread. The next undo
    /// overwrites nothing, so they must not come back from an older backup now.
    pub async fn leave_unread(
        &mut self,
        journal: &Journal,
        site: &Identity,
    ) -> Result<(), StoreError> {
        let Some(since) = self.unread_since.filter(|_| self.saved().next().is_some()) else {
            return Ok(());
        };
        let entries = self.of_saved(journal, Query::deletions(since)).await?;
        self.failures.extend(entries.gaps.iter().filter_map(|gap| failures::unread(site, gap)));

        let is_cut = entries.gaps.iter().any(|gap| gap.fault == Fault::TooManyVersions);
        let uids: HashSet<_> = entries.versions.iter().map(|it| &it.instance.uid).collect();
        self.versions.retain(|it| {
            it.origin != Origin::Backup || !is_cut && !uids.contains(&it.instance.uid)
        });
        Ok(())
    }

    fn saved(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|it| it.origin == Origin::Backup)
    }

    async fn of_saved(&self, journal: &Journal, query: Query) -> Result<Entries, StoreError> {
        let keys: HashSet<&ObjectKey> = self.saved().map(|it| &it.key).collect();
        journal.read(&mut Archives::default(), query, |key| keys.contains(key)).await
    }
}
