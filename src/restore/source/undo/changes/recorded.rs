//! Reads the changes of one Site from the journal.

use tokio::time::{Instant, timeout_at};

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decide::can_overwrite;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::archives::Archives;
use crate::journal::facts::{Entries, Origin, Version};
use crate::journal::read::{Journal, Query};
use crate::kinds::{Site, Time};
use crate::restore::source::undo::bursts::Deletion;
use crate::restore::source::undo::fleet::Undo;
use crate::store::Identity;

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

/// Returns a filter for the objects whose changes an undo reads.
pub fn wanted_by<'a>(undo: &'a Undo<'a>, site: &Site) -> impl Fn(&ObjectKey) -> bool + use<'a> {
    let namespaces = site.namespace_names();
    move |key| undo.is_selected(key) && key.namespace.iter().all(|it| namespaces.contains(it))
}

impl Recorded {
    pub fn of(entries: Entries, since: Time) -> Self {
        let mut all = Self { gaps: entries.gaps, ..Self::default() };
        for version in entries.versions {
            if version.starts_pause {
                all.busy.entry(version.key.clone()).or_insert(version.seen);
            }
            if version.seen >= since {
                all.versions.entry(version.key.clone()).or_default().push(version);
            }
        }

        // A restarted operator can record a change again, with a later time.
        for versions in all.versions.values_mut() {
            versions.sort_by_key(|it| (it.revision, it.seen));
            versions.dedup_by_key(|it| it.revision);
        }
        all
    }
}

/// Returns the changes that an undo would reverse, and whether the list has all of them.
pub async fn suspects(
    undo: &Undo<'_>,
    site: &Site,
    journal: &Journal,
    deadline: Instant,
) -> (Vec<Deletion>, bool) {
    let (since, until) = (undo.since(site), undo.source.until_time);
    let last_files = Some((MAX_LISTED_FILES, until.unwrap_or(undo.ctx.now())));
    let query = Query { until, last_files, ..Query::changes(since) };
    let mut archives = Archives::default();
    let read = timeout_at(deadline, journal.read(&mut archives, query, wanted_by(undo, site)));
    let Ok(Ok(entries)) = read.await else { return (vec![], false) };
    let recorded = Recorded::of(entries, since);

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
    let is_expected = |gap: &Gap| !is_on && gap.fault == Fault::Unrecorded;
    (changes, recorded.gaps.iter().all(is_expected))
}
