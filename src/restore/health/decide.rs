//! Gives a tenant its verdict, with the cause and one command. Pure.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use super::damage::{self, name_of, next_step};
use super::facts::{Facts, Open, held_for, is_not_ready_for};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Role;
use crate::kinds::format::displayed;
use crate::kinds::{
    Command, DeletionPhase, EntryId, HealthState, NextStep, Reason, SiteState, TenantHealth,
    TimelineAction as Action, names,
};
use crate::restore::gate::decide::service::selects;
use crate::restore::timeline::describe::{Refusal, command, is_destructive};
use crate::store::CatalogueEntry;

const MAX_CAUSE_BYTES: usize = 200;
const MAX_SUSPECTS: usize = 20;
/// A slow release can become several entries within this time.
const RELEASE_SECONDS: i64 = 30;

pub struct Verdict {
    pub health: TenantHealth,
    /// The entries of `health`, oldest first.
    pub suspects: Vec<EntryId>,
    /// Whether nothing but their time and their objects speaks against them.
    pub is_guess: bool,
    /// Whether every rule has run, and none has found damage.
    pub is_cleared: bool,
    /// Whether it serves, but its latest Pods have not shown that they work.
    pub is_rolling_out: bool,
}

pub fn verdict(facts: &Facts<'_>) -> Verdict {
    let plain = |state, cause: &str, next_step| Verdict {
        health: TenantHealth {
            site: facts.site.name_any(),
            cause: displayed(cause, MAX_CAUSE_BYTES),
            entries: vec![],
            state,
            next_step,
        },
        suspects: vec![],
        is_guess: false,
        is_cleared: false,
        is_rolling_out: state == HealthState::Serving && !facts.survey.problems.is_empty(),
    };
    if let Some((state, cause, next_step)) = of_operation(facts) {
        return plain(state, &cause, next_step);
    }

    let damage = damage::find(facts);
    let outage = facts.survey.outages().next();
    let is_explained = damage.iter().any(|it| it.explains_outage);
    let (state, cause) = match (damage.first(), outage) {
        (None, None) => {
            let (state, cause) = without_damage(facts);
            return Verdict { is_cleared: !facts.is_unread, ..plain(state, cause, None) };
        }
        (Some(worst), None) if facts.survey.has_ready_pod => (worst.state, worst.cause.clone()),
        (Some(worst), _) if is_explained || outage.is_none() => {
            (HealthState::Down, worst.cause.clone())
        }
        (_, problem) => {
            let symptom = problem.map(|it| format!("{} {}", name_of(facts, &it.key), it.why));
            let known = damage.first().map(|it| it.cause.clone());
            (HealthState::Down, known.or(symptom).unwrap_or_default())
        }
    };

    let mut events = Vec::from_iter(damage.iter().flat_map(|it| it.events.iter().copied()));
    let own_step = damage.iter().find_map(|it| it.next_step.clone());
    let is_guess = events.is_empty();
    if outage.is_some() && !is_explained && own_step.is_none() {
        let known = events.iter().map(|it| it.event.time).max();
        events.extend(guess(facts, is_guess).into_iter().filter(|it| Some(it.event.time) > known));
    }
    let by_time = events.iter().map(|it| ((it.entry.start(), it.entry.id()), it.entry));
    let suspects = Vec::from_iter(BTreeMap::from_iter(by_time).into_values().take(MAX_SUSPECTS));

    let step = match suspects.is_empty() {
        true => own_step.or_else(|| without_entry(facts)),
        false => {
            let removes =
                events.iter().all(|it| !facts.refusals.contains_key(&it.part.first().hash));
            Some(NextStep {
                purpose: if is_guess { "if its last change is the cause" } else { "to undo that" }
                    .to_owned(),
                command: command(&suspects, &[&facts.site.spec.id], removes),
            })
        }
    };
    let mut verdict = Verdict { is_guess, ..plain(state, &cause, step) };
    verdict.suspects = suspects.iter().map(|it| it.id()).collect();
    verdict.health.entries = verdict.suspects.iter().map(EntryId::to_string).collect();
    verdict
}

/// Whether the backups could change a verdict that was given without them.
pub fn needs_backups(facts: &Facts<'_>, first: &Verdict) -> bool {
    held_for(facts.site, Reason::VolumeLost).next().is_some()
        || first.health.state == HealthState::Down && first.suspects.is_empty()
}

