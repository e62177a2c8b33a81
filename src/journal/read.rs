//! The only reader of the journal. Whatever it cannot return, for whatever cause, is a gap.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::archives;
use super::archives::Archives;
use super::facts::{Entries, Origin};
use super::reversals::Reversal;
use crate::cluster::objects::gaps::{CREATION_LOST, Coverage, Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::BUSY_SECONDS;
use crate::cluster::{self, Context};
use crate::kinds::{PolicyPeriod, SiteHistory, Time};
use crate::store::journal::{BUSY, BinFile, CHANGES, CREATIONS, JOURNAL, REPAIRS, REVERSAL};
use crate::store::{Expected, Identity, Store, StoreError, emptied, layout};

pub const STALLED: &str = "the latest deletions are not known to be in the backup store yet";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Events {
    Deletions,
    Changes,
    Creations,
}

impl Events {
    /// A read stops after the file that exceeds this number, which bounds the memory.
    pub fn max_versions(self) -> usize {
        match self {
            Self::Deletions => 20_000,
            Self::Changes | Self::Creations => 10_000,
        }
    }

    fn of(file: &BinFile) -> Option<(Self, Origin)> {
        match file.content.as_str() {
            JOURNAL => Some((Self::Deletions, Origin::Deletion)),
            CHANGES | BUSY => Some((Self::Changes, Origin::Change)),
            CREATIONS => Some((Self::Creations, Origin::Creation)),
            REPAIRS => Some((Self::Changes, Origin::Repair)),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Query {
    pub events: Events,
    pub since: Time,
    /// If unset, the period lasts until now.
    pub until: Option<Time>,
    /// Reads at most this number of the files up to that time, and skips the earlier ones.
    pub last_files: Option<(usize, Time)>,
}

impl Query {
    pub fn deletions(since: Time) -> Self {
        Self { events: Events::Deletions, since, until: None, last_files: None }
    }

    pub fn creations(since: Time) -> Self {
        Self { events: Events::Creations, ..Self::deletions(since) }
    }

    pub fn changes(since: Time) -> Self {
        Self { events: Events::Changes, ..Self::deletions(since) }
    }
}

/// Waits until the store has all events from before this call, and returns what the journal
/// covers. Returns `None` if the writer is stalled.
pub async fn settle(
    ctx: &Context,
    store: &Store,
    events: Events,
) -> cluster::Result<Option<Arc<Coverage>>> {
    let Some(mut coverage) = ctx.journal.settled().await else { return Ok(None) };
    if events != Events::Deletions {
        coverage.changes = ctx.journal.settled_changes().await;
    }

    if let Some(time) = emptied::observe(ctx, store).await? {
        coverage.add(emptied::gap(time));
    }
    Ok(Some(Arc::new(coverage)))
}

/// The journal of one ID, as it was when it was opened.
#[derive(Clone)]
pub struct Journal {
    store: Store,
    site: Identity,
    policy: String,
    /// Empty if the Site's earlier policies do not matter.
    policies: Vec<PolicyPeriod>,
    coverage: Option<Arc<Coverage>>,
    now: Time,
    files: Vec<BinFile>,
    max_versions: Option<usize>,
    /// The times of the first and the last file that it has from earlier Site objects.
    inherited: Option<(Time, Time)>,
}

impl Journal {
    /// `coverage` comes from [`settle`], so that many Sites can share one wait.
    pub async fn open(
        store: &Store,
        site: &Identity,
        policy: &str,
        coverage: Option<Arc<Coverage>>,
        now: Time,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            files: store.bin_files(&layout::site_directory(&site.id)).await?,
            store: store.clone(),
            site: site.clone(),
            policy: policy.to_owned(),
            policies: vec![],
            max_versions: None,
            inherited: None,
            coverage,
            now,
        })
    }

    /// Waits for the writer first. Without its coverage, everything counts as a gap.
    pub async fn open_settled(
        ctx: &Context,
        store: &Store,
        site: &Identity,
        policy: &str,
    ) -> Result<Self, StoreError> {
        let coverage = settle(ctx, store, Events::Deletions).await;
        let log = |error: &_| tracing::warn!(%error, "cannot read what the journal covers");
        let coverage = coverage.inspect_err(log).unwrap_or_default();
        Self::open(store, site, policy, coverage, ctx.now()).await
    }

    pub fn of_history(mut self, history: &SiteHistory) -> Self {
        self.files.retain(|it| history.owns(it.time));
        self
    }

    pub fn with_policies(self, policies: Vec<PolicyPeriod>) -> Self {
        Self { policies, ..self }
    }

    /// Returns the journal of this Site object, and that of earlier ones with its ID.
    pub fn split_by_uid(mut self) -> (Self, Self) {
        let (own, earlier) = std::mem::take(&mut self.files)
            .into_iter()
            .partition(|it| it.site_uid == self.site.uid);
        (Self { files: own, ..self.clone() }, Self { files: earlier, ..self })
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Moves the files since this time from the journal of earlier Site objects to this one.
    pub fn inherit(&mut self, earlier: &mut Self, since: Time) {
        let files = Vec::from_iter(earlier.files.extract_if(.., |it| it.time >= since));
        let times = files.iter().map(|it| it.time);
        self.inherited = times.clone().min().zip(times.max());
        self.files.splice(..0, files);
    }

    pub fn inherited_since(&self) -> Option<Time> {
        self.inherited.map(|it| it.0)
    }

    /// Replaces [`Events::max_versions`].
    pub fn with_limit(self, max_versions: usize) -> Self {
        Self { max_versions: Some(max_versions), ..self }
    }

    /// Answers from the names of the files.
    pub fn has(&self, origin: Origin, period: &RangeInclusive<Time>) -> bool {
        let mut files = self.files.iter().filter(|it| period.contains(&it.time));
        files.any(|file| Events::of(file).is_some_and(|(_, of)| of == origin))
    }

    /// Fails only for an error that is worth a retry. The changes include the last version before
    /// a pause that lasts into the period. `archives` can afterwards load and write the versions.
    pub async fn read(
        &self,
        archives: &mut Archives,
        query: Query,
        is_wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Entries, StoreError> {
        let Query { events, since, until, .. } = query;
        let limit = self.max_versions.unwrap_or(events.max_versions());
        let (files, skipped) = self.files_for(query);
        let mut entries = Entries { versions: vec![], gaps: self.unrecorded(query) };
        entries.gaps.extend(skipped);

        for (file, origin) in files {
            if entries.versions.len() > limit {
                let cause = format!("only about {limit} events of a Site are read at once");
                let gap = Gap::new(file.time, until.unwrap_or(self.now), cause);
                entries.gaps.push(Gap { fault: Fault::TooManyVersions, ..gap });
                break;
            }

            let site = Identity { uid: file.site_uid.clone(), ..self.site.clone() };
            let expected = Expected { site, digest: None };
            match archives.read(&self.store, &file.location, expected, origin, &is_wanted).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => entries.gaps.push(invalid(file, &error)),
                Ok(mut versions) => {
                    versions.iter_mut().for_each(|it| it.starts_pause = file.content == BUSY);
                    // The time in a file's name is not signed.
                    versions.retain(|it| {
                        (it.starts_pause || it.seen >= since)
                            && until.is_none_or(|until| it.seen <= until)
                    });
                    entries.versions.append(&mut versions);
                }
            }
        }
        Ok(entries)
    }

    /// Returns the reversals that can concern the events since this time, oldest first.
    pub async fn reversals(
        &self,
        mut since: Time,
        gaps: &mut Vec<Gap>,
    ) -> Result<Vec<Reversal>, StoreError> {
        let mut all = vec![];
        for file in self.files.iter().rev().filter(|it| it.content == REVERSAL) {
            if file.time < since {
                break;
            }
            match archives::read_reversal(&self.store, &self.site, &file.location).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => gaps.push(Gap { from: since, ..invalid(file, &error) }),
                Ok(found) => all.extend(found.inspect(|it| since = since.min(it.since))),
            }
        }
        all.reverse();
        Ok(all)
    }

    /// Also returns the gap for the files that the query skips.
    fn files_for(&self, query: Query) -> (Vec<(&BinFile, Origin)>, Option<Gap>) {
        let is_in_period = |file: &&BinFile| {
            let lead = if file.content == BUSY { BUSY_SECONDS } else { 0 };
            query.since.seconds_since(file.time) <= lead
                && query.until.is_none_or(|until| file.time <= until)
        };
        let with_origin = |file| {
            let (events, origin) = Events::of(file)?;
            (events == query.events).then_some((file, origin))
        };
        let mut files: Vec<_> =
            self.files.iter().filter(is_in_period).filter_map(with_origin).collect();
        let Some((count, end)) = query.last_files else { return (files, None) };

        let excess = files.partition_point(|(file, _)| file.time <= end).saturating_sub(count);
        let last_skipped = files.drain(..excess).next_back().map(|(file, _)| file.time);
        let gap = last_skipped.filter(|time| *time >= query.since).map(|time| {
            let cause = format!("only {count} files of a Site's journal are read at once");
            Gap { fault: Fault::TooManyFiles, ..Gap::new(query.since, time, cause) }
        });
        (files, gap)
    }

    fn unrecorded(&self, Query { events, since, until, .. }: Query) -> Vec<Gap> {
        let Some(coverage) = &self.coverage else {
            return vec![Gap { fault: Fault::StalledWriter, ..Gap::new(since, self.now, STALLED) }];
        };

        // The record of what an earlier installation has covered is gone with it.
        let since = self.inherited.map_or(since, |(_, last)| since.max(last));
        let under = |policy: &str| match events {
            Events::Deletions => coverage.gaps_of(&self.site.name, policy, since, self.now),
            Events::Changes | Events::Creations => {
                coverage.change_gaps_of(&self.site.name, policy, since, self.now)
            }
        };
        let mut gaps = under(&self.policy);
        for PolicyPeriod { name, until_time } in &self.policies {
            let Some(end) = until_time.filter(|it| *it >= since) else { continue };
            let mut former = under(name);
            former.retain(|it| !gaps.contains(it));
            gaps.extend(coverage.of_former_policy(name, former, since, end));
        }
        gaps.retain(|gap| events == Events::Creations || gap.cause != CREATION_LOST);
        gaps.retain(|gap| until.is_none_or(|until| gap.from <= until));
        gaps
    }
}

fn invalid(file: &BinFile, error: &StoreError) -> Gap {
    let gap = Gap::new(file.time, file.time, "a file of the journal is invalid");
    Gap { fault: Fault::InvalidFile(error.to_string()), ..gap }
}
