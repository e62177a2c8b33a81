//! Takes a rollback from stage to stage, and computes the Restore's status. Pure.
//!
//! A decision never changes the stage and starts the work of the new stage at the same time.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::Value;

use super::facts::{Effect, Facts, OTHERS_INFIX, Staged, awaits_fill_in_place, original};
use super::outcome::{has_loose_members, left_alone, notices, outcome};
use super::plan::{check_site, check_volume, plan};
use super::proposal::{self, is_untouched};
use super::replace::{self, Step};
use super::rivals::{Turn, turn};
use super::state::decide as state;
use super::{stop, stranded};
use crate::cluster::EventRecord;
use crate::cluster::objects::canonical::SNAPSHOT_SOURCE_FINALIZER;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::objects::holder::Holder;
use crate::hold::gate::Action;
use crate::hold::read::version_of;
use crate::hold::volumes::{edit_for, hand_back};
use crate::kinds::format::{counted, duration, listed};
use crate::kinds::{
    Command, ConditionStatus, ConditionType, Conditions, Reason, RestoreFailure, RestoreStatus,
    RollbackStage, RollbackStatus, RollbackVolume, RollbackWait, SiteCounts, Time, names,
};
use crate::restore::decide::set_final_conditions;
use crate::restore::gate::decide::Permit;
use crate::restore::source::selection::SourceError;
use crate::restore::verdict::{Verdict, verdict};
use crate::restore::volume::claim::Binding;
use crate::restore::volume::facts::Stop;
use crate::restore::{backups, members};

/// A rollback that must end gives up on a write or a finalizer after this time without progress.
const GIVE_UP_SECONDS: i64 = 60;
/// The longest time in one stage.
pub const STAGE_TIMEOUT_SECONDS: i64 = 3600;
/// A cancelled rollback still waits this long for its volumes to be bound. Kubernetes' binder runs every 15 seconds.
const BIND_SECONDS: i64 = 30;
/// How long a rollback waits if all workloads are ready, and a Service has no endpoint.
const SERVICE_SECONDS: i64 = 600;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Many rollbacks that wait for their movers poll less often, so that they do not delay the swaps of the others.
const POLLS_PER_SECOND: usize = 8;
/// A rollback must poll often enough to keep its place in the movers' queue.
const MAX_POLL_FACTOR: usize = 10;
/// A confirmation triggers a reconcile. This interval only keeps the plan current.
const PLAN_INTERVAL: Duration = Duration::from_secs(30);
const MAX_NAMED: usize = 5;

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The status to write after the effects have succeeded.
    pub status: RestoreStatus,
    pub effects: Vec<Effect>,
    pub event: Option<EventRecord>,
    pub requeue: Duration,
}

impl Decision {
    fn waiting_for(mut self, wait: Option<RollbackWait>) -> Self {
        self.status.rollback.iter_mut().for_each(|it| it.waits_for = wait);
        self
    }

    /// Takes the success back, because of what the tenant does with the volumes that it has got.
    pub fn fail(&mut self, reason: Reason, failures: Vec<RestoreFailure>, now: Time) {
        let status = &mut self.status;
        let done = status.conditions.get(ConditionType::Succeeded).map_or("", |it| &it.message);
        let message = format!(
            "{}. {done}",
            failures.first().map(RestoreFailure::in_words).unwrap_or_default()
        );

        let generation = status.observed_generation;
        set_final_conditions(&mut status.conditions, false, reason, &message, generation, now);
        status.sites = Some(SiteCounts { total: 1, failed: 1, ..SiteCounts::default() });
        status.failures = failures;
        self.event = Some(EventRecord::warning(reason, message));
    }
}

struct Decider<'a> {
    facts: &'a Facts,
    now: Time,
}

pub fn decide(facts: &Facts, now: Time) -> Decision {
    let decider = Decider { facts, now };
    let Some(plan) = facts.plan().filter(|plan| plan.stage != RollbackStage::Planned) else {
        return decider.plan();
    };
    match plan.stage {
        RollbackStage::Preparing => decider.prepare(plan),
        RollbackStage::Replacing | RollbackStage::Reverting => decider.replace(plan),
        _ => decider.start(plan),
    }
}