/// While Reprieve itself works on a Site, its workloads say nothing.
fn of_operation(facts: &Facts<'_>) -> Option<(HealthState, String, Option<NextStep>)> {
    let site = facts.site;
    let Some(status) = &site.status else {
        return Some((HealthState::Unknown, "the operator has not set it up yet".to_owned(), None));
    };
    let keep = |request: &str| next_step("if that is a mistake", &Command::Cancel { request });
    let restore = next_step("to restore it", &Command::Restore { id: &site.spec.id, at: None });

    if let Some(deletion) = &status.deletion {
        let request = &deletion.request_ref.name;
        let (verb, step) = match deletion.phase {
            DeletionPhase::Held => ("holds", Some(keep(request))),
            DeletionPhase::Purging => ("is purging", None),
            DeletionPhase::Releasing => ("is releasing", None),
        };
        return Some((HealthState::Held, format!("DeletionRequest {request} {verb} it"), step));
    }
    if let Some(unexpected) = &status.unexpected_delete {
        let step = unexpected.request_ref.as_ref().map(|it| keep(&it.name));
        let cause = "its Site was deleted without a DeletionRequest";
        return Some((HealthState::AtRisk, cause.to_owned(), step));
    }
    if is_not_ready_for(site, &[Reason::RestoreStopped]) {
        let step = status
            .restore
            .as_ref()
            .map(|it| next_step("to see why", &Command::Explain { restore: &it.restore_ref.name }));
        return Some((
            HealthState::Down,
            "its restore has stopped".to_owned(),
            step.or(Some(restore)),
        ));
    }
    if let Some(name) = site.annotations().get(names::ANNOTATION_RESTORE) {
        return Some((HealthState::Unknown, format!("Restore {name} is working on it"), None));
    }
    (status.state == Some(SiteState::AwaitingRestore))
        .then(|| (HealthState::Down, "it waits for a restore".to_owned(), Some(restore)))
}

fn without_damage(facts: &Facts<'_>) -> (HealthState, &'static str) {
    let survey = facts.survey;
    match survey.has_ready_pod {
        false if survey.problems.is_empty() => (HealthState::Unknown, "no workload is running"),
        false => (HealthState::Unknown, "its workloads are starting"),
        true if facts.is_unread => {
            (HealthState::Unknown, "its journal or its objects cannot be read")
        }
        true if !survey.has_endpoint && !facts.is_recorded => {
            (HealthState::Unknown, "it has no Service, and one may have been deleted unseen")
        }
        true => (HealthState::Serving, ""),
    }
}

/// Returns the last release or edit that has touched what is down. With `takes_any`, an unrelated one is better than none.
fn guess<'a>(facts: &Facts<'a>, takes_any: bool) -> Vec<Open<'a>> {
    let is_candidate = |it: &Open<'_>| {
        facts.is_recent(it.event)
            && !matches!(facts.refusals.get(&it.part.first().hash), Some(Refusal::Whole(_)))
    };
    let actions = [Action::Deleted, Action::Changed, Action::Added];
    let mut all = Vec::from_iter(actions.into_iter().flat_map(|it| facts.open(it)));
    all.retain(|it| is_candidate(it) && is_destructive(it.entry) && !it.event.key.is_rbac());
    all.sort_by_key(|it| (it.event.time, it.event.position));

    let involved = involved(facts);
    let related = Vec::from_iter(all.iter().copied().filter(|it| involved.contains(&it.event.key)));
    let Some(last) = related.last().or(all.last().filter(|_| takes_any)).copied() else {
        return vec![];
    };

    // An earlier part that writes the same objects is another release.
    let is_same_release = |it: &Open<'_>| {
        it.part.writer == last.part.writer
            && last.event.time.seconds_since(it.event.time) <= RELEASE_SECONDS
            && it.part.events.iter().all(|own| last.part.events.iter().all(|of| of.key != own.key))
    };
    related.into_iter().filter(is_same_release).chain([last]).collect()
}

/// Returns the objects that are down, the workloads behind them, and whatever those use.
fn involved<'a>(facts: &Facts<'a>) -> BTreeSet<&'a ObjectKey> {
    let down = BTreeSet::from_iter(facts.survey.outages().map(|it| &it.key));
    let services = || facts.tenant.all(Role::Service).filter(|it| down.contains(&it.key));
    let deleted = facts.open(Action::Deleted).filter_map(|it| it.event.outline.as_deref());
    let workloads = (facts.tenant.all(Role::Workload).chain(deleted)).filter(|it| {
        down.contains(&it.key) || services().any(|service| selects(facts.tenant, service, it))
    });

    let parts = workloads.flat_map(|it| it.uses.iter().chain(&it.owner).chain([&it.key]));
    parts.chain(down.iter().copied()).collect()
}

/// Loss detection holds a backup because the later ones lack something.
fn without_entry(facts: &Facts<'_>) -> Option<NextStep> {
    let namespace = facts.survey.outages().next()?.key.namespace.as_deref()?;
    let with_files = facts.backups.iter().filter(|it| !it.saved_claims().is_empty());
    let is_held = |it: &&CatalogueEntry| {
        held_for(facts.site, Reason::VolumeLost).any(|of| of.name == it.backup)
    };

    Some(match with_files.clone().rfind(is_held).or(CatalogueEntry::newest(with_files, None)) {
        Some(backup) => next_step(
            "no entry explains that; if its files are damaged",
            &backup.rollback(backup.saved_claims()),
        ),
        None => {
            next_step("no entry explains that; to see its events", &Command::Pods { namespace })
        }
    })
}
