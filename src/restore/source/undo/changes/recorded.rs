//! Reads the changes of one Site from the journal.

use std::collections::BTreeMap;

use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::{Entries, Origin, Version};
use crate::kinds::{Site, Time};
use crate::restore::source::undo::fleet::Undo;

#[derive(Default)]
pub struct Recorded {
    /// The version before each change, oldest first.
    pub versions: BTreeMap<ObjectKey, Vec<Version>>,
    pub creations: BTreeMap<ObjectKey, Vec<Version>>,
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
                let list = if version.origin == Origin::Creation {
                    &mut all.creations
                } else {
                    &mut all.versions
                };
                list.entry(version.key.clone()).or_default().push(version);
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
