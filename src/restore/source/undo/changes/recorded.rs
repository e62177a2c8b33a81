//! Reads the changes of one Site from the journal.

use tokio::time::{Instant, timeout_at};

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decide::can_overwrite;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::BUSY_SECONDS;
use crate::journal::archives::Archives;
use crate::journal::facts::{Origin, Version};
use crate::kinds::{Site, Time};
use crate::restore::source::selection::{SourceError, store_error};
use crate::restore::source::undo::bursts::Deletion;
use crate::restore::source::undo::fleet::Undo;
use crate::store::journal::{BUSY, BinFile, CHANGES, REPAIRS};
use crate::store::{Expected, Identity};

/// Later changes in one Site count as a gap, which bounds the memory.
const MAX_VERSIONS: usize = 10_000;
/// The list of bursts reads only so many of a Site's newest files.
const MAX_LISTED_FILES: usize = 100;

#[derive(Default)]
pub struct Recorded {
    /// The version before each change, oldest first.
    pub versions: BTreeMap<ObjectKey, Vec<Version>>,
    /// When the journal first paused for each busy object.
    pub busy: BTreeMap<ObjectKey, Time>,
    /// These include the gaps after the period.
    pub gaps: Vec<Gap>,
}

pub fn has_changes(file: &BinFile) -> bool {
    [CHANGES, BUSY, REPAIRS].contains(&file.content.as_str())
}

impl Recorded {
    /// `archives` can afterwards write the versions.
    pub async fn read(
        undo: &Undo<'_>,
        site: &Site,
        files: &[BinFile],
        archives: &mut Archives,
    ) -> Result<Self, SourceError> {
        let identity = Identity::of(site);
        let since = undo.since(site);
        let now = undo.ctx.now();
        let gaps =
            undo.coverage.change_gaps_of(&identity.name, &site.spec.policy_ref.name, since, now);
        let mut all = Self { gaps, ..Self::default() };

        let namespaces = site.namespace_names();
        let is_wanted = |key: &ObjectKey| {
            undo.is_selected(key) && key.namespace.iter().all(|it| namespaces.contains(it))
        };
        let is_relevant = |file: &&BinFile| {
            since.seconds_since(file.time) <= if file.content == BUSY { BUSY_SECONDS } else { 0 }
        };
        let others = archives.versions.len();
        let mut count = 0;
        for file in files.iter().filter(is_relevant) {
            if count > MAX_VERSIONS {
                let cause = format!("one undo reads only {MAX_VERSIONS} changes of a Site");
                all.gaps.push(Gap::new(file.time, now, cause));
                break;
            }

            let expected = Expected { site: identity.clone(), digest: None };
            let origin = if file.content == REPAIRS { Origin::Repair } else { Origin::Change };
            match archives.read(undo.store, &file.location, expected, origin, is_wanted).await {
                Err(error) if error.is_transient() => return Err(store_error(&error)),
                Err(_) => all.gaps.push(Gap::new(
                    file.time,
                    file.time,
                    "a file of the journal is invalid",
                )),
                Ok(()) => count += archives.versions.len() - others,
            }
            archives.versions.drain(others..).for_each(|version| all.add(file, version, since));
        }

        // A restarted operator can record a change again, with a later time.
        for versions in all.versions.values_mut() {
            versions.sort_by_key(|it| (it.revision, it.seen));
            versions.dedup_by_key(|it| it.revision);
        }
        Ok(all)
    }

    fn add(&mut self, file: &BinFile, version: Version, since: Time) {
        if file.content == BUSY {
            self.busy.entry(version.key.clone()).or_insert(version.seen);
        }
        // The time in a file's name is not signed.
        if version.seen >= since {
            self.versions.entry(version.key.clone()).or_default().push(version);
        }
    }
}

/// Returns the changes that an undo would reverse, and whether the list has all of them.
pub async fn suspects(
    undo: &Undo<'_>,
    site: &Site,
    files: &[BinFile],
    deadline: Instant,
) -> (Vec<Deletion>, bool) {
    let end =
        files.partition_point(|it| undo.source.until_time.is_none_or(|until| it.time <= until));
    let (unread, newest) = files[..end].split_at(end.saturating_sub(MAX_LISTED_FILES));
    let mut archives = Archives::default();
    let read = timeout_at(deadline, Recorded::read(undo, site, newest, &mut archives));
    let Ok(Ok(recorded)) = read.await else { return (vec![], false) };

    let is_suspect = |it: &&Version| {
        can_overwrite(&it.key)
            && !it.is_controlled
            && it.origin != Origin::Repair
            && !recorded.busy.contains_key(&it.key)
            && it.instance.created < Some(it.seen)
    };
    let identity = Arc::new(Identity::of(site));
    let change = |it: &Version| Deletion {
        site: identity.clone(),
        time: it.seen,
        kind: it.key.qualified_kind(),
        object: it.key.displayed(),
    };
    let changes = recorded.versions.values().flatten().filter(is_suspect).map(change).collect();

    let is_on = undo.coverage.changes.since.contains_key(&site.spec.policy_ref.name);
    let is_cut = unread.last().is_some_and(|it| it.time >= undo.since(site));
    (changes, !is_cut && (!is_on || recorded.gaps.is_empty()))
}
