//! Plans the undo of one name.

use std::collections::BTreeMap;

use serde_json::Value;

use super::decide::{Cause, Facts, Live, Verdict, bad_period, decide, decide_for_entries};
use super::planned::Planned;
use super::recorded::Recorded;
use super::reverse::{Reversed, reverse};
use super::workloads::Workloads;
use super::{kept, needs};
use crate::cluster::Result;
use crate::cluster::objects::autoscalers::is_autoscaled;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{created_by_us, is_controlled};
use crate::cluster::objects::routine::changes::{Content, fingerprint};
use crate::cluster::objects::transient::is_undoable;
use crate::journal::facts::{Body, Instance, Origin, Version};
use crate::kinds::Site;
use crate::restore::job::Overwrite;
use crate::restore::removal::is_removable;
use crate::restore::source::undo::decide::is_named;
use crate::restore::source::undo::fleet::Undo;
use crate::store::journal;

pub struct Planner<'u, 'a> {
    pub site: &'u Site,
    pub recorded: &'a Recorded,
    pub deletions: BTreeMap<&'a ObjectKey, Vec<&'a Version>>,
    /// The PVCs that get their earlier volumes.
    pub claims: Vec<&'a Version>,
    pub workloads: Workloads<'u>,
    /// It starts with the deleted objects.
    pub chosen: BTreeMap<&'a ObjectKey, &'a Version>,
    pub planned: Planned,
}

/// One name, and what the cluster and the journal have under it.
struct Object<'a> {
    key: &'a ObjectKey,
    live: Option<Value>,
    facts: Facts<'a>,
    /// The selected events, oldest first.
    events: Vec<&'a Version>,
}

