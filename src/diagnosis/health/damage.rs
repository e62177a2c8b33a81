//! Finds what a tenant has lost although it may still answer. Each rule must let an ordinary clean-up pass. Pure.

use super::facts::{Facts, Open, held_for, is_not_ready_for};
use super::history;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::journal::details::Writer;
use crate::journal::timeline::parts::MAX_PAUSE_SECONDS;
use crate::kinds::format::{counted, listed};
use crate::kinds::{Command, HealthState, NextStep, Reason, TimelineAction as Action};
use crate::restore::gate::decide::service::selects;
use crate::restore::serving::facts::Symptom;
use crate::store::CatalogueEntry;

/// A release that renames a PVC makes its writes within this time.
const RELEASE_SECONDS: i64 = 60;

pub struct Damage<'a> {
    pub state: HealthState,
    pub cause: String,
    pub events: Vec<Open<'a>>,
    /// It applies if no entry is known.
    pub next_step: Option<NextStep>,
    /// Whether it is enough to keep a Pod or a Service from answering.
    pub explains_outage: bool,
}

impl<'a> Damage<'a> {
    fn of_data(cause: String, events: impl IntoIterator<Item = Open<'a>>) -> Self {
        Self {
            state: HealthState::AtRisk,
            cause,
            events: events.into_iter().collect(),
            next_step: None,
            explains_outage: false,
        }
    }

    fn of_deletion(facts: &Facts<'_>, state: HealthState, deletion: Open<'a>) -> Self {
        let cause = format!("{} was deleted", name_of(facts, &deletion.event.key));
        Self { state, explains_outage: true, ..Self::of_data(cause, [deletion]) }
    }

    fn with_step(self, purpose: &str, command: &Command<'_>) -> Self {
        Self { next_step: Some(next_step(purpose, command)), ..self }
    }
}

pub fn next_step(purpose: &str, command: &Command<'_>) -> NextStep {
    NextStep { purpose: purpose.to_owned(), command: command.to_string() }
}

/// Leaves out the only namespace, so that like tenants have the same cause.
pub fn name_of(facts: &Facts<'_>, key: &ObjectKey) -> String {
    let kind = if key.is_pvc() { "PVC" } else { &key.kind };
    match key.namespace.as_ref().filter(|_| facts.site.namespace_names().len() > 1) {
        Some(namespace) => format!("{kind} {namespace}/{}", key.name),
        None => format!("{kind} {}", key.name),
    }
}

/// The worst comes first.
pub fn find<'a>(facts: &Facts<'a>) -> Vec<Damage<'a>> {
    let mut all = Vec::from_iter(lost_namespace(facts));
    let woke = history::wake_time(facts, true);
    let is_missed = |it: &Open<'_>| !facts.site.spec.asleep && Some(it.event.time) > woke;
    let deletions = || facts.open(Action::Deleted).filter(is_missed);
    all.extend(deletions().filter_map(|it| lost_service(facts, it)));
    all.extend(deletions().filter_map(|it| lost_workload(facts, it)));
    for claim in facts.tenant.all(Role::Claim) {
        if let Some(user) = facts.running().find(|it| it.runs_on(&claim.key)) {
            all.extend(terminating(facts, claim).or_else(|| new_disk(facts, claim, user)));
        }
    }
    all.extend(facts.events().filter(is_missed).filter_map(|it| lost_resource(facts, it)));
    let missing = facts.survey.problems.iter().filter_map(|it| match &it.symptom {
        Symptom::Missing(need) if need.key.is_none() => facts.last_deletion(&need.object),
        _ => None,
    });
    all.extend(missing.map(|it| Damage::of_deletion(facts, HealthState::AtRisk, it)));
    all.extend(lost_files(facts).into_iter().chain(unfinished_restore(facts)));

    all.sort_by_key(|it| it.state);
    all
}

fn lost_namespace<'a>(facts: &Facts<'a>) -> Option<Damage<'a>> {
    let reasons = [Reason::NamespaceLost, Reason::NamespaceTerminating];
    let deletions = facts.open(Action::Deleted).filter(|it| it.event.key.is("", "Namespace"));
    let restore = Command::Restore { id: &facts.site.spec.id, at: None };

    is_not_ready_for(facts.site, &reasons).then(|| {
        let damage = Damage::of_data("a namespace was deleted".to_owned(), deletions);
        Damage { state: HealthState::Down, explains_outage: true, ..damage }
            .with_step("to restore it", &restore)
    })
}

/// Whether a release has pruned the object, unlike a script that deletes whatever it finds.
fn is_pruned(deletion: Open<'_>) -> bool {
    deletion.part.writer != Writer::Unknown
}

