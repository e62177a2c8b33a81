//! Gives a tenant its verdict, with the cause and one command. Pure.

use std::collections::BTreeMap;

use kube::ResourceExt;

use super::damage::{self, Damage, name_of, next_step};
use super::facts::{Facts, held_for, is_not_ready_for};
use super::{history, suspects};
use crate::diagnosis::timeline::describe::command;
use crate::kinds::format::displayed;
use crate::kinds::{
    Command, DeletionPhase, EntryId, HealthState, NextStep, Reach, Reason, Serving, SiteState,
    names,
};
use crate::restore::serving::facts::{Problem, Symptom};
use crate::store::CatalogueEntry;

const MAX_CAUSE_BYTES: usize = 400;
const MAX_SUSPECTS: usize = 20;

pub struct Verdict {
    pub serving: Serving,
    /// The entries of `serving`, oldest first.
    pub suspects: Vec<EntryId>,
    /// Those of them that have destroyed something for certain. The others are guesses.
    pub proven: Vec<EntryId>,
    /// Whether every rule has run, and none has found damage.
    pub is_cleared: bool,
    /// Whether it serves, but its latest Pods have not shown that they work.
    pub is_rolling_out: bool,
    /// Whether it can change only with an event that a watch sees.
    pub is_at_rest: bool,
}

pub fn verdict(facts: &Facts<'_>) -> Verdict {
    let survey = facts.survey;
    let plain = |state, cause: &str, evidence| {
        let since = history::since(facts, state, evidence);
        Verdict {
            serving: history::record(facts, state, since, displayed(cause, MAX_CAUSE_BYTES)),
            suspects: vec![],
            proven: vec![],
            is_cleared: false,
            is_rolling_out: state == HealthState::Serving && !survey.problems.is_empty(),
            is_at_rest: false,
        }
    };
    if let Some((state, cause, next_step)) = of_operation(facts) {
        let mut verdict = Verdict { is_at_rest: true, ..plain(state, &cause, None) };
        verdict.serving.next_step = next_step;
        return verdict;
    }

    let damage = damage::find(facts);
    let Some((state, cause)) = trouble(facts, &damage) else {
        // Only the journal shows some damage.
        let last = facts.site.serving().filter(|it| it.state == HealthState::AtRisk);
        if let Some(last) = last.filter(|it| facts.is_unread && !it.entries.is_empty()) {
            return Verdict { serving: last.clone(), ..plain(last.state, "", None) };
        }
        let (state, cause) = without_damage(facts);
        let is_at_rest = survey.problems.is_empty() && !facts.is_unread;
        return Verdict { is_cleared: !facts.is_unread, is_at_rest, ..plain(state, cause, None) };
    };

    let proven = Vec::from_iter(damage.iter().flat_map(|it| it.events.iter().copied()));
    let counting = survey.harms().filter(|it| it.is_outage || state == HealthState::AtRisk);
    let began = counting.filter_map(|it| it.since).chain(proven.iter().map(|it| it.event.time));
    let mut verdict = plain(state, &cause, began.min());

    let own_step = damage.iter().find_map(|it| it.next_step.clone());
    let mut events = proven.clone();
    if own_step.is_none() || !proven.is_empty() {
        let is_explained = damage.iter().any(|it| it.explains_outage);
        events.extend(suspects::find(facts, verdict.serving.since, is_explained));
    }
    let by_time = events.iter().map(|it| ((it.entry.start(), it.entry.id()), it.entry));
    let suspects = Vec::from_iter(BTreeMap::from_iter(by_time).into_values().take(MAX_SUSPECTS));

    verdict.serving.next_step = match suspects.is_empty() {
        true => own_step.or_else(|| without_entry(facts)),
        false => {
            let is_guess = proven.is_empty();
            Some(NextStep {
                purpose: if is_guess { "if its suspect is the cause" } else { "to undo that" }
                    .to_owned(),
                command: command(&suspects, &[&facts.site.spec.id]),
            })
        }
    };
    verdict.proven = proven.iter().map(|it| it.entry.id()).collect();
    verdict.suspects = suspects.iter().map(|it| it.id()).collect();
    verdict.serving.entries = verdict.suspects.iter().map(EntryId::to_string).collect();
    verdict
}

