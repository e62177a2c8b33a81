//! Returns the plan of one Site. A dry run prints it, consent hashes it, the gate judges it, and a run
//! carries it out. After a wait or a conflict, a run plans again.

mod admission;
pub mod live;
pub mod objects;
pub mod observe;
pub mod planner;
pub mod reads;
mod removals;
mod restarts;
mod returning;
pub mod swap;
mod together;
pub mod value;
pub mod wording;

use std::collections::BTreeMap;

use self::planner::Planner;
use self::reads::{Answer, Observed, Source};
use self::together::{Ties, hold_back};
use self::value::{SitePlan, State, Step};
use self::wording::RETURNS_EMPTY;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::kinds::{Command, Reason};
use crate::restore::action::Action;
use crate::restore::action::decide::decide;
use crate::restore::archive::plan::is_named;

/// What the gate and the rule of [`together`] need to know about the content of the planned objects.
#[derive(Default)]
struct Contents {
    outlines: BTreeMap<ObjectKey, Outline>,
    ties: BTreeMap<ObjectKey, Ties>,
}

/// It leaves out each object that the gate refuses.
pub async fn site(planner: &Planner<'_>) -> Answer<SitePlan> {
    let Planner { plan, observed, written, swaps, .. } = *planner;
    let mut planned = SitePlan {
        steps: plan
            .items()
            .filter_map(|(key, _)| Some((key.clone(), planner.step(key)?)))
            .collect(),
        swap: observed.swap.clone(),
        volumes: observed.swap.volumes.clone(),
        hooks: observed.hooks.clone(),
        deleters: observed.deleters.clone(),
        has_begun: !written.is_empty()
            || !swaps.is_empty()
            || observed.seen.iter().any(|(key, it)| it.is_ours && *key != plan.index.site_key),
        ..SitePlan::default()
    };
    for key in &observed.kept_apps {
        let note = "is saved, and created again with its namespace".to_owned();
        planned
            .steps
            .insert(key.clone(), Step { note, ..Step::new(Action::Create, State::Missing) });
    }

    let contents = Box::pin(planner.read_contents(&mut planned)).await?;
    planned.has_begun |= planned.steps.values().filter_map(Step::found).any(|it| it.was_written);

    let permit = loop {
        hold_back(&mut planned, &contents.ties, planner.job, plan);
        let overwritten = Vec::from_iter(planned.with_action(Action::Overwrite).cloned());
        let removals = Box::pin(planner.removals(&overwritten)).await?;
        planned.steps.extend(removals);

        let mut restarts = Box::pin(planner.restarts(&planned)).await?;
        restarts.extend(
            planned.restarts.extract_if(.., |_, it| matches!(it.action, Action::Refuse(..))),
        );
        planned.restarts = restarts;
        if let Some(permit) = Box::pin(planner.admit(&mut planned, &contents.outlines)).await? {
            break permit;
        }
    };

    planned.interrupts = permit.interrupts;
    planned.needs_consent = planner.needs_consent(&planned, &permit);
    planned.saves = permit.saves.iter().map(|it| it.claim_name()).collect();
    planned.entrances = permit.entrances;
    Ok(planned)
}

