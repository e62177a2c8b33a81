//! What belongs together goes back together, or not at all. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::value::{SitePlan, State, Step};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::cluster::objects::routine::fields;
use crate::cluster::objects::uses::used_by;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::action::facts::Disk;
use crate::restore::archive::Plan;
use crate::restore::job::Job;

/// How an object whose version matters to others is connected with them.
pub struct Ties {
    /// What it names in either version.
    uses: BTreeSet<ObjectKey>,
    role: Option<Role>,
    /// The labels of its Pods, or its selector, as they are now.
    labels: BTreeMap<String, String>,
}

impl Ties {
    /// Returns nothing if the versions differ only in what no other object depends on.
    pub fn of(key: &ObjectKey, target: &Value, live: &Value) -> Option<Self> {
        let matters = |path: &str| !path.starts_with("metadata.") && path != "spec.replicas";
        if !fields::changed(target, live).iter().any(|it| matters(&it.path)) {
            return None;
        }

        let outline = Outline::of(key, live);
        Some(Self {
            uses: &used_by(live) | &used_by(target),
            role: outline.as_ref().map(|it| it.role),
            labels: outline.map(|it| it.labels).unwrap_or_default(),
        })
    }

    fn selects(&self, workload: &Self) -> bool {
        (self.role, workload.role) == (Some(Role::Service), Some(Role::Workload))
            && !self.labels.is_empty()
            && self.labels.iter().all(|(name, value)| workload.labels.get(name) == Some(value))
    }
}

/// Whether `own` would not fit the object `staying`, if only `own` went back.
fn belongs_to(own: (&ObjectKey, &Ties), staying: (&ObjectKey, &Ties)) -> bool {
    // A route needs its Service, but a Service works without its route.
    let is_read = staying.1.role != Some(Role::Route) && staying.1.uses.contains(own.0);
    let is_selected = own.1.selects(staying.1) || staying.1.selects(own.1);

    own.0.namespace == staying.0.namespace
        && (is_read || is_selected || own.1.uses.contains(staying.0))
}

/// Refuses each overwrite that depends on a refused one, and leaves out the PVCs whose password or state
/// stays, with their workloads.
pub fn hold_back(planned: &mut SitePlan, ties: &BTreeMap<ObjectKey, Ties>, job: &Job, plan: &Plan) {
    loop {
        let mut held = claims_without_password(planned, job, plan);
        held.extend(workloads_without_claims(planned, plan));
        held.extend(tied_overwrites(planned, ties));
        held.extend(overwrites_without_needs(planned, job));
        if held.is_empty() {
            break;
        }
        planned.steps.extend(held);
    }

    let steps = &planned.steps;
    let is_left = |claim: &str| {
        let step = steps.get(&ObjectKey::of_claim(claim));
        step.is_some_and(|it| {
            matches!(it.action, Action::Keep(..) | Action::Refuse(Reason::WouldHarmTenant, _))
        })
    };
    planned.volumes.retain(|it| !is_left(&it.claim));
    for rollback in planned.swap.rollback.iter_mut().flat_map(|it| &mut it.spec.rollback) {
        rollback.claims.retain(|it| !is_left(&it.claim));
    }
    if !steps.iter().any(|(key, it)| key.is_pvc() && matches!(it.action, Action::Swap(_))) {
        planned.swap.rollback = None;
        planned.swap.workloads.clear();
    }
}

fn is_excluded(planned: &SitePlan, key: &ObjectKey) -> bool {
    planned.steps.get(key).is_some_and(|it| matches!(it.state, State::Excluded))
}

fn claims_without_password(planned: &SitePlan, job: &Job, plan: &Plan) -> Vec<(ObjectKey, Step)> {
    let mut claims = vec![];
    for (key, step) in &planned.steps {
        let (Action::Refuse(reason, _), Some(found)) = (&step.action, step.found()) else {
            continue;
        };
        match &found.disk {
            Disk::Returns(all) if *reason != Reason::StillTerminating => claims.extend(all),
            Disk::Stays(..) => {
                claims.extend(job.overwrites.get(key).into_iter().flat_map(|it| &it.volumes))
            }
            _ => {}
        }
    }

    let why = "not restored, because its password or recorded state was not changed back";
    claims.retain(|key| plan.item(key).is_some() && !is_excluded(planned, key));
    claims.into_iter().map(|key| (key.clone(), Step::kept(Reason::ChangesNotUndone, why))).collect()
}

/// A workload must not start without the volume of its PVC, and neither must what it owns.
fn workloads_without_claims(planned: &SitePlan, plan: &Plan) -> Vec<(ObjectKey, Step)> {
    let stays = |step: &Step| {
        matches!(step.action, Action::Refuse(..) | Action::Keep(Reason::ChangesNotUndone, _))
    };
    let claims = planned.steps.iter().filter(|(key, it)| is_excluded(planned, key) && stays(it));

    let mut held = vec![];
    for (claim, _) in claims.filter(|(key, _)| key.is_pvc()) {
        let workloads = Vec::from_iter(plan.index.workloads_of(claim));
        let why = format!("left as it is, because {claim} does not get its volume");
        let is_affected = |key: &&ObjectKey| {
            let is_owned = plan.index.owner_of(key).is_some_and(|it| workloads.contains(&&it));
            (workloads.contains(key) || is_owned) && !is_excluded(planned, key)
        };
        let affected = plan.items().map(|(key, _)| key).filter(is_affected);
        held.extend(affected.map(|key| (key.clone(), Step::kept(Reason::RollbackRefused, &why))));
    }
    held
}

fn tied_overwrites(planned: &SitePlan, ties: &BTreeMap<ObjectKey, Ties>) -> Vec<(ObjectKey, Step)> {
    let stays = |key: &ObjectKey| {
        let action = planned.steps.get(key).map(|it| &it.action);
        matches!(action, Some(Action::Refuse(Reason::Conflict | Reason::WouldHarmTenant, _)))
            || is_excluded(planned, key)
    };
    let staying = Vec::from_iter(ties.iter().filter(|(key, _)| stays(key)));

    let refuse = |key: &ObjectKey| {
        let own = ties.get_key_value(key)?;
        let (other, _) = staying.iter().find(|it| belongs_to(own, **it))?;
        let why = format!("not changed back, because it must fit {other}, which stays as it is");
        let step =
            Step { action: Action::Refuse(Reason::Conflict, why), ..planned.steps[key].clone() };
        Some((key.clone(), step))
    };
    planned.with_action(Action::Overwrite).filter_map(refuse).collect()
}

fn overwrites_without_needs(planned: &SitePlan, job: &Job) -> Vec<(ObjectKey, Step)> {
    let stays_missing = |need: &&ObjectKey| {
        let step = planned.steps.get(need);
        step.is_some_and(|it| {
            matches!((&it.action, &it.state), (Action::Refuse(..), State::Missing))
        })
    };

    let refuse = |key: &ObjectKey| {
        let need = job.overwrites.get(key)?.needs.iter().find(stays_missing)?;
        let why = format!("not changed back, because it needs {need}, which cannot be restored");
        let step =
            Step { action: Action::Refuse(Reason::Conflict, why), ..planned.steps[key].clone() };
        Some((key.clone(), step))
    };
    planned.with_action(Action::Overwrite).filter_map(refuse).collect()
}
