//! Plans the undo of one name.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::cause::Cause;
use super::decide::{Decision, Wanted, bad_period, decide, former_values, overwrite};
use super::facts::{Bodies, Facts, Live, in_order};
use super::helm::Period;
use super::neighbours::Workloads;
use super::planned::Planned;
use super::reads::Scope;
use super::recorded::Recorded;
use super::{kept, needs};
use crate::cluster::Result;
use crate::cluster::objects::autoscalers::Autoscaler;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers;
use crate::cluster::objects::managers::{created_by_us, is_controlled};
use crate::cluster::objects::routine::changes::{Content, fingerprint};
use crate::cluster::objects::uses::used_by;
use crate::journal::details::Writer;
use crate::journal::facts::{Body, Instance, Origin, Version};
use crate::journal::timeline::parts::WRITE_SECONDS;
use crate::restore::archive::plan::is_named;
use crate::restore::job::Overwrite;
use crate::restore::undo::request::Request;
use crate::store::journal;

/// A longer history of one object is not merged, which bounds the memory.
const MAX_BODIES: usize = 200;
const MAX_BODY_BYTES: usize = 8 << 20;

pub struct Planner<'u, 'a> {
    pub scope: &'u Scope<'u>,
    pub request: &'a Request,
    pub recorded: &'a Recorded,
    pub deletions: BTreeMap<&'a ObjectKey, Vec<&'a Version>>,
    /// The PVCs that get their earlier volumes.
    pub claims: Vec<&'a Version>,
    pub workloads: Workloads<'u>,
    /// It starts with the deleted objects.
    pub chosen: BTreeMap<&'a ObjectKey, &'a Version>,
    pub planned: Planned,
    /// The autoscalers that the undo removes, which are planned before their workloads.
    pub removed_autoscalers: Vec<Autoscaler>,
    /// The names whose deleted version has replaced an earlier one on purpose.
    pub superseded: BTreeSet<&'a ObjectKey>,
    /// The writers of the selected events.
    pub writers: BTreeSet<&'a Writer>,
}