/// Reports a write that has failed. It is retried until the stage times out.
pub fn blocked(facts: &Facts, error: &str, requeue: Duration, now: Time) -> Decision {
    let decider = Decider { facts, now };
    if let Some(plan) =
        facts.plan().filter(|_| decider.is_stuck_on(RollbackWait::Write, GIVE_UP_SECONDS))
    {
        match plan.stage {
            RollbackStage::Reverting if let Some(decision) = decider.give_up(plan, error) => {
                return decision;
            }
            RollbackStage::Reverting | RollbackStage::Replacing => {}
            _ if decider.stop_cause().is_none() => {}
            RollbackStage::Starting => {
                let workloads = listed(&plan.workloads, MAX_NAMED);
                return decider.end(
                    Reason::PartiallyFailed,
                    format!("{error}; these workloads may still be stopped: {workloads}"),
                );
            }
            _ => return decider.refuse(error),
        }
    }
    let mut decision = decider
        .running(facts.plan().cloned(), Reason::RollingBack, &format!("retrying: {error}"))
        .waiting_for(Some(RollbackWait::Write));
    if facts.restore.status.as_ref() != Some(&decision.status) {
        decision.event = Some(EventRecord::warning(Reason::RollingBack, error));
    }
    Decision { requeue, ..decision }
}

