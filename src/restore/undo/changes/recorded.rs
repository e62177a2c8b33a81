//! Reads the changes of one Site from the journal.

use std::collections::{BTreeMap, HashSet};

use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::archives::Archives;
use crate::journal::facts::{Entries, Version};
use crate::journal::read::{Events, Journal, Query};
use crate::journal::reversals::{Hidden, Reversal, hidden_by};
use crate::kinds::{Site, Time};
use crate::restore::undo::fleet::Undo;
use crate::store::StoreError;

#[derive(Default)]
pub struct Recorded {
    /// The changes, creations and Reprieve's removals. It also has the earlier events that `hidden` may concern.
    pub versions: BTreeMap<ObjectKey, Vec<Version>>,
    pub hidden: Hidden,
    /// The Restores that have added to `hidden`, other than the undos of Restores.
    pub undos: HashSet<String>,
    /// The last version of each busy object before the journal first paused for it.
    pub busy: BTreeMap<ObjectKey, Version>,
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
                all.busy.entry(version.key.clone()).or_insert_with(|| version.clone());
            }
            if version.seen >= since {
                all.versions.entry(version.key.clone()).or_default().push(version);
            }
        }

        all
    }

    pub fn set_reversals(&mut self, all: &[Reversal]) {
        self.hidden = hidden_by(all);
        self.undos =
            all.iter().filter(|it| it.takes_back.is_empty()).map(|it| it.restore.clone()).collect();
    }

    /// Reads which events are undone already, and the history since the first of them.
    pub async fn add_undone(
        &mut self,
        journal: &Journal,
        archives: &mut Archives,
        since: Time,
        deleted: &[Version],
    ) -> Result<(), StoreError> {
        let reversals = journal.reversals(since, &mut self.gaps).await?;
        self.set_reversals(&reversals);
        let Some(start) = reversals.iter().map(|it| it.since).min().filter(|it| *it < since) else {
            return Ok(());
        };

        let keys: HashSet<_> =
            self.versions.keys().chain(deleted.iter().map(|it| &it.key)).cloned().collect();
        for events in [Events::Deletions, Events::Changes, Events::Creations] {
            let query =
                Query { events, until: Some(since.plus_seconds(-1)), ..Query::deletions(start) };
            let earlier = journal.read(archives, query, |key| keys.contains(key)).await?;
            self.gaps.extend(earlier.gaps.into_iter().filter(|it| it.fault != Fault::Unrecorded));
            for version in earlier.versions {
                self.versions.entry(version.key.clone()).or_default().push(version);
            }
        }
        Ok(())
    }
}