impl<'a> Planner<'_, 'a> {
    pub async fn add(&mut self, key: &'a ObjectKey, renewed: Option<&'a Version>) -> Result<()> {
        let mut facts = self.history(key, renewed);
        let is_only_deleted =
            facts.events.len() == 1 && facts.deleted.is_some() && self.request.has_entries();
        if is_only_deleted || facts.selected().next().is_none() && facts.busy_since.is_none() {
            return self.add_needs_of_deleted(&facts).await;
        }

        facts.live = self.observe(key).await?;
        self.name_new_volumes(&facts).await?;
        let mut decision = decide(&facts, None);
        if decision.is_none() {
            decision = decide(&facts, self.load(&facts).await?.as_ref());
        }
        let Some(Decision { wanted, mut causes, kept, repeats, hidden, is_stand_in }) = decision
        else {
            self.planned.leave(key, Cause::Busy);
            return Ok(());
        };

        if facts.busy_since.is_some() && (!kept.is_empty() || self.has_unrecorded_write(&facts)) {
            causes.push(Cause::Busy);
        }
        // A namespace comes back only as a whole.
        if causes.contains(&Cause::Added) && self.scope.is_in_lost_namespace(key) {
            return Ok(());
        }
        if causes.is_empty() && matches!(wanted, Wanted::Current) {
            let bad = Some(former_values(&facts)).filter(|it| !it.is_empty());
            self.planned.follow_up.bad_values.extend(bad.map(|it| (key.clone(), it)));
        }
        for cause in causes {
            match cause {
                Cause::Busy | Cause::Unknown => self.leave_busy(key, &facts, cause).await?,
                _ => self.planned.leave(key, cause),
            }
        }
        self.planned.keep_fields(key, kept, &repeats);
        self.planned.hidden.extend(hidden);
        let period = bad_period(&facts);
        self.planned.follow_up.repaired.extend(period.map(|it| (key.clone(), it)));

        match (wanted, &facts.live) {
            (Wanted::AsDeleted, _) => self.add_needs_of_deleted(&facts).await?,
            (Wanted::Absent, Some(Live { object, .. })) => {
                self.chosen.remove(key);
                self.removed_autoscalers
                    .extend((key.group == "autoscaling").then(|| Autoscaler::of(object)));
                let follow_up = &mut self.planned.follow_up;
                follow_up.removals.insert(key.clone(), fingerprint(object, true));
                if key.is("", "Service") {
                    let added = facts.selected().filter_map(|it| it.instance.created);
                    follow_up.services_added = added.chain(follow_up.services_added).min();
                }
            }
            (Wanted::Current | Wanted::Absent, _) => _ = self.chosen.remove(key),
            _ if self.opens_staying_disk(key, &facts).await? => {
                self.planned.leave(key, Cause::Password)
            }
            (Wanted::Version(version), _) => {
                self.choose(&facts, version, None, is_stand_in).await?
            }
            (Wanted::Merged(version, object), _) => {
                self.choose(&facts, version, merged(version, object), is_stand_in).await?
            }
        }
        Ok(())
    }

    fn history(&self, key: &ObjectKey, renewed: Option<&'a Version>) -> Facts<'a> {
        let deleted = self.chosen.get(key).copied().or(renewed);
        let deletions = self.deletions.get(key).into_iter().flatten().copied();
        let written = self.recorded.versions.get(key).into_iter().flatten();
        let is_later = |gap: &Gap| {
            gap.concerns(key) && self.request.until_time.is_some_and(|until| gap.to > until)
        };

        // A replacement on purpose is no part of the accident, so the history starts after it.
        let mut events = in_order(deleted.into_iter().chain(deletions).chain(written));
        let successor = deleted.filter(|_| self.superseded.contains(key));
        if let Some(own) = successor {
            events.retain(|it| {
                it.position() > own.position()
                    || it.instance == own.instance && it.origin != Origin::Creation
            });
        }

        Facts {
            request: self.request,
            since: self.scope.since,
            events,
            has_predecessor: successor.is_some(),
            hidden: &self.recorded.hidden,
            undos: &self.recorded.undos,
            deleted,
            live: None,
            busy_since: self.recorded.busy.get(key).map(|it| it.seen),
            has_later_gap: self.recorded.gaps.iter().any(is_later),
            is_named: is_named(self.scope.include, key),
        }
    }

    async fn observe(&self, key: &ObjectKey) -> Result<Option<Live>> {
        let Some(object) = self.scope.live(key).await? else { return Ok(None) };

        let content = Content::of(&object);
        let replicas = content
            .replicas
            .filter(|count| !self.removed_autoscalers.iter().any(|it| it.scales(key, *count)));
        Ok(Some(Live {
            is_autoscaled: self.scope.reads.is_autoscaled(key, replicas).await?,
            object,
            content,
        }))
    }

    /// Returns nothing for a history that is too long.
    async fn load(&self, facts: &Facts<'_>) -> Result<Option<Bodies>> {
        let mut bodies = Bodies::new();
        let mut bytes = 0;
        for at in facts.needed_bodies() {
            let body = self.scope.reads.event(facts.events[at]).await?;
            bytes += body.0.to_string().len();
            if bytes > MAX_BODY_BYTES || bodies.len() == MAX_BODIES {
                return Ok(None);
            }
            bodies.insert(at, body);
        }
        Ok(Some(bodies))
    }

    /// Whether the writer of an entry has written a busy object, at the time of that entry or later.
    fn has_unrecorded_write(&self, facts: &Facts<'_>) -> bool {
        let start = facts.since.plus_seconds(-WRITE_SECONDS);
        let is_its = |entry: &Value| {
            let writer = Writer::Manager(entry["manager"].as_str().unwrap_or_default().to_owned());
            self.writers.contains(&writer) && managers::time_of(entry) >= Some(start)
        };

        self.request.has_entries()
            && facts.busy_since <= self.request.until_time
            && facts.selected().next().is_none()
            && facts.live.iter().flat_map(|it| managers::entries(&it.object)).any(is_its)
    }

    /// Whether a Restore has written a Secret together with a volume. The undo of that Restore changes no volume.
    async fn opens_staying_disk(&mut self, key: &ObjectKey, facts: &Facts<'_>) -> Result<bool> {
        let is_repair = key.is("", "Secret")
            && !facts.is_named
            && facts.selected().any(Version::is_by_reprieve);
        let Some(live) = facts.live.as_ref().filter(|_| is_repair) else { return Ok(false) };

        let Self { recorded, request, .. } = *self;
        let mut events = recorded.versions.values().flatten().filter(|it| {
            it.origin == Origin::Creation && it.is_by_reprieve() && request.selects(it)
        });
        let workloads = self.workloads.beside(key).await?;
        Ok(events.any(|claim| {
            workloads
                .iter()
                .any(|it| it.has_claim(&claim.key) && it.has_password(key, &live.object))
        }))
    }

    /// A Secret that was generated again for a new volume returns with the old one, whichever entry has deleted it.
    pub async fn add_passwords(&mut self) -> Result<()> {
        for secret in self
            .deletions
            .values()
            .flatten()
            .filter(|it| it.key.is("", "Secret") && !self.chosen.contains_key(&it.key))
        {
            for claim in self.claims.iter().filter(|it| secret.instance.created <= Some(it.seen)) {
                let workloads = self.workloads.beside(&secret.key).await?;
                if workloads.iter().any(|it| {
                    it.has_claim(&claim.key) && it.has_password(&secret.key, &Value::Null)
                }) && let Some(live) = self.scope.live(&secret.key).await?
                    && secret.seen <= claim.seen
                    && Instance::of(&live).created >= Some(claim.seen)
                {
                    self.planned.needed.insert(secret.key.clone());
                }
            }
        }
        Ok(())
    }

    /// A StatefulSet that was scaled in and out again looks unchanged.
    async fn name_new_volumes(&mut self, facts: &Facts<'a>) -> Result<()> {
        let Some(set) = facts.changes().next().filter(|it| !it.claim_templates.is_empty()) else {
            return Ok(());
        };
        let mut lost = needs::find(&mut self.workloads, facts, set).await?;
        lost.retain(ObjectKey::is_pvc);

        // A member that has kept its PVC can pass the data on.
        let is_lost = |ordinal| {
            let suffix = format!("-{}-{ordinal}", set.key.name);
            lost.iter().any(|it| it.name.ends_with(&suffix))
        };
        let has_lost_all = !set.ordinals.is_empty() && set.ordinals.clone().all(is_lost);
        let cause = if has_lost_all { Cause::OnlyNewVolumes } else { Cause::NewVolume };

        for claim in &lost {
            if !self.chosen.contains_key(claim)
                && self.scope.live(claim).await?.is_some_and(|it| !created_by_us(&it, ""))
            {
                self.planned.leave(claim, cause);
            }
        }
        Ok(())
    }

    /// Nothing is missed in an object that an undo would leave anyway.
    async fn leave_busy(
        &mut self,
        key: &ObjectKey,
        facts: &Facts<'a>,
        mut cause: Cause,
    ) -> Result<()> {
        let Some((summary, paused)) = facts.live.as_ref().zip(self.recorded.busy.get(key)) else {
            self.planned.leave(key, Cause::Deleted);
            return Ok(());
        };

        let first =
            facts.changes().next().filter(|it| it.revision < paused.revision).unwrap_or(paused);
        let kept = kept::find(&mut self.workloads, facts, first, &[]).await?.kept;
        if is_controlled(&summary.object) && !facts.is_named {
            cause = Cause::Controlled;
        } else if let Some(kept) = kept.filter(|it| summary.has(Some(Content::of(&it.object)))) {
            cause = kept.cause;
        }
        self.planned.leave(key, cause);
        Ok(())
    }

    /// `adjusted` takes the place of `version`, if that keeps some later values.
    async fn choose(
        &mut self,
        facts: &Facts<'a>,
        version: &'a Version,
        adjusted: Option<Version>,
        is_stand_in: bool,
    ) -> Result<()> {
        let key = &version.key;
        let target = adjusted.as_ref().unwrap_or(version);
        let kept::Adjustment { kept, volumes, is_only_state } =
            kept::find(&mut self.workloads, facts, target, &self.claims).await?;

        let is_maintained = kept.is_some() || !volumes.is_empty() || version.is_controlled;
        let mut with_kept = None;
        if let Some(kept) = kept {
            self.planned.leave(key, kept.cause);
            if facts.live.as_ref().is_some_and(|it| it.has(Some(Content::of(&kept.object)))) {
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

        let fields = facts.selected().flat_map(|it| &it.details.fields).map(|it| it.path.clone());
        let fields = Vec::from_iter(fields.filter(|it| !it.starts_with("metadata.")));
        if let Some(live) = &facts.live {
            let planned =
                Overwrite { needs, volumes, is_only_state, ..overwrite(facts, live, is_stand_in) };
            let by_helm = facts.selected().filter(|it| {
                matches!(&it.details.writer, Writer::Manager(name) if name.starts_with("helm"))
            });
            let times = by_helm.map(|it| it.seen);
            let period = times.fold(None, |all: Option<Period>, it| {
                Some(all.map_or((it, it), |(first, last)| (first.min(it), last.max(it))))
            });
            self.planned.overwrite(key, &live.object, planned, period);

            let mounted = used_by(&live.object).into_iter().filter(ObjectKey::is_pvc);
            let target = self.planned.adjusted.get(key).unwrap_or(version);
            let left = Vec::from_iter(mounted.filter(|it| !target.uses.contains(it)));
            self.planned.left_claims.extend(left);
        } else if !fields.is_empty() && !is_maintained {
            self.planned.follow_up.fields.insert(key.clone(), fields);
        }
        Ok(())
    }

    /// What a deleted object needs may be in another entry. Usually this reads nothing.
    async fn add_needs_of_deleted(&mut self, facts: &Facts<'_>) -> Result<()> {
        let Some(version @ Version { key, .. }) = facts.deleted else { return Ok(()) };
        let mut wanted = needs::find(&mut self.workloads, facts, version).await?;
        wanted.retain(|it| !self.chosen.contains_key(it));

        if !wanted.is_empty() && self.scope.live(key).await?.is_none() {
            self.add_missing(wanted.into_iter().collect()).await?;
        }
        Ok(())
    }

    async fn add_missing(&mut self, wanted: Vec<ObjectKey>) -> Result<Vec<ObjectKey>> {
        let mut missing = vec![];
        for need in wanted {
            missing.extend(self.scope.live(&need).await?.is_none().then_some(need));
        }
        self.planned.needed.extend(missing.clone());
        Ok(missing)
    }
}

fn merged(first: &Version, object: Value) -> Option<Version> {
    let body = Body::Loaded(Box::new(journal::entry_of(object.clone())?));
    let version = Version::of(first.key.clone(), &object, first.origin, first.seen, body);
    let uses = used_by(&object).into_iter().collect();
    Some(Version { content: Some(Content::of(&object)), uses, revision: first.revision, ..version })
}
