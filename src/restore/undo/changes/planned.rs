//! The result of planning the changes of one Site. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::cause::Cause;
use super::helm::{Period, Release};
use super::reverse::Repeats;
use super::third_value::has_bad_part;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::deploying_tool;
use crate::cluster::objects::routine::fields::Overwritten;
use crate::journal::facts::Version;
use crate::journal::reversals::{Hidden, Reversal};
use crate::journal::timeline::event::event_hash;
use crate::kinds::format::listed;
use crate::kinds::{Command, EntryId, Reason, RestoreFailure, Time, UndoFlags};
use crate::restore::job::{FollowUp, Overwrite, Overwrites, failure};
use crate::restore::undo::decide::Selected;
use crate::restore::undo::notices::named;
use crate::store::Identity;

#[derive(Default)]
pub struct Planned {
    pub overwrites: Overwrites,
    pub follow_up: FollowUp,
    pub(super) hidden: Hidden,
    pub(super) takes_back: BTreeSet<String>,
    pub gap: Option<RestoreFailure>,
    /// The fields that have got a third value, each with its object.
    kept_fields: BTreeSet<String>,
    /// Those of them that still have a part of the undone value.
    bad_fields: BTreeSet<(ObjectKey, String)>,
    /// The fields to which a later entry has given the undone value again, by that entry.
    repeated: BTreeMap<EntryId, BTreeSet<String>>,
    /// The chosen versions that keep some later values.
    pub(super) adjusted: BTreeMap<ObjectKey, Version>,
    /// The missing objects that the chosen versions need.
    pub(super) needed: BTreeSet<ObjectKey>,
    left: BTreeMap<Cause, Vec<ObjectKey>>,
    /// The overwritten objects, by the tool that deploys them.
    pub(super) deployed: BTreeMap<String, Vec<ObjectKey>>,
    /// Those whose bad values Helm has written, by their release.
    pub(super) releases: BTreeMap<Release, (Period, Vec<ObjectKey>)>,
    /// The commands that take Helm's records back too.
    pub(super) rollbacks: Vec<String>,
    /// The PVCs that an overwritten workload no longer mounts.
    pub(super) left_claims: BTreeSet<ObjectKey>,
}

impl Planned {
    /// The Restore adds its name when it starts.
    pub fn reversal(&self, since: Time) -> Option<Reversal> {
        let is_needed = !self.hidden.is_empty() || !self.takes_back.is_empty();
        is_needed.then(|| Reversal {
            restore: String::new(),
            since,
            hidden: self.hidden.clone(),
            takes_back: self.takes_back.clone(),
        })
    }

    pub(super) fn leave(&mut self, key: &ObjectKey, cause: Cause) {
        self.left.entry(cause).or_default().push(key.clone());
    }

    pub(super) fn keep_fields(
        &mut self,
        key: &ObjectKey,
        fields: Vec<Overwritten>,
        repeats: &Repeats<'_>,
    ) {
        for field in fields {
            if let Some(later) = repeats.get(&field.path) {
                let fields =
                    self.repeated.entry(EntryId::new(event_hash(later), later.seen)).or_default();
                fields.insert(format!("{} ({})", key.displayed(), field.path));
            } else if has_bad_part(key, &field) {
                self.bad_fields.insert((key.clone(), field.path));
            } else {
                self.kept_fields.insert(format!("{} ({})", key.displayed(), field.path));
            }
        }
    }

    /// `by_helm` is set if Helm has made the undone writes.
    pub(super) fn overwrite(
        &mut self,
        key: &ObjectKey,
        live: &Value,
        planned: Overwrite,
        by_helm: Option<Period>,
    ) {
        self.overwrites.insert(key.clone(), planned);

        if let Some((release, (first, last))) = Release::of(live).zip(by_helm) {
            let (period, keys) = self.releases.entry(release).or_insert(((first, last), vec![]));
            *period = (period.0.min(first), period.1.max(last));
            keys.push(key.clone());
        } else if let Some(tool) = deploying_tool(live) {
            // Helm's record does not have what others have written.
            let may_repeat = by_helm.is_some() || !tool.starts_with("helm");
            self.deployed
                .entry(tool.to_owned())
                .or_default()
                .extend(may_repeat.then(|| key.clone()));
        }
    }