/// Returns the deleted object, unless its name is in use again or was deleted again.
fn gone<'a>(facts: &Facts<'a>, deletion: Open<'a>, role: Role) -> Option<&'a Outline> {
    let key = &deletion.event.key;
    let outline = deletion.event.outline.as_deref().filter(|it| it.role == role)?;
    let is_gone = facts.tenant.0.get(key).is_none_or(|it| it.is_deleting);
    (is_gone && facts.last_deletion(key)?.event.hash == deletion.event.hash).then_some(outline)
}

/// A Service is missed only if its workload has stayed.
fn lost_service<'a>(facts: &Facts<'a>, deletion: Open<'a>) -> Option<Damage<'a>> {
    let service = gone(facts, deletion, Role::Service)?;
    let workload = facts.running().find(|it| selects(facts.tenant, service, it))?;

    let mut others = facts.tenant.all(Role::Service);
    let is_routed = facts.tenant.all(Role::Route).any(|it| it.uses.contains(&service.key));
    if is_routed || others.clone().next().is_none() {
        return Some(Damage::of_deletion(facts, HealthState::Down, deletion));
    }
    (!is_pruned(deletion) && !others.any(|it| selects(facts.tenant, it, workload)))
        .then(|| Damage::of_deletion(facts, HealthState::AtRisk, deletion))
}

/// A preview or an earlier release has the image of a workload that has stayed.
fn lost_workload<'a>(facts: &Facts<'a>, deletion: Open<'a>) -> Option<Damage<'a>> {
    let event = deletion.event;
    let lost = gone(facts, deletion, Role::Workload).filter(|_| event.key.group == "apps")?;

    // A tenant that rests at zero replicas does not miss what an earlier clean-up has removed.
    let was_last = facts.tenant.all(Role::Workload).all(|it| it.is_deleting)
        || lost.replicas > 0 && facts.is_recent(event) && !is_pruned(deletion);
    if was_last && facts.running().next().is_none() && !facts.survey.has_ready_pod {
        return Some(Damage::of_deletion(facts, HealthState::Down, deletion));
    }

    let had_data = lost.uses.iter().any(ObjectKey::is_pvc)
        || lost.set.iter().any(|it| !it.claim_templates.is_empty());
    let is_missed = had_data
        && lost.replicas > 0
        && !is_pruned(deletion)
        && facts.may_have_lost_data(event)
        && facts.running().all(|it| it.image != lost.image);
    is_missed.then(|| Damage::of_deletion(facts, HealthState::AtRisk, deletion))
}

/// An operator can run Pods without a workload, so only its PVCs show that a custom resource had data.
/// Its own deletion already counts as undone once a sync has created it again.
fn lost_resource<'a>(facts: &Facts<'a>, deletion: Open<'a>) -> Option<Damage<'a>> {
    let event = deletion.event;
    if event.action != Action::Deleted
        || event.writer.is_reprieve()
        || !can_be_marked(&event.key.group)
    {
        return None;
    }

    let claims =
        deletion.part.events.iter().filter(|it| it.action == Action::Deleted && it.is_open());
    let claims = claims.filter_map(|it| it.outline.as_deref());
    let lost = Vec::from_iter(
        claims.filter(|it| it.role == Role::Claim && it.owner.as_ref() == Some(&event.key)),
    );

    let is_sibling = |it: &ObjectKey| it.is(&event.key.group, &event.key.kind) && *it != event.key;
    let has_data = facts.tenant.all(Role::Claim).any(|claim| {
        let is_newer = lost.iter().all(|it| it.created < claim.created);
        is_newer && claim.owner.iter().any(is_sibling)
            || claim.is_restored && lost.iter().any(|it| it.key == claim.key)
    });
    // A release that replaces the resource also counts as its pruner.
    let is_recreated =
        facts.tenant.all(Role::Claim).any(|it| it.owner.as_ref() == Some(&event.key));
    let is_missed = !lost.is_empty()
        && !has_data
        && (is_recreated || !is_pruned(deletion))
        && facts.may_have_lost_data(event);
    is_missed.then(|| Damage::of_deletion(facts, HealthState::AtRisk, deletion))
}

fn terminating<'a>(facts: &Facts<'a>, claim: &Outline) -> Option<Damage<'a>> {
    let claims = vec![claim.key.claim_name()];
    let cause = format!("{} is being deleted", name_of(facts, &claim.key));

    claim.is_deleting.then(|| {
        Damage { explains_outage: true, ..Damage::of_data(cause, facts.last_deletion(&claim.key)) }
            .with_step("to keep it", &Command::Rebind { id: &facts.site.spec.id, at: None, claims })
    })
}

