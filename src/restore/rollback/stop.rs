//! Stops the workloads of a rollback, and notices who starts them again. Pure.

use super::facts::{Effect, Facts, Workload, original};
use super::units::{self, Unit};
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::third_party::{Setting, primary_status, rules_of};
use crate::hold::operated::{Dependent, Operated};
use crate::hold::read::{last_writer, version_of};
use crate::kinds::{RollbackStage, RollbackStatus, Time};

/// How long an operator may take to begin stopping the Pods of a database.
const HIBERNATION_SECONDS: i64 = 20;

fn workloads<'a>(facts: &'a Facts, plan: &RollbackStatus) -> Vec<&'a Workload> {
    let is_used = |workload: &&Workload| plan.volumes.iter().any(|it| workload.uses(&it.claim));
    facts.workloads.iter().filter(|it| it.held.kind.is_workload()).filter(is_used).collect()
}

/// Returns the writes that stop the workloads, and records their state in the plan.
pub fn effects(facts: &Facts, plan: &mut RollbackStatus, now: Time) -> Vec<Effect> {
    let holder = facts.holder();
    let mut effects = vec![];
    for Workload { held, .. } in workloads(facts, plan) {
        let stop = held.stop(&holder).map(|(edit, _)| edit);
        if held.is_running() {
            record_running(plan, held.path(), held.last_manager.clone());
        }
        if stop.is_some() || !held.is_running() {
            record_stopped(plan, held.path());
        }
        effects.extend(held.keep(&holder, &plan.site).or(stop).map(Effect::Edit));
    }

    let volumes = plan.volumes.clone();
    for database in units::of(facts, &volumes).iter().filter_map(|unit| unit.live) {
        if !database.is_stopped() {
            record_running(plan, database.key.to_string(), last_writer(&database.live["metadata"]));
        }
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
    effects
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

/// Whether scaling down does not keep the Pods of a PVC stopped.
pub fn is_contested(facts: &Facts, plan: &RollbackStatus, claim: &str) -> bool {
    facts
        .workloads
        .iter()
        .any(|it| it.uses(claim) && plan.reversed_by.contains_key(&it.held.path()))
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
    let is_halted = match pause_of(database) {
        Some(pause) => pause.is_set_on(&database.live) && runners(database).next().is_none(),
        None => database.is_stopped(),
    };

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
