//! Stops the Pods of a rollback. Their owners are asked once, and a fence does the rest. Pure.

use kube::ResourceExt;

use super::facts::{Effect, Facts, original};
use super::units::{self, Unit};
use crate::cluster::objects::disks::users::ClaimUser;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::third_party::{Setting, primary_status, rules_of};
use crate::hold::fence::{Fence, Operation, Order};
use crate::hold::operated::{Dependent, Operated, SHUTDOWN_SECONDS};
use crate::hold::read::{last_writer, version_of};
use crate::hold::workload::HeldObject;
use crate::kinds::{RollbackStage, RollbackStatus, Time, names};

/// How long a controller may take to begin stopping its Pods.
const HIBERNATION_SECONDS: i64 = 20;

fn workloads<'a>(facts: &'a Facts, plan: &RollbackStatus) -> Vec<&'a HeldObject> {
    let is_used = |workload: &&HeldObject| plan.volumes.iter().any(|it| workload.uses(&it.claim));
    facts.workloads.iter().filter(|it| it.kind.is_workload()).filter(is_used).collect()
}

/// Returns the writes that stop the workloads, and records their state in the plan.
pub fn effects(facts: &Facts, plan: &mut RollbackStatus, now: Time) -> Vec<Effect> {
    let holder = facts.holder();
    let mut effects = vec![];
    let mut stopping = vec![];
    for held in workloads(facts, plan) {
        if held.is_running() && plan.stopped.contains(&held.path()) {
            record_running(plan, held.path(), held.last_manager.clone());
            continue;
        }
        // Damaged data can stall a rollout, so this does not wait for its end.
        let stop = HeldObject { between_revisions: false, ..held.clone() }
            .stop(&holder)
            .map(|(edit, _)| edit);
        if stop.is_some() || !held.is_running() {
            record_stopped(plan, held.path());
        }
        let edit = held.keep(&holder, &plan.site).or(stop);
        // An ordered StatefulSet stops no Pod while several are unready.
        let progresses = now.seconds_since(plan.stage_time) < HIBERNATION_SECONDS
            || facts.users.0.iter().any(|(claim, users)| {
                held.uses(claim) && users.iter().any(|it| it.deleted.is_some())
            });
        stopping.extend((edit.is_some() || !held.is_running() && progresses).then_some(held));
        effects.extend(edit.map(Effect::Edit));
    }

    let mut hibernating = vec![];
    let volumes = plan.volumes.clone();
    for database in units::of(facts, &volumes).iter().filter_map(|unit| unit.live) {
        if !database.is_stopped() {
            record_running(plan, database.key.to_string(), last_writer(&database.live["metadata"]));
        }
        if is_left_to_fence(facts, plan, database, now) {
            continue;
        }
        hibernating.push(database);
        let writes = stop_database(facts, plan, database, now);
        if database.is_stopped() || matches!(writes[..], [Effect::Edit(_)]) {
            record_stopped(plan, database.key.to_string());
        }
        effects.extend(writes);
    }

    for planned in &volumes {
        let Some(live) = facts.claims.get(&planned.claim) else { continue };
        let is_other = live["spec"]["volumeName"] != original(planned)["spec"]["volumeName"];
        if is_other
            && !created_by_us(live, "")
            && let Some(manager) = last_writer(&live["metadata"])
        {
            plan.reversed_by
                .entry(format!("PersistentVolumeClaim/{}", planned.claim))
                .or_insert(manager);
        }
    }

    let is_stopping = |namespace: &str, user: &ClaimUser| {
        user.deleted.is_some()
            || hibernating.iter().any(|it| it.owns(&user.pod.uid))
            || stopping.iter().any(|it| user.controller.iter().any(|of| it.runs(namespace, of)))
    };
    effects.extend(fences(facts, plan, is_stopping));
    effects
}

fn fences(
    facts: &Facts,
    plan: &RollbackStatus,
    is_stopping: impl Fn(&str, &ClaimUser) -> bool,
) -> Vec<Effect> {
    let mut effects = vec![];
    for live in &facts.namespaces {
        let namespace = &live.name_any();
        let claims =
            || plan.volumes.iter().map(|it| &it.claim).filter(|it| split_claim(it).0 == namespace);
        let users = claims().flat_map(|claim| facts.users.active(claim));
        let pods = users.filter(|it| it.recreated_by.is_some() && !is_stopping(namespace, it));

        let order = Order {
            operation: Operation::of(&facts.restore),
            namespace: namespace.clone(),
            policy: facts
                .site
                .as_ref()
                .map_or(names::DEFAULT_POLICY, |it| &it.spec.policy_ref.name)
                .to_owned(),
            claims: claims().map(|it| split_claim(it).1.to_owned()).collect(),
            pods: pods.map(|it| (it.pod.name.clone(), it.clone())).collect(),
        };
        effects.extend((!order.is_done(live)).then_some(Effect::Fence(order)));
    }
    effects
}

/// Adds the lifting of the fences to the writes that start the workloads. If only an operator's
/// pause is left, whose end a webhook may refuse, the workloads go first.
pub fn lift_fences(facts: &Facts, effects: &mut Vec<Effect>) {
    for namespace in &facts.namespaces {
        let Some(fence) = Fence::of(namespace, &facts.owner().uid) else { continue };
        let position = if fence.claims.is_empty() { effects.len() } else { 0 };
        effects.insert(position, Effect::LiftFence(namespace.name_any()));
    }
}