/// Returns the state and the cause, unless the tenant is well.
fn trouble(facts: &Facts<'_>, damage: &[Damage<'_>]) -> Option<(HealthState, String)> {
    let survey = facts.survey;
    let describe = |problem: &Problem| match problem.symptom {
        Symptom::Alert(_) | Symptom::Lost(_) => problem.why.clone(),
        _ => format!("{} {}", name_of(facts, &problem.key), problem.why),
    };

    let outage = survey.harms().find(|it| it.is_outage).or(survey.outages().next());
    let explanation = damage.iter().find(|it| it.explains_outage);
    Some(match (outage, damage.first()) {
        (Some(outage), _) => {
            (HealthState::Down, explanation.map_or_else(|| describe(outage), |it| it.cause.clone()))
        }
        (None, Some(worst)) if survey.has_ready_pod || !worst.explains_outage => {
            (worst.state, worst.cause.clone())
        }
        (None, Some(worst)) => (HealthState::Down, worst.cause.clone()),
        (None, None) => (HealthState::AtRisk, describe(survey.harms().next()?)),
    })
}

/// Whether the backups could change a verdict that was given without them.
pub fn needs_backups(facts: &Facts<'_>, first: &Verdict) -> bool {
    held_for(facts.site, Reason::VolumeLost).next().is_some()
        || first.serving.state == HealthState::Down && first.suspects.is_empty()
}

/// A backup that a verdict may name. The store is read from the newest backup to that one.
pub enum Wanted<'a> {
    Newest,
    WithWorkloads,
    Held(&'a str),
}

impl Wanted<'_> {
    pub fn matches(&self, backup: &CatalogueEntry) -> bool {
        match self {
            Self::Newest => backup.safety.is_none(),

            Self::WithWorkloads => has_workloads(backup),
            Self::Held(name) => backup.backup == *name,
        }
    }
}

pub fn wanted_backups<'a>(facts: &Facts<'a>) -> Vec<Wanted<'a>> {
    let is_emptied =
        first_problem(facts).is_some_and(|it| it.symptom == Symptom::Lost(Reach::Workload));
    let held = held_for(facts.site, Reason::VolumeLost).map(|it| Wanted::Held(&it.name));
    held.chain(is_emptied.then_some(Wanted::WithWorkloads)).chain([Wanted::Newest]).collect()
}

fn first_problem<'a>(facts: &Facts<'a>) -> Option<&'a Problem> {
    facts.survey.harms().next().or(facts.survey.outages().next())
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
        _ if facts.site.spec.asleep => (HealthState::Asleep, "it is declared asleep"),
        true => (HealthState::Serving, ""),
        false if survey.is_resting => (HealthState::Asleep, "an autoscaler has scaled it to zero"),
        false if survey.problems.is_empty() => (HealthState::Unknown, "no workload is running"),
        false => (HealthState::Unknown, "its workloads are starting"),
    }
}

/// Says that nothing fits, and where to look instead.
fn without_entry(facts: &Facts<'_>) -> Option<NextStep> {
    let id = &facts.site.spec.id;
    let problem = first_problem(facts)?;
    if facts.is_unread {
        return Some(next_step("once its journal can be read", &Command::Timeline { id }));
    }

    // Loss detection holds a backup because the later ones lack something.
    let with_files = facts.backups.iter().filter(|it| !it.saved_claims().is_empty());
    let is_held = |it: &&CatalogueEntry| {
        held_for(facts.site, Reason::VolumeLost).any(|of| of.name == it.backup)
    };
    let with_files = with_files.clone().rfind(is_held).or(CatalogueEntry::newest(with_files, None));
    let with_workloads = facts.backups.iter().rfind(|it| has_workloads(it));

    Some(match (&problem.symptom, with_files, with_workloads, &problem.key.namespace) {
        (Symptom::Failing | Symptom::Alert(_), Some(backup), ..) => next_step(
            "no entry explains that; if its files are damaged",
            &backup.rollback(backup.saved_claims()),
        ),
        (Symptom::Lost(Reach::Workload), _, Some(backup), _) => next_step(
            "no entry explains that; to restore what its backup has",
            &Command::Restore { id, at: Some(backup.time) },
        ),
        (Symptom::BrokenLink { .. }, ..) | (.., None) => {
            next_step("no entry explains that; to see the others", &Command::Timeline { id })
        }
        (.., Some(namespace)) => {
            next_step("no entry explains that; to see its events", &Command::Pods { namespace })
        }
    })
}

pub fn has_workloads(backup: &CatalogueEntry) -> bool {
    let kinds = ["DaemonSet.apps", "Deployment.apps", "StatefulSet.apps"];
    backup.summary.iter().any(|it| kinds.iter().any(|kind| it.kinds.contains_key(*kind)))
}