/// Finds a workload that has left its data behind, because its PVC was recreated or renamed.
fn new_disk<'a>(facts: &Facts<'a>, claim: &Outline, user: &Outline) -> Option<Damage<'a>> {
    let is_replaced = |it: &Open<'_>| {
        it.event.key == claim.key && it.event.deleted.iter().any(|old| old.created < claim.created)
    };
    let mut events = Vec::from_iter(facts.open(Action::Deleted).filter(is_replaced));
    if claim.is_restored {
        return None;
    }
    if events.is_empty() {
        events = rename(facts, claim, user)?;
    } else if user.ordinal_of(&claim.key).is_some() {
        events.retain(|it| !has_survivor(facts, user, *it));
    }

    let cause = format!("it runs on a new disk in {}", name_of(facts, &claim.key));
    events
        .iter()
        .any(|it| facts.may_have_lost_data(it.event))
        .then(|| Damage::of_data(cause, events))
}

/// Whether another member has kept its PVC while this one was rebuilt, and so has passed the data on.
fn has_survivor(facts: &Facts<'_>, set: &Outline, deletion: Open<'_>) -> bool {
    let time = deletion.event.time;
    let mut members = facts.tenant.all(Role::Claim).filter(|it| set.ordinal_of(&it.key).is_some());

    members.any(|member| {
        let own = facts.open(Action::Deleted).filter(|it| it.event.key == member.key);
        let delays = Vec::from_iter(own.map(|it| it.event.time.seconds_since(time)));
        let has_existed = member.created < Some(time) || delays.iter().any(|it| *it > 0);
        has_existed && delays.iter().all(|it| it.abs() > MAX_PAUSE_SECONDS)
    })
}

/// Returns the change that has moved a workload to a PVC of the same release, and the PVCs that it has pruned.
fn rename<'a>(facts: &Facts<'a>, claim: &Outline, user: &Outline) -> Option<Vec<Open<'a>>> {
    let added = facts.open(Action::Added).rfind(|it| it.event.key == claim.key)?;
    let is_near =
        |it: &Open<'_>| it.event.time.seconds_since(added.event.time).abs() <= RELEASE_SECONDS;
    let change = facts.open(Action::Changed).filter(is_near).find(|it| {
        it.event.key == user.key
            && it.part.writer == added.part.writer
            && it.event.fields.iter().any(|field| field.path.ends_with(".claimName"))
    })?;

    let pruned = facts.open(Action::Deleted).filter(is_near).filter(|it| it.event.key.is_pvc());
    Some([change].into_iter().chain(pruned).collect())
}

/// Compares the newest copy of each PVC with the backups that loss detection holds.
fn lost_files<'a>(facts: &Facts<'a>) -> Option<Damage<'a>> {
    let shrunk = |held: &CatalogueEntry, claim: &Outline| {
        let name = claim.key.claim_name();
        let then = held.copy_of(&name)?;
        let now = facts.backups.iter().rev().find_map(|it| it.copy_of(&name))?;
        // A rollback creates the PVC again.
        let is_repaired = claim.is_restored && claim.created >= Some(now.time);
        (now.has_shrunk_since(then) && !is_repaired).then(|| {
            let [had, has] = [then, now].map(|it| it.content.files);
            let what = if has < had { counted(had - has, "file") } else { "data".to_owned() };
            (name, format!("{} has lost {what}", name_of(facts, &claim.key)))
        })
    };

    held_for(facts.site, Reason::VolumeLost).rev().find_map(|hold| {
        let held = facts.backups.iter().find(|it| it.backup == hold.name)?;
        let (claims, causes): (Vec<_>, Vec<_>) =
            facts.tenant.all(Role::Claim).filter_map(|it| shrunk(held, it)).unzip();
        (!claims.is_empty()).then(|| {
            Damage::of_data(listed(&causes, 1), [])
                .with_step("to get the files back", &held.rollback(claims))
        })
    })
}

/// What a Restore has left out counts until the user releases its backup.
fn unfinished_restore<'a>(facts: &Facts<'a>) -> Option<Damage<'a>> {
    let status = facts.site.status.as_ref()?;
    if !status.missing_volumes.is_empty() {
        let restore = Command::Restore { id: &facts.site.spec.id, at: None };
        let cause =
            format!("a restore found no data for {}", counted(status.missing_volumes.len(), "PVC"));
        return Some(Damage::of_data(cause, []).with_step("once you have supplied it", &restore));
    }

    let last = status.last_restore.as_ref().filter(|it| it.missing() > 0)?;
    let is_open = status.last_backup.iter().all(|it| it.verified_time <= last.verified_time)
        || held_for(facts.site, Reason::RestoreIncomplete).next().is_some();
    is_open.then(|| {
        Damage::of_data(
            format!("it was restored without {}", counted(last.missing(), "object")),
            [],
        )
        .with_step("to see which", &Command::Explain { restore: &last.restore_ref.name })
    })
}