    /// Adds the needed objects to `selected`. `wider` is a selection that has asked for them.
    pub(super) fn add_needed<'a>(&mut self, selected: &mut Selected<'a>, wider: Selected<'a>) {
        let known: BTreeSet<_> = selected.restored.iter().map(|it| &it.key).collect();
        let mut added = wider.restored;
        added.retain(|it| self.needed.contains(&it.key) && !known.contains(&it.key));

        let is_added = |key: &ObjectKey| added.iter().any(|it| it.key == *key);
        selected.routine.retain(|(key, _)| !is_added(key));
        selected.after.retain(|it| !is_added(&it.key));
        self.left.values_mut().for_each(|keys| keys.retain(|key| !is_added(key)));
        selected.restored.extend(added);
    }

    /// Returns the objects of the undo's archive.
    pub fn archive<'a>(&'a self, selected: &Selected<'a>) -> Vec<&'a Version> {
        selected.restored.iter().map(|it| self.adjusted.get(&it.key).unwrap_or(it)).collect()
    }

    fn left_for(&self, site: &str, is_remainder: bool) -> impl Iterator<Item = RestoreFailure> {
        let left = self.left.iter().filter(move |(cause, _)| cause.is_remainder() == is_remainder);
        left.filter_map(move |(cause, keys)| {
            let keys = keys
                .iter()
                .filter(|it| *cause != Cause::Irremovable || !self.left_claims.contains(it));
            let why =
                format!("{}, because {}: {}", cause.outcome(), cause.describe(), named(keys)?);
            Some(failure(site, None, Reason::ChangesNotUndone, why))
        })
    }

    pub fn failures(&self, site: &str) -> Vec<RestoreFailure> {
        let bad = self.bad_fields.iter().map(|(key, path)| {
            let why = format!(
                "{} still has a part of the undone change in {path}, because later work has changed \
                 another part of that field; correct it by hand",
 key.displayed()
            );
            failure(site, None, Reason::ChangesNotUndone, why)
        });
        self.left_for(site, true).chain(bad).chain(self.gap.clone()).collect()
    }

    /// That write may be intended, or a sync that repeats the accident. Only the user knows.
    pub fn repetitions(&self, site: &Identity) -> Option<RestoreFailure> {
        let fields = Vec::from_iter(self.repeated.values().flatten().cloned());
        let why = format!(
            "not changed back, because later work has written the same value again: {}. If that was a mistake too, run",
            listed(&fields, 10)
        );

        let ids = self.repeated.keys().map(EntryId::to_string).collect();
        let command =
            Command::UndoEntries { ids, site_ids: &[&site.id], flags: UndoFlags::default() };
        (!fields.is_empty()).then(|| {
            failure(&site.name, None, Reason::ChangesNotUndone, why).with_command(Some(command))
        })
    }

    pub fn notices(&self, site: &str) -> Vec<RestoreFailure> {
        let kept = (!self.kept_fields.is_empty()).then(|| {
            let fields = listed(&Vec::from_iter(self.kept_fields.iter().cloned()), 10);
            failure(
                site,
                None,
                Reason::ChangesNotUndone,
                format!("not changed back, because they were changed again later: {fields}"),
            )
        });
        let left = self.left_for(site, false).chain(kept);
        let deployed = self.deployed.iter().filter_map(|(tool, keys)| {
            let why = format!(
                "{tool} may apply the change again, so fix its source and suspend it until then: {}",
                named(keys.iter())?
            );
            Some(failure(site, None, Reason::MayBeAppliedAgain, why))
        });
        let rollbacks = self.rollbacks.iter().map(|command| {
            let why = "helm may apply the change again, until you run";
            failure(site, None, Reason::MayBeAppliedAgain, why).with_command(Some(command))
        });
        let data = self.left_claims.iter().map(|key| {
            let why = format!(
                "what was written since is only in PVC {}; copy what you need. To see its files, run", key.claim_name());
            let namespace = key.namespace.as_deref().unwrap_or_default();
            failure(site, None, Reason::DataLeftBehind, why).with_command(Some(Command::Files { namespace, claim: &key.name }))
        });
        data.chain(left).chain(deployed).chain(rollbacks).collect()
    }
}