impl Decider<'_> {
    /// Returns why the rollback must not continue in its stage.
    fn stop_cause(&self) -> Option<String> {
        let restore = &self.facts.restore;
        if self.facts.is_cancelled() {
            return Some("the Restore was cancelled or deleted".to_owned());
        }
        if let Some(name) = self.facts.lost_namespaces.first() {
            return Some(format!("namespace {name} was deleted and must be restored"));
        }
        let since = self.facts.plan()?.stage_time;
        (self.now.seconds_since(since) >= STAGE_TIMEOUT_SECONDS).then(|| {
            let last =
                restore.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Succeeded));
            let last = match last {
                Some(it) if it.reason == Reason::AwaitingConfirmation.as_str() => {
                    "the plan was not confirmed"
                }
                other => other.map_or("", |it| &it.message),
            };
            format!("no progress for {}: {last}", duration(STAGE_TIMEOUT_SECONDS))
        })
    }

    /// Whether the stage is this old, and the last reconcile has waited for the same. Downtime alone is no reason to give up.
    fn is_stuck_on(&self, wait: RollbackWait, seconds: i64) -> bool {
        let plan = self.facts.plan().filter(|it| it.waits_for == Some(wait));
        plan.is_some_and(|it| self.now.seconds_since(it.stage_time) >= seconds)
    }

    /// Leaves `Reverting`, unless something could then start a workload on a half-filled volume,
    /// or with the state of other volumes.
    fn give_up(&self, plan: &RollbackStatus, why: &str) -> Option<Decision> {
        if plan.state.iter().any(|it| it.overwritten) {
            return None;
        }
        let revert_cause = plan.revert_cause.as_ref().map(|cause| format!("{cause}; then {why}"));
        plan.volumes.iter().all(|it| self.facts.half_filled(it).is_none()).then(|| {
            self.enter(
                &RollbackStatus { revert_cause, ..plan.clone() },
                RollbackStage::Starting,
                &format!("giving up: {why}"),
            )
        })
    }

    /// Returns why a PVC cannot be replaced right now.
    fn obstacle(&self) -> Option<String> {
        let held = self.facts.claims.iter().find_map(|(claim, live)| {
            let finalizer = live["metadata"]["finalizers"]
                .as_array()?
                .iter()
                .find(|it| *it != super::plan::IN_USE_FINALIZER)?;
            Some(match finalizer == SNAPSHOT_SOURCE_FINALIZER {
                true => format!("waiting for a snapshot of PVC {claim} to be ready"),
                false => format!("waiting for the finalizer {finalizer} of PVC {claim}"),
            })
        });
        held.or(self.facts.obstacles.values().next().cloned())
    }

    /// The snapshot of a lost disk never becomes ready, and its finalizer keeps the PVC.
    fn stop_backups(&self) -> Option<Effect> {
        let lists =
            self.facts.claims.values().filter_map(|it| it["metadata"]["finalizers"].as_array());
        lists.flatten().any(|it| it == SNAPSHOT_SOURCE_FINALIZER).then_some(Effect::StopBackups)
    }

    fn refuse(&self, why: &str) -> Decision {
        let reason = if self.facts.restore.spec.cancel {
            Reason::CancelledByUser
        } else {
            Reason::RollbackRefused
        };
        self.end(reason, format!("nothing was changed: {why}"))
    }

    fn plan(&self) -> Decision {
        let Self { facts, now } = *self;
        let planned = match (self.stop_cause(), &facts.source) {
            (None, _) if let Some(Stop::Failed(_, why)) = &facts.precautions.pending => {
                Err(why.clone())
            }
            (None, Some(Ok(source))) => plan(facts, source, now).map(|(it, refusals)| {
                (
                    [
                        source.notices.clone(),
                        notices(facts, &it, refusals),
                        left_alone(facts, source, &it),
                    ]
                    .concat(),
                    it,
                )
            }),
            (None, Some(Err(SourceError::Waiting(_, why)))) => {
                let waiting = self.running(facts.plan().cloned(), Reason::StoreUnavailable, why);
                return Decision { requeue: PLAN_INTERVAL / 3, ..waiting };
            }
            (None, Some(Err(SourceError::Refused(_, why)))) => Err(why.clone()),
            (cause, _) => Err(cause.unwrap_or_default()),
        };
        let (notices, planned) = match planned {
            Ok(planned) => planned,
            Err(why) => return self.refuse(&why),
        };
        let mut decision = self.confirm(planned);
        decision.status.notices = notices;
        decision
    }

    fn confirm(&self, planned: RollbackStatus) -> Decision {
        let facts = self.facts;
        if let Some(why) = self.rival(&planned) {
            return self.refuse(&why);
        }
        let confirmed = facts.restore.spec.rollback.as_ref().and_then(|it| it.confirm.as_ref());
        if confirmed == Some(&planned.digest) || facts.is_part_of_undo() {
            let mut decision =
                self.enter(&planned, RollbackStage::Preparing, "checking the data to roll back to");
            if facts.data.values().any(|it| !it.cluster.unreachable.is_empty()) {
                decision.effects.push(Effect::KeepUnreachable);
            }
            return decision;
        }
        let state = match confirmed {
            Some(_) => "spec.rollback.confirm is not the digest of the current plan",
            None => "the plan is waiting for its confirmation",
        };
        let message = format!(
            "{state}; review status.rollback, then run: kubectl patch restore {} --type=merge -p \
             '{{\"spec\":{{\"rollback\":{{\"confirm\":\"{}\"}}}}}}'",
            facts.restore.name_any(),
            planned.digest
        );
        Decision {
            requeue: PLAN_INTERVAL,
            ..self.running(Some(planned), Reason::AwaitingConfirmation, &message)
        }
    }

    /// Names another rollback that comes first on one of the PVCs.
    fn rival(&self, plan: &RollbackStatus) -> Option<String> {
        let Turn::Yield(why) = turn(&self.facts.restore, plan, &self.facts.rollbacks) else {
            return None;
        };
        Some(why)
    }

    /// Names a PVC that has another volume than the plan says it keeps.
    fn outdated(&self, plan: &RollbackStatus) -> Option<String> {
        let changed = plan.volumes.iter().find(|planned| {
            let live = self.facts.claims.get(&planned.claim);
            live.is_some_and(|it| {
                it["spec"]["volumeName"] != original(planned)["spec"]["volumeName"]
            })
        })?;
        Some(format!(
            "PVC {} has got another volume since the plan; roll back again",
            changed.claim
        ))
    }

    /// Returns why a PVC cannot get its planned data.
    fn lost_source(&self, plan: &RollbackStatus) -> Option<String> {
        plan.volumes.iter().find_map(|RollbackVolume { claim, volume, .. }| {
            let why = match (volume, self.facts.staged.get(claim)) {
                (Some(name), _) => check_volume(self.facts, claim, name).err()?,
                (None, Some(Staged::Missing(why))) => why.clone(),
                _ => return None,
            };
            Some(format!("PVC {claim}: {why}"))
        })
    }

    fn awaited(&self) -> Option<(Reason, String)> {
        self.facts.staged.iter().find_map(|(claim, staged)| match staged {
            Staged::Waiting(reason, why) => Some((*reason, format!("PVC {claim}: {why}"))),
            _ => None,
        })
    }

    /// Adds the data that is ready to the plan. It may come from the fallback that the plan has named.
    fn with_provided(&self, plan: &RollbackStatus) -> RollbackStatus {
        let mut plan = plan.clone();
        for planned in &mut plan.volumes {
            let Some(Staged::Ready(Some(provided))) = self.facts.staged.get(&planned.claim) else {
                continue;
            };
            planned.data = Some(provided.result.clone());
            match &provided.binding {
                Binding::Volume(name) | Binding::Released(name) => {
                    planned.volume = Some(name.clone())
                }
                Binding::Snapshot(_, bytes) => planned.bytes = *bytes,
                Binding::Empty => {}
            }
        }
        plan
    }

    /// Checks everything that can be checked while the workloads are still running.
    fn prepare(&self, plan: &RollbackStatus) -> Decision {
        let facts = self.facts;
        let site = check_site(facts, &plan.site, &plan.site_id);
        if let Some(why) = self
            .stop_cause()
            .or(site.err())
            .or_else(|| self.lost_source(plan))
            .or(self.outdated(plan))
        {
            return self.refuse(&why);
        }
        match turn(&facts.restore, plan, &facts.rollbacks) {
            Turn::Own => {}
            Turn::Wait(why) => return self.running(Some(plan.clone()), Reason::RollingBack, &why),
            Turn::Follow(uid, why) => {
                let mut decision = self.running(Some(plan.clone()), Reason::RollingBack, &why);
                decision.status.rollback.iter_mut().for_each(|it| it.follows = Some(uid.clone()));
                return decision;
            }
            Turn::Yield(why) => return self.refuse(&why),
        }
        if let Some((reason, why)) = self.awaited() {
            let factor = (facts.rollbacks.len() / POLLS_PER_SECOND).clamp(1, MAX_POLL_FACTOR);
            let requeue = POLL_INTERVAL * factor as u32;
            return Decision { requeue, ..self.running(Some(plan.clone()), reason, &why) };
        }
        let plan = &RollbackStatus { services: facts.services.clone(), ..self.with_provided(plan) };
        if facts.only_prepares() {
            let why = "the new volumes are ready, and spec.rollback.prepareOnly is set";
            let waiting = self.running(Some(plan.clone()), Reason::AwaitingWave, why);
            return Decision {
                requeue: PLAN_INTERVAL,
                ..waiting.waiting_for(Some(RollbackWait::Wave))
            };
        }
        if let Some(why) = self.obstacle() {
            let effects = Vec::from_iter(self.stop_backups());
            return Decision {
                effects,
                ..self.running(Some(plan.clone()), Reason::RollingBack, &why)
            };
        }

        match (proposal::admit(facts, &plan.volumes), &facts.precautions.pending) {
            (Err(harm), _) => self.refuse(&proposal::refusal(facts, &plan.volumes, &harm)),
            (_, Some(Stop::Failed(_, why))) => self.refuse(why),
            (_, Some(Stop::Wait(reason, why))) => self.running(Some(plan.clone()), *reason, why),
            (Ok(permit), None) => self.begin(plan, &permit),
        }
    }

    /// Enters the stage that stops the workloads.
    fn begin(&self, plan: &RollbackStatus, permit: &Permit) -> Decision {
        let facts = self.facts;
        if let Some(claim) =
            proposal::saves(facts, permit).iter().find(|it| !plan.saved_claims.contains(it))
        {
            return self.refuse(&format!(
                "PVC {claim} is not in the plan, and must be saved first; roll back again"
            ));
        }

        let may_delete = facts.claims.iter().map(|(claim, live)| Effect::CheckDeletion {
            namespace: split_claim(claim).0.to_owned(),
            claim: version_of(&live["metadata"]),
        });
        // The mark of a restore that has stopped must stay, so that the next one continues it.
        let mark = facts
            .site
            .as_ref()
            .is_some_and(|it| !it.annotations().contains_key(names::ANNOTATION_RESTORE))
            .then_some(Effect::MarkSite);
        let effects = may_delete.chain([Effect::AddFinalizer]).chain(mark).collect();
        let message = match plan.workloads.as_slice() {
            [] => "replacing the PVCs".to_owned(),
            all => format!("stopping {} to replace the PVCs", listed(all, MAX_NAMED)),
        };
        Decision { effects, ..self.enter(plan, RollbackStage::Replacing, &message) }
    }

    fn replace(&self, plan: &RollbackStatus) -> Decision {
        let facts = self.facts;
        let reverts = plan.stage == RollbackStage::Reverting;
        let site_problem = || check_site(facts, &plan.site, &plan.site_id).err();
        if !reverts
            && let Some(why) = self
                .stop_cause()
                .or_else(site_problem)
                .or_else(|| self.lost_source(plan))
                .or_else(|| state::unsaved(facts))
        {
            let message = format!("reverting the rollback: {why}");
            let plan = RollbackStatus { revert_cause: Some(why), ..plan.clone() };
            // No mover may still be writing when the workloads start again.
            let effects = plan.volumes.iter().any(awaits_fill_in_place).then_some(Effect::CleanUp);
            return Decision {
                effects: effects.into_iter().collect(),
                ..self.enter(&plan, RollbackStage::Reverting, &message)
            };
        }
        let provided = self.with_provided(plan);
        if !reverts && provided != *plan {
            return self.enter(
                &provided,
                RollbackStage::Replacing,
                "a volume was filled from the backup store",
            );
        }
        let plan = &mut plan.clone();
        let mut effects = stop::effects(facts, plan, self.now);
        let is_filling = !reverts && plan.volumes.iter().any(awaits_fill_in_place);
        let step = |planned: &RollbackVolume| {
            if facts.is_in_lost_namespace(&planned.claim) || is_untouched(facts, planned) {
                return Step::Done;
            }
            if is_filling && awaits_fill_in_place(planned) {
                let stopping = format!("waiting for the Pods of PVC {} to stop", planned.claim);
                return Step::Wait(self.awaited().map_or(stopping, |(_, why)| why));
            }
            if let Some((_, why)) = facts.half_filled(planned).filter(|_| reverts) {
                let progress = self.awaited().map(|(_, it)| format!("; {it}")).unwrap_or_default();
                return Step::Wait(format!("the workloads stay stopped, because {why}{progress}"));
            }
            let goal = replace::goal(facts, plan, planned);
            goal.map_or(Step::Done, |goal| replace::step(facts, plan, &planned.claim, &goal))
        };
        let mut steps: Vec<Step> = plan.volumes.iter().map(step).collect();
        replace::order_databases(facts, plan, &mut steps);
        let are_claims_done = steps.iter().all(|step| *step == Step::Done);
        let of_state = state::step(facts, plan, are_claims_done);
        let is_state_ready = of_state == Step::Done;
        if are_claims_done && is_state_ready {
            let state = plan.state.iter().filter(|it| it.overwritten).map(|_| Effect::WriteState);
            let kept: Vec<String> =
                plan.volumes.iter().filter_map(|it| it.kept_volume.clone()).collect();
            let effects = (!reverts).then_some(Effect::RecordReplaced(kept));
            let message = "every PVC has its volume; starting the workloads";
            return Decision {
                effects: state.chain(effects).collect(),
                ..self.enter(plan, RollbackStage::Starting, message)
            };
        }
        let waiting = steps.iter().chain([&of_state]).find_map(|step| match step {
            Step::Wait(why) => Some(why.clone()),
            _ => None,
        });
        // No PVC is deleted while a workload runs or a Pod uses another PVC of the plan, so that an
        // application never sees old and new volumes together.
        let is_quiet = effects.is_empty()
            && !is_filling
            && plan.volumes.iter().zip(&steps).all(|(it, step)| {
                !matches!(step, Step::Wait(_))
                    || facts.users.is_unused(&it.claim)
                    || !facts.claims.contains_key(&it.claim)
            });
        let writes = steps.into_iter().chain([of_state]).flat_map(|step| match step {
            Step::Write(writes) => writes,
            _ => vec![],
        });
        // A Pod that waits for its PVC must be gone before that is created, unless no state is written.
        let writes = writes.filter(|effect| match effect {
            Effect::DeleteClaim { .. } => is_quiet && is_state_ready,
            Effect::CreateClaim(_) => is_state_ready,
            _ => true,
        });
        // Volumes are retained first, because a terminating PVC is gone as soon as its Pods stop.
        let (retained, others): (Vec<_>, Vec<_>) =
            writes.partition(|effect| matches!(effect, Effect::Edit(_)));
        effects.splice(..0, retained);
        effects.extend(others);
        let message = waiting.unwrap_or_else(|| "replacing the PVCs".to_owned());
        // A Pod may have a long grace period.
        let is_stopping = plan
            .volumes
            .iter()
            .flat_map(|it| facts.users.active(&it.claim))
            .any(|it| it.deleted.is_some());
        let limit = if is_stopping { STAGE_TIMEOUT_SECONDS } else { GIVE_UP_SECONDS };
        if reverts
            && effects.is_empty()
            && self.is_stuck_on(RollbackWait::Claims, limit)
            && let Some(decision) = self.give_up(plan, &message)
        {
            return decision;
        }
        let stage_time = if reverts && !effects.is_empty() { self.now } else { plan.stage_time };
        let plan = &RollbackStatus { stage_time, ..plan.clone() };
        let requeue = if effects.is_empty() { POLL_INTERVAL } else { POLL_INTERVAL / 10 };
        let wait = effects.is_empty().then_some(RollbackWait::Claims);
        effects.extend(self.stop_backups());
        let message = match stop::describe_reversal(plan) {
            Some(reversal) => format!("{message}; {reversal}"),
            None => message,
        };
        Decision {
            effects,
            requeue,
            ..self.running(Some(plan.clone()), Reason::RollingBack, &message).waiting_for(wait)
        }
    }

    fn start(&self, plan: &RollbackStatus) -> Decision {
        let (facts, holder) = (self.facts, self.facts.holder());
        let stranded = stranded::claims(facts, plan);
        let untouched = Vec::from_iter(
            plan.volumes.iter().filter(|it| is_untouched(facts, it)).map(|it| it.claim.clone()),
        );
        let startable =
            facts.workloads.iter().filter(|it| !stranded.iter().any(|of| it.uses(&of.claim)));
        let workloads = startable.filter_map(|it| {
            it.restart(&holder)
                .or_else(|| it.restart(&self.ended_holder(plan, &it.path(), &it.value)?))
        });
        let held_back: Vec<_> =
            stranded.iter().filter_map(|it| facts.database_of(&it.claim)).collect();
        let databases =
            facts.operated.iter().filter(|it| !held_back.contains(&it.key)).filter_map(|it| {
                it.restart(&holder).or_else(|| {
                    it.restart(&self.ended_holder(plan, &it.key.to_string(), &it.live)?)
                })
            });
        let own = &[holder.clone(), Holder::Binding(facts.owner().uid)];
        let bound = || {
            let settled = facts.claims.iter().filter(|(name, _)| {
                !untouched.contains(name)
                    && !facts.is_in_lost_namespace(name)
                    && stranded.iter().all(|it| it.claim != **name)
            });
            settled.filter_map(|(_, claim)| Some((claim, facts.volume_of(claim)?)))
        };
        let volumes =
            bound().filter_map(|(claim, volume)| hand_back(volume, claim, own, &plan.site_id));
        // The backup that follows would skip a PVC that is still `Pending`.
        let is_binding =
            |it: &Value| it["spec"]["volumeName"].is_string() && it["status"]["phase"] == "Pending";
        let is_unbound = bound().any(|(_, it)| it["status"]["phase"] != "Bound")
            || facts.claims.values().any(is_binding);
        let stop_cause = self.stop_cause().or(self.rival(plan));
        let may_wait = stop_cause.is_none() && stranded.is_empty()
            || self.now.seconds_since(plan.stage_time) < BIND_SECONDS;
        let abandoned = untouched.iter().filter_map(|claim| {
            edit_for(Action::Abandon {
                volume: facts.volume_of(&facts.claims[claim])?,
                rollback_uid: &facts.owner().uid,
            })
        });
        let edits =
            workloads.chain(databases).map(|(edit, _)| edit).chain(volumes).chain(abandoned);
        let mut effects: Vec<Effect> = edits.map(Effect::Edit).collect();
        stop::lift_fences(facts, &mut effects);
        if effects.is_empty() && is_unbound && may_wait {
            return self.running(
                Some(plan.clone()),
                Reason::RollingBack,
                "waiting for the volumes to be bound",
            );
        }
        if effects.is_empty() {
            let claims: Vec<String> = plan.volumes.iter().map(|it| it.claim.clone()).collect();
            let mut missing =
                facts.site.iter().flat_map(|site| &site.status).flat_map(|it| &it.missing_volumes);
            let is_new = |of: &&crate::kinds::RestoredVolume| {
                !facts.is_in_lost_namespace(&of.claim)
                    && missing.clone().all(|it| it.claim != of.claim)
            };
            let unreported: Vec<_> = stranded.iter().filter(is_new).cloned().collect();
            if self.marks_site() && !unreported.is_empty() {
                effects.push(Effect::ReportMissing(unreported));
            } else if plan.revert_cause.is_none() && missing.any(|it| claims.contains(&it.claim)) {
                effects.push(Effect::ClearMissing(claims));
            } else if self.marks_site() {
                effects.push(Effect::UnmarkSite);
            }
        }
        if !effects.is_empty() {
            let running =
                self.running(Some(plan.clone()), Reason::RollingBack, "starting the workloads");
            return Decision { effects, requeue: POLL_INTERVAL / 10, ..running };
        }
        if !stranded.is_empty() {
            return self.end(
                Reason::PartiallyFailed,
                stranded::describe(plan, &stranded, |it| self.is_kept(it)),
            );
        }
        if let Some(cause) = &plan.revert_cause {
            let left =
                String::from_iter(untouched.iter().map(|it| {
                    format!(". PVC {it} is still terminating, and its volume is retained")
                }));
            return self.end(
                Reason::RollbackReverted,
                format!(
                    "the PVCs have their previous volumes, and the workloads were started: {cause}{left}"
                ),
            );
        }
        let undo = self.describe_kept(plan);
        let lost = match plan
            .volumes
            .iter()
            .filter_map(|it| it.data.as_ref())
            .map(|it| it.lost_files)
            .sum()
        {
            0 => String::new(),
            count => {
                format!(" without {} (see status.volumes)", counted::<i64>(count, "damaged file"))
            }
        };
        let warning = facts.warnings.first().map(|it| format!("; {it}")).unwrap_or_default();
        // A workload may take long to recover its data, but a Service follows its Pods soon.
        let awaits_service = facts.problems.first().is_some_and(|it| it.key.is("", "Service"));
        let gives_up = stop_cause.is_some()
            || has_loose_members(plan)
                && self.now.seconds_since(plan.stage_time) >= members::START_SECONDS
            || awaits_service && self.is_stuck_on(RollbackWait::Service, SERVICE_SECONDS);
        match (verdict(&outcome(facts, plan)), gives_up) {
            (Verdict::Failed(problems), _) => {
                let why =
                    problems.first().map_or("one of the workloads was deleted", |it| &it.message);
                self.end(
                    Reason::PartiallyFailed,
                    format!("the PVCs were replaced, but {why}{undo}"),
                )
            }
            (Verdict::Verified, _) => {
                let claims: Vec<String> = plan.volumes.iter().map(|it| it.claim.clone()).collect();
                self.end(
                    Reason::RolledBack,
                    format!("rolled back {}{lost}{undo}", listed(&claims, MAX_NAMED)),
                )
            }
            (Verdict::Waiting(why), false) => self
                .running(Some(plan.clone()), Reason::WaitingForReady, &(why + &warning))
                .waiting_for(awaits_service.then_some(RollbackWait::Service)),
            (Verdict::Waiting(why), true) => {
                let rival = self.rival(plan).map(|why| format!("; now {why}")).unwrap_or_default();
                self.end(
                    Reason::WaitingForReady,
                    format!("the PVCs were replaced, but {why}{warning}{rival}{undo}"),
                )
            }
        }
    }

    /// Returns an earlier rollback that has left a workload stopped, if this one has given it its volumes.
    fn ended_holder(&self, plan: &RollbackStatus, path: &String, live: &Value) -> Option<Holder> {
        let has_ended = |it: &Holder| matches!(it, Holder::Rollback(uid) if self.facts.rollbacks.iter().all(|it| it.uid().as_ref() != Some(uid)));
        OriginalState::of(live)?
            .holders
            .into_iter()
            .find(has_ended)
            .filter(|_| plan.revert_cause.is_none() && plan.workloads.contains(path))
    }

    /// Whether this volume was read back, and outlives its PVC.
    fn is_kept(&self, name: &str) -> bool {
        self.facts
            .volumes
            .get(name)
            .map(Volume::of)
            .is_some_and(|it| it.is_retained && !it.is_deleting)
    }

    fn describe_kept(&self, plan: &RollbackStatus) -> String {
        let all = plan.volumes.iter().filter_map(|it| it.kept_volume.clone());
        let (kept, lost): (Vec<_>, Vec<_>) = all.partition(|name| self.is_kept(name));
        let mut text = String::new();
        if let Some(backup) = plan.state.as_ref().and_then(|it| it.backup.as_ref()) {
            let objects = listed(&plan.state_objects(), MAX_NAMED);
            text += &format!(
                "; the state in {objects} went back too, and Backup {backup} has its previous version"
            );
        }
        if let Some(site) = self.facts.site.as_ref().filter(|_| !plan.saved_claims.is_empty()) {
            let backup = backups::name(site, OTHERS_INFIX, &self.facts.owner().uid);
            text +=
                &format!("; Backup {backup} has saved {}", listed(&plan.saved_claims, MAX_NAMED));
        }
        if !lost.is_empty() {
            text += &format!(
                "; the previous volume {} was deleted or is no longer retained",
                listed(&lost, MAX_NAMED)
            );
        }
        if !kept.is_empty() {
            if self.facts.is_part_of_undo() {
                text += "; rows and files that were written to a replacement are not merged";
            }
            text += &format!(
                "; the previous data is kept in {}; to undo, run `{}`",
                listed(&kept, MAX_NAMED),
                Command::Undo { restore: &self.facts.restore.name_any() }
            );
        }
        text
    }

    fn marks_site(&self) -> bool {
        let mark = self
            .facts
            .site
            .as_ref()
            .and_then(|site| site.annotations().get(names::ANNOTATION_RESTORE));
        mark == Some(&self.facts.restore.name_any())
    }

    fn status(&self, plan: Option<RollbackStatus>, sites: SiteCounts) -> RestoreStatus {
        let restore = &self.facts.restore;
        let old = restore.status.clone().unwrap_or_default();
        let sites = Some(SiteCounts { total: 1, ..sites });
        RestoreStatus {
            observed_generation: restore.metadata.generation,
            volumes: plan
                .iter()
                .flat_map(|plan| &plan.volumes)
                .filter_map(|it| it.data.clone())
                .collect(),
            rollback: plan,
            sites,
            ..old
        }
    }

    fn running(&self, mut plan: Option<RollbackStatus>, reason: Reason, message: &str) -> Decision {
        plan = plan.map(|it| RollbackStatus { waits_for: None, follows: None, ..it });
        // A mover has its own deadline, so its work counts as progress.
        let is_filling = |it: &Staged| matches!(it, Staged::Waiting(Reason::FillingVolumes, _));
        if let Some(plan) = plan.as_mut().filter(|_| {
            self.facts.staged.values().any(is_filling)
                || matches!(reason, Reason::BackingUp | Reason::AwaitingWave)
        }) && self.now.seconds_since(plan.stage_time) >= STAGE_TIMEOUT_SECONDS / 10
        {
            plan.stage_time = self.now;
        }
        let started = plan.as_ref().is_some_and(|plan| plan.stage != RollbackStage::Planned);
        let sites = SiteCounts {
            restoring: started.into(),
            queued: (!started).into(),
            ..SiteCounts::default()
        };
        let mut status = self.status(plan, sites);
        status.start_time = status.start_time.or(started.then_some(self.now));
        for (type_, value) in [
            (ConditionType::Reconciling, ConditionStatus::True),
            (ConditionType::Succeeded, ConditionStatus::Unknown),
            (ConditionType::Verified, ConditionStatus::Unknown),
        ] {
            status.conditions.set(
                type_,
                value,
                reason,
                message,
                status.observed_generation,
                self.now,
            );
        }
        Decision { status, effects: vec![], event: None, requeue: POLL_INTERVAL }
    }

    fn enter(&self, plan: &RollbackStatus, stage: RollbackStage, message: &str) -> Decision {
        let plan = RollbackStatus { stage, stage_time: self.now, ..plan.clone() };
        let warning = stage == RollbackStage::Reverting;
        let event =
            Some(EventRecord { warning, reason: Reason::RollingBack, note: message.to_owned() });
        Decision {
            event,
            requeue: Duration::ZERO,
            ..self.running(Some(plan), Reason::RollingBack, message)
        }
    }

    fn end(&self, reason: Reason, message: String) -> Decision {
        let succeeded = reason == Reason::RolledBack;
        let plan = self.facts.plan().cloned();
        let plan = plan.map(|plan| RollbackStatus {
            stage: RollbackStage::Finished,
            stage_time: self.now,
            ..plan
        });
        let sites = SiteCounts {
            verified: succeeded.into(),
            failed: (!succeeded).into(),
            ..SiteCounts::default()
        };
        let mut status = self.status(plan, sites);
        status.completion_time = Some(self.now);
        let generation = status.observed_generation;
        set_final_conditions(
            &mut status.conditions,
            succeeded,
            reason,
            &message,
            generation,
            self.now,
        );
        // Until the next backup, the catalogue would name only the volumes that were replaced.
        let replaced = self
            .facts
            .plan()
            .filter(|it| it.stage == RollbackStage::Starting && it.revert_cause.is_none());
        let back_up = replaced
            .filter(|it| !it.location.is_empty() && !self.facts.is_part_of_undo())
            .map(|_| Effect::BackUp);
        if replaced.is_none() {
            status.volumes.clear();
        } else {
            for planned in status.rollback.iter_mut().flat_map(|plan| &mut plan.volumes) {
                planned.kept_volume.take_if(|name| !self.is_kept(name));
            }
        }
        let unmark = self.marks_site().then_some(Effect::UnmarkSite);
        let effects = unmark.into_iter().chain(back_up).chain([Effect::CleanUp]).collect();
        let event = Some(EventRecord { warning: !succeeded, reason, note: message });
        Decision { status, effects, event, requeue: Duration::ZERO }
    }
}