impl<'a> Planner<'_, 'a> {
    pub async fn add(&mut self, key: &'a ObjectKey, renewed: Option<&'a Version>) -> Result<()> {
        let undo = self.workloads.undo;
        let deleted = self.chosen.get(key).copied().or(renewed);
        let events = self.selected_events(key);
        let is_written = events.iter().any(|it| it.origin != Origin::Deletion);
        if undo.source.has_entries() && !is_written {
            return self.add_needs_of_deleted(key, deleted).await;
        }

        let live = read_live(undo, self.site, key).await?;
        let mut object =
            Object { facts: self.observe(key, deleted, live.as_ref()).await?, key, live, events };
        self.name_new_volumes(&object).await?;
        if self.add_addition(&object) {
            return Ok(());
        }
        let period =
            bad_period(&object.events, &object.facts.changes).filter(|_| undo.source.restart);
        self.planned.follow_up.repaired.extend(period.map(|it| (key.clone(), it)));

        let verdict = if undo.source.has_entries() {
            decide_for_entries(&object.facts, &object.events)
        } else {
            object.facts.adjusted =
                kept::of_repairs(&mut self.workloads, &object.facts, object.live.as_ref()).await?;
            decide(&object.facts)
        };
        match verdict {
            Verdict::Recreate(version) | Verdict::Overwrite(version) => {
                self.choose(&object, version, None).await?
            }
            Verdict::Reverse(first) => self.reverse(&object, first).await?,
            Verdict::Nothing => {}
            // A namespace comes back only as a whole.
            Verdict::Omit(_) if is_in_lost_namespace(undo, self.site, key) => {}
            Verdict::Omit(cause) => {
                self.chosen.remove(key);
                self.planned.leave(key, cause);
            }
            Verdict::Leave(cause @ (Cause::Busy | Cause::Unknown)) => {
                self.leave_busy(&object, cause).await?
            }
            Verdict::Leave(cause) => self.planned.leave(key, cause),
        }
        Ok(())
    }

    fn selected_events(&self, key: &ObjectKey) -> Vec<&'a Version> {
        let Recorded { versions, creations, .. } = self.recorded;
        let written = [versions, creations].into_iter().filter_map(|it| it.get(key)).flatten();
        let deleted = self.deletions.get(key).into_iter().flatten().copied();

        let mut events = Vec::from_iter(
            written.chain(deleted).filter(|it| self.workloads.undo.source.selects(it)),
        );
        events.sort_by_key(|it| it.position());
        events
            .dedup_by(|a, b| !a.is_change() && (a.origin, &a.instance) == (b.origin, &b.instance));
        events
    }

    async fn observe(
        &self,
        key: &ObjectKey,
        deleted: Option<&'a Version>,
        live: Option<&Value>,
    ) -> Result<Facts<'a>> {
        let undo = self.workloads.undo;
        let until = undo.source.until_time;
        let replicas = live.and_then(|it| it["spec"]["replicas"].as_i64());
        let is_autoscaled = is_autoscaled(&undo.ctx.bulk, key, replicas).await?;
        let is_later = |gap: &Gap| gap.concerns(key) && until.is_some_and(|until| gap.to > until);
        let deletions = self.deletions.get(key).into_iter().flatten().copied();

        Ok(Facts {
            since: undo.since(self.site),
            until,
            changes: self.recorded.versions.get(key).into_iter().flatten().collect(),
            deleted,
            deleted_again: deletions
                .filter(|it| deleted.is_some_and(|first| it.revision > first.revision))
                .collect(),
            live: live.map(|it| Live {
                instance: Instance::of(it),
                content: Content::of(it),
                is_controlled: is_controlled(it),
                is_autoscaled,
                is_restored: created_by_us(it, ""),
            }),
            adjusted: vec![],
            busy_since: self.recorded.busy.get(key).map(|it| it.seen),
            has_later_gap: self.recorded.gaps.iter().any(is_later),
            is_named: undo.source.has_entries() || is_named(undo.include, key),
            reverses_repairs: undo.source.repairs,
        })
    }

    /// A StatefulSet that was scaled in and out again looks unchanged.
    async fn name_new_volumes(&mut self, object: &Object<'a>) -> Result<()> {
        let Some(set) = object.facts.changes.first().filter(|it| !it.claim_templates.is_empty())
        else {
            return Ok(());
        };
        for claim in needs::find(&mut self.workloads, &object.facts, set).await? {
            if claim.is_pvc()
                && !self.chosen.contains_key(&claim)
                && read_live(self.workloads.undo, self.site, &claim)
                    .await?
                    .is_some_and(|it| !created_by_us(&it, ""))
            {
                self.planned.leave(&claim, Cause::NewVolume);
            }
        }
        Ok(())
    }

    /// Returns whether the object is to be removed.
    fn add_addition(&mut self, Object { key, live, facts, events }: &Object<'a>) -> bool {
        let request = self.workloads.undo.source;
        let added =
            events.first().filter(|it| it.origin == Origin::Creation && !request.spares(it));
        // A deleted object that comes back needs its name.
        let (Some(added), Some(live), None) = (added, live, facts.deleted) else { return false };

        let written = events.iter().rev().find_map(|it| it.details.result);
        let is_same =
            events.iter().any(|it| it.instance == Instance::of(live)) || created_by_us(live, "");
        let has_predecessor = self
            .deletions
            .get(key)
            .into_iter()
            .flatten()
            .any(|it| it.position() < added.position());
        let cause = if !is_removable(key, live) {
            Cause::Irremovable
        } else if has_predecessor && !added.is_by_reprieve() {
            Cause::Successor
        } else if !is_same || written.is_none_or(|it| Content::of(live).differs_from(&it, true)) {
            Cause::Adopted
        } else if !request.remove_added {
            Cause::NotRemoved
        } else {
            self.planned.follow_up.removals.insert((*key).clone(), fingerprint(live, true));
            return true;
        };
        self.planned.leave(key, cause);
        false
    }

    async fn reverse(&mut self, object: &Object<'a>, first: &'a Version) -> Result<()> {
        let Object { key, live, facts, events } = object;
        let later = events.iter().copied().filter(|it| it.position() > first.position());
        let events = Vec::from_iter([first].into_iter().chain(later));

        // A Secret that somebody else has generated again needs `revert`, which the restore explains.
        if let Some((live, deleted)) =
            facts.live.as_ref().zip(facts.deleted).filter(|_| key.is("", "Secret"))
            && !live.is_restored
            && events.iter().all(|it| it.instance != live.instance)
            && deleted.content.is_some_and(|it| !live.has(&it))
        {
            return Ok(());
        }

        let result = match reverse(&self.workloads, facts, &events, live.as_ref()).await? {
            Reversed::Wholly => None,
            Reversed::Partly(version, kept) => {
                if !kept.is_empty() && facts.busy_since.is_some() {
                    self.leave_busy(object, Cause::Busy).await?;
                }
                self.planned.keep_fields(key, kept);
                Some(*version)
            }
            Reversed::Unknown => {
                self.planned.leave(key, Cause::Later);
                return Ok(());
            }
        };
        let content = result.as_ref().unwrap_or(first).content;
        if facts.live.as_ref().zip(content).is_some_and(|(live, it)| live.has(&it)) {
            self.chosen.remove(key);
            return Ok(());
        }
        self.choose(object, first, result).await
    }

    /// Nothing is missed in an object that an undo would leave anyway.
    async fn leave_busy(
        &mut self,
        Object { key, live, facts, .. }: &Object<'a>,
        mut cause: Cause,
    ) -> Result<()> {
        let Some((summary, paused)) = facts.live.as_ref().zip(self.recorded.busy.get(key)) else {
            self.planned.leave(key, Cause::Deleted);
            return Ok(());
        };

        let first = facts
            .changes
            .first()
            .copied()
            .filter(|it| it.revision < paused.revision)
            .unwrap_or(paused);
        let kept = kept::find(&mut self.workloads, facts, first, live.as_ref(), &[]).await?.kept;
        if summary.is_controlled && !facts.is_named {
            cause = Cause::Controlled;
        } else if let Some(kept) = kept.filter(|it| summary.has(&Content::of(&it.object))) {
            cause = kept.cause;
        }
        self.planned.leave(key, cause);
        Ok(())
    }

    /// `adjusted` takes the place of `version`, if that keeps some later values.
    async fn choose(
        &mut self,
        object: &Object<'a>,
        version: &'a Version,
        adjusted: Option<Version>,
    ) -> Result<()> {
        let Object { key, live, facts, events } = object;
        let target = adjusted.as_ref().unwrap_or(version);
        let kept::Adjustment { kept, volumes, is_only_state } =
            kept::find(&mut self.workloads, facts, target, live.as_ref(), &self.claims).await?;

        let mut with_kept = None;
        if let Some(kept) = kept {
            self.planned.leave(key, kept.cause);
            if facts.live.as_ref().is_some_and(|it| it.has(&Content::of(&kept.object))) {
                self.chosen.remove(key);
                return Ok(());
            }
            with_kept = journal::entry_of(kept.object)
                .map(|entry| Version { body: Body::Loaded(Box::new(entry)), ..target.clone() });
        }

        let wanted = needs::find(&mut self.workloads, facts, target).await?;
        let needs = self.add_missing(wanted.into_iter().collect()).await?;
        self.planned.adjusted.extend(with_kept.or(adjusted).map(|it| ((*key).clone(), it)));
        self.chosen.insert(key, version);

        if let Some((live, &Live { is_autoscaled, .. })) = live.as_ref().zip(facts.live.as_ref()) {
            let keeps_values =
                version.is_change() && events.iter().all(|it| it.details.has_only_metadata());
            let fingerprint = fingerprint(live, is_autoscaled);
            self.planned.overwrite(
                key,
                live,
                Overwrite {
                    fingerprint,
                    is_autoscaled,
                    needs,
                    volumes,
                    is_only_state,
                    keeps_values,
                },
            );
        }
        Ok(())
    }

    /// What a deleted object needs may be in another entry. Usually this reads nothing.
    async fn add_needs_of_deleted(
        &mut self,
        key: &ObjectKey,
        deleted: Option<&'a Version>,
    ) -> Result<()> {
        let Some(version) = deleted else { return Ok(()) };
        let facts = self.observe(key, deleted, None).await?;
        let mut wanted = needs::find(&mut self.workloads, &facts, version).await?;
        wanted.retain(|it| !self.chosen.contains_key(it));

        if !wanted.is_empty() && read_live(self.workloads.undo, self.site, key).await?.is_none() {
            self.add_missing(wanted.into_iter().collect()).await?;
        }
        Ok(())
    }

    async fn add_missing(&mut self, wanted: Vec<ObjectKey>) -> Result<Vec<ObjectKey>> {
        let mut missing = vec![];
        for need in wanted {
            missing.extend(
                read_live(self.workloads.undo, self.site, &need).await?.is_none().then_some(need),
            );
        }
        self.planned.needed.extend(missing.clone());
        Ok(missing)
    }
}

fn is_in_lost_namespace(undo: &Undo<'_>, site: &Site, key: &ObjectKey) -> bool {
    key.home().is_some_and(|it| undo.namespaces.lost_by(site).contains_key(it))
}

/// Returns nothing for an object that is being deleted, or whose kind is unavailable.
pub async fn read_live(undo: &Undo<'_>, site: &Site, key: &ObjectKey) -> Result<Option<Value>> {
    let is_lost = key.namespace.is_some() && is_in_lost_namespace(undo, site, key);
    if is_lost || undo.broken_kinds.contains(&key.qualified_kind()) {
        return Ok(None);
    }
    let live = undo.ctx.read_object(key).await?.map(|(_, live)| live);
    Ok(live.filter(|it| it["metadata"]["deletionTimestamp"].is_null() && is_undoable(key, it)))
}