/// Whether asking its operator to stop the Pods would delete PVCs, or has not worked.
fn is_left_to_fence(facts: &Facts, plan: &RollbackStatus, database: &Operated, now: Time) -> bool {
    let deletes_claims =
        facts.workloads.iter().any(|it| database.owns(&it.precondition.uid) && !it.keeps_claims());
    let has_failed = plan.reversed_by.contains_key(&database.key.to_string())
        || now.seconds_since(plan.stage_time) >= SHUTDOWN_SECONDS;
    pause_of(database).is_none() && (deletes_claims || has_failed)
}

fn record_stopped(plan: &mut RollbackStatus, workload: String) {
    if !plan.stopped.contains(&workload) {
        plan.stopped.push(workload);
    }
}

fn record_running(plan: &mut RollbackStatus, workload: String, manager: Option<String>) {
    if plan.stopped.contains(&workload) {
        plan.reversed_by
            .entry(workload)
            .or_insert(manager.unwrap_or("an unknown client".to_owned()));
    }
}

/// Names who works against the rollback, and the remedy.
pub fn describe_reversal(plan: &RollbackStatus) -> Option<String> {
    let (object, manager) = plan.reversed_by.first_key_value()?;
    let remedy = match manager.as_str() {
        "kustomize-controller" => "run `flux suspend kustomization NAME`",
        "helm-controller" => "run `flux suspend helmrelease NAME`",
        name if name.starts_with("argocd") => "run `argocd app set NAME --sync-policy none`",
        _ => "suspend that sync or controller",
    };
    Some(format!(
        "{manager} has reversed Reprieve's change to {object}; if this step does not end, {remedy}"
    ))
}

/// The operator of a replicated database must not see it with only some of its PVCs.
fn pause_of(database: &Operated) -> Option<Setting> {
    let rules = rules_of(&database.key);
    rules.pause.filter(|_| rules.replication.is_some())
}

/// Returns the Jobs and Pods of a database that use its PVCs.
fn runners(database: &Operated) -> impl Iterator<Item = &Dependent> {
    database
        .dependents
        .iter()
        .filter(|it| matches!(it.kind, "Job" | "Pod") && !it.mounts.is_empty())
}

/// Asks the operator to stop the Pods, and pauses it afterwards. An operator may refuse to stop an
/// unhealthy database, so it is then paused earlier, and the rollback deletes the Pods itself.
fn stop_database(
    facts: &Facts,
    plan: &RollbackStatus,
    database: &Operated,
    now: Time,
) -> Vec<Effect> {
    let pause = pause_of(database);
    if pause.is_some_and(|pause| pause.is_set_on(&database.live)) {
        let delete = |runner: &Dependent| {
            let namespace = database.key.namespace.clone().unwrap_or_default();
            match runner.kind {
                "Job" => Effect::DeleteJob { namespace, job: runner.version.clone() },
                _ => Effect::DeletePod { namespace, pod: runner.version.clone() },
            }
        };
        return runners(database).filter(|it| !it.is_deleting).map(delete).collect();
    }

    let is_refused = now.seconds_since(plan.stage_time) >= HIBERNATION_SECONDS
        || !readiness(&database.live).is_ready();
    let is_due = runners(database).next().is_none()
        || is_refused && !runners(database).any(|it| it.is_deleting)
        || plan.reversed_by.contains_key(&database.key.to_string());
    let settings = rules_of(&database.key).stop.into_iter().chain(pause.filter(|_| is_due));
    let missing: Vec<_> = settings.filter_map(|setting| setting.missing(&database.live)).collect();
    if missing.is_empty() {
        return vec![];
    }
    vec![Effect::Edit(database.marked().set(missing, false, &facts.holder()))]
}

/// What a database needs before its PVCs may be created.
pub enum Handover {
    Done,
    /// Its operator or its Pods can still act.
    Running,
    /// Its status names another primary. The write follows once the plan has recorded that one.
    WrongPrimary(Vec<Effect>),
}

pub fn handover(unit: &Unit<'_>, plan: &mut RollbackStatus) -> Handover {
    let Some(database) = unit.live else { return Handover::Done };
    let is_halted = pause_of(database)
        .is_none_or(|pause| pause.is_set_on(&database.live) && runners(database).next().is_none());

    let reverts = plan.stage == RollbackStage::Reverting;
    let planned = plan.primaries.iter_mut().find(|it| it.database == unit.key.to_string());
    let wanted = planned
        .as_ref()
        .and_then(|it| if reverts { it.previous.clone() } else { Some(it.instance.clone()) });
    let current = database.primary();
    let Some((planned, wanted)) = planned.zip(wanted.filter(|it| Some(it) != current.as_ref()))
    else {
        return if is_halted { Handover::Done } else { Handover::Running };
    };

    if !is_halted {
        return Handover::WrongPrimary(vec![]);
    }
    if planned.previous.is_none() && current.is_some() {
        planned.previous = current;
        return Handover::WrongPrimary(vec![]);
    }
    Handover::WrongPrimary(vec![Effect::SetStatus {
        collection: database.collection.clone(),
        database: version_of(&database.live["metadata"]),
        status: primary_status(&unit.key, &wanted),
    }])
}