impl Planner<'_> {
    /// Returns the step of an object, as far as that does not depend on its content.
    fn step(&self, key: &ObjectKey) -> Option<Step> {
        let Self { rules, plan, observed, .. } = *self;
        let Observed { seen, terminating, outdated, purged, missing_claims, swap, .. } = observed;
        let live = seen.get(key);
        let state = if live.is_some() { State::Unread } else { State::Missing };

        if outdated.contains(key) {
            return Some(Step::kept(Reason::Excluded, "the new deployment has its own history"));
        }
        if purged.contains(key) {
            let why = "not restored, because it belongs to an App that was purged after the backup";
            return Some(Step::kept(Reason::PurgedOnPurpose, why));
        }
        match swap.claims.get(key) {
            Some(Ok(what)) => return Some(Step::new(Action::Swap(what.clone()), state)),
            Some(Err(why)) => {
                let reason =
                    if rules.has_backup() { Reason::DiskMissing } else { Reason::RollbackRefused };
                return Some(Step::new(Action::Refuse(reason, why.clone()), State::Excluded));
            }
            None => {}
        }

        if observed.state.get(key).is_some_and(|it| it.object.is_ok()) {
            let what = "its state is saved, and goes back with its volumes".to_owned();
            return Some(Step::new(Action::Swap(what), state));
        }

        match live {
            None => {
                let is_named = is_named(self.include, key);
                if plan.index.access.revoked.contains(key) {
                    let why = "was revoked after the backup. To grant it again, run";
                    return Some(
                        self.left_to_user(key, Action::Keep(Reason::AccessRevoked, why.to_owned())),
                    );
                }

                let may_run = is_named || !self.job.is_site();
                let action = decide(rules, key, plan.missing(key, missing_claims.iter(), may_run));
                if matches!(action, Action::Keep(Reason::JobLeftOut, _)) {
                    return Some(self.left_to_user(key, action));
                }

                let is_warning = action == Action::Create && plan.returns_empty(key);
                let note = if is_warning { RETURNS_EMPTY.to_owned() } else { String::new() };
                Some(Step { note, is_warning, ..Step::new(action, state) })
            }
            Some(_) if key.home().is_some_and(|it| terminating.contains(it)) => {
                let source = if key.is_pvc() { " from its best source" } else { "" };
                let note = format!("is deleted with its namespace, and then restored{source}");
                Some(Step { note, ..Step::new(Action::Create, State::Missing) })
            }
            Some(seen) if seen.same => None,
            Some(_) => {
                let action = Action::Keep(Reason::ChangedSince, "exists and differs".to_owned());
                Some(Step::new(action, state))
            }
        }
    }

    /// Returns the step of a missing object that comes back only by its name.
    fn left_to_user(&self, key: &ObjectKey, action: Action) -> Step {
        let command = Command::RestoreObject {
            id: &self.job.site.id,
            at: self.plan.index.time,
            object: key.to_string(),
        };
        Step { command: Some(command.to_string()), ..Step::new(action, State::Missing) }
    }

    /// Streams the archive, unless every step is known without it. Most restores only create objects.
    async fn read_contents(&self, planned: &mut SitePlan) -> Answer<Contents> {
        let Self { plan, observed, reads, .. } = *self;
        let creates = |key: &ObjectKey, planned: &SitePlan| {
            planned.steps.get(key).is_some_and(|it| it.action == Action::Create)
        };
        let is_awaited =
            |key: &ObjectKey| self.job.overwrites.values().any(|it| it.needs.contains(key));
        let needs_source =
            |key: &ObjectKey| key.is_pvc() && (observed.is_reviewed || is_awaited(key));
        let is_judged = |key: &ObjectKey| plan.is_in_running_part(key);
        let is_open = |key: &ObjectKey, planned: &SitePlan| {
            let step = planned.steps.get(key);
            let is_unread = step.is_none_or(|it| {
                matches!((&it.state, &it.action), (State::Unread, Action::Keep(..)))
            });
            is_unread && (self.may_act_on(key) || self.saved_content(key).is_some())
        };

        let mut contents = Contents::default();
        let has_removals = !self.job.follow_up.removals.is_empty();
        let is_needed = |key: &ObjectKey| {
            let may_harm = is_judged(key) && (has_removals || !key.group.is_empty());
            is_open(key, planned) || creates(key, planned) && (needs_source(key) || may_harm)
        };
        if !plan.items().any(|(key, _)| is_needed(key)) {
            return Ok(contents);
        }

        let mut entries = reads.entries().await?;
        while let Some(entry) = entries.next().await? {
            let key = entry.key.clone();
            if plan.archived(&key).is_none() {
                continue;
            }

            if is_open(&key, planned) {
                let Some(compared) = Box::pin(self.overwrite(&entry)).await? else { continue };
                let outline = Outline::of(&key, &compared.target);
                contents.outlines.extend(outline.map(|it| (key.clone(), it)));
                let ties = Ties::of(&key, &compared.target, &compared.live);
                contents.ties.extend(ties.map(|it| (key.clone(), it)));
                planned.steps.insert(key, compared.step);
            } else if creates(&key, planned) {
                if is_judged(&key) {
                    let outline = Outline::of(&key, &entry.object());
                    contents.outlines.extend(outline.map(|it| (key.clone(), it)));
                }
                if needs_source(&key) && !observed.seen.contains_key(&key) {
                    let mut step = Step::new(Action::Create, State::Missing);
                    match reads.source(entry).await? {
                        Ok(Source { result, is_older }) => {
                            step.is_warning = is_older || result.unconfirmed || result.torn;
                            step.note.clone_from(&result.message);
                            planned.volumes.push(result);
                        }
                        Err(why) => step.action = Action::Refuse(Reason::DiskMissing, why),
                    }
                    planned.steps.insert(key, step);
                }
            }
        }
        Ok(contents)
    }
}
