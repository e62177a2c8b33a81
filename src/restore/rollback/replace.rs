//! Finds the next write that gives one PVC another volume. The same steps revert a rollback. Pure.

use serde_json::{Value, json};

use super::facts::{Effect, Facts, original, starts_empty};
use super::plan::with_mapped_class;
use super::stop::{Handover, handover};
use super::units;
use crate::cluster::objects::disks::claim_record::former_claim;
use crate::cluster::objects::disks::snapshots::is_reserved_name;

use crate::cluster::objects::disks::volumes::{replaced_volumes, split_claim};
use crate::cluster::objects::hold_record::merge;
use crate::cluster::objects::third_party::Member;
use crate::hold::gate::{Action, Safeguard, permit};
use crate::hold::read::version_of;
use crate::hold::volumes::{edit_for, held, with_claim};
use crate::kinds::{
    ClaimResult, ClaimSource, RollbackStage, RollbackStatus, RollbackVolume, names,
};
use crate::restore::archive::transform::with_later_writers;
use crate::restore::objects::diff::lacks_managed_fields;
use crate::restore::volume::claim::without_source;
use crate::snapshots::objects::provision_from;

/// How many earlier volumes the annotation of a PVC lists.
const MAX_REPLACED: usize = 16;

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Done,
    Write(Vec<Effect>),
    Wait(String),
}

/// Returns the PVC that a rollback creates.
pub fn rolled_back(facts: &Facts, planned: &RollbackVolume) -> Value {
    let mut claim = original(planned);
    // An operator records on a PVC whether it has initialized the volume, and for which role.
    if let Some(volume) = planned.volume.as_ref().and_then(|name| facts.volumes.get(name))
        && Member::of(&claim).is_some()
        && claim["spec"]["volumeName"] != volume["metadata"]["name"]
    {
        let former = former_claim(volume);
        for field in
            ["labels", "annotations"].into_iter().filter(|it| former["metadata"][it].is_object())
        {
            merge(&mut claim["metadata"][field], former["metadata"][field].clone());
        }
    }
    let before = original(planned);
    let mut replaced: Vec<&str> = replaced_volumes(&before).collect();
    let new = [&planned.backup_volume, &planned.kept_volume].into_iter().flatten();
    for volume in new.map(String::as_str) {
        replaced.retain(|it| *it != volume);
        replaced.push(volume);
    }
    // A volume that was filled in place has the name of the one whose data it holds.
    let is_filled = planned.data.as_ref().is_some_and(|it| it.source == ClaimSource::Store);
    replaced.retain(|it| is_filled || Some(*it) != planned.volume.as_deref());
    let replaced = replaced[replaced.len().saturating_sub(MAX_REPLACED)..].join(",");
    claim["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME] = json!(replaced);
    if let Some(data) = &planned.data {
        claim["metadata"]["annotations"][names::ANNOTATION_RESTORED_FROM] =
            json!(data.annotation(&facts.owner().uid));
    }
    match &planned.volume {
        Some(name) => {
            let spec =
                facts.volumes.get(name).map(|volume| volume["spec"].clone()).unwrap_or_default();
            claim["spec"]["volumeName"] = json!(name);
            claim["spec"]["storageClassName"] =
                json!(spec["storageClassName"].as_str().unwrap_or_default());
            // A user's own source stays, because the next sync could not set it again.
            if is_reserved_name(&claim["spec"]["dataSource"]["name"]) {
                claim["spec"]["dataSource"].take();
                claim["spec"]["dataSourceRef"].take();
            }
        }
        None if starts_empty(planned) => {
            claim = with_mapped_class(&facts.restore, claim);
            claim["spec"]["volumeName"].take();
            without_source(&mut claim);
        }
        None => {
            claim = with_mapped_class(&facts.restore, claim);
            provision_from(&mut claim, &facts.owner().snapshot_name(&planned.claim), planned.bytes);
        }
    }
    claim
}

/// Returns the PVC that a revert leaves. One that was missing is not created, and not deleted again either.
pub fn reverted(facts: &Facts, planned: &RollbackVolume) -> Option<Value> {
    if !planned.missing {
        return Some(original(planned));
    }
    let live = facts.claims.get(&planned.claim)?;
    Some(rolled_back(facts, planned)).filter(|goal| has_reached(live, goal))
}

/// Returns the PVC that the plan's stage leads to.
pub fn goal(facts: &Facts, plan: &RollbackStatus, planned: &RollbackVolume) -> Option<Value> {
    match plan.stage {
        RollbackStage::Reverting => reverted(facts, planned),
        _ => Some(rolled_back(facts, planned)),
    }
}

/// Orders the `steps` of each database, one for each volume of the plan: it loses all its PVCs, gets its
/// primary, and only then gets the new PVCs. It thus never has a status and volumes from different times.
pub fn order_databases(facts: &Facts, plan: &mut RollbackStatus, steps: &mut [Step]) {
    let volumes = plan.volumes.clone();
    for unit in units::of(facts, &volumes) {
        let is_clear = unit.volumes.iter().all(|planned| {
            let live = facts.claims.get(&planned.claim);
            live.zip(goal(facts, plan, planned)).is_none_or(|(live, goal)| has_reached(live, &goal))
        });
        let state = if is_clear { handover(&unit, plan) } else { Handover::Running };

        let wait = Step::Wait(format!("waiting for {} to stop", unit.key));
        let own =
            volumes.iter().zip(&mut *steps).filter(|(planned, _)| unit.volumes.contains(planned));
        for (number, (planned, step)) in own.enumerate() {
            let is_to_create = !facts.claims.contains_key(&planned.claim) && *step != Step::Done;
            match &state {
                _ if facts.is_in_lost_namespace(&planned.claim) => {}
                Handover::WrongPrimary(writes) if number == 0 && !writes.is_empty() => {
                    *step = Step::Write(writes.clone())
                }
                Handover::WrongPrimary(_) => *step = wait.clone(),
                Handover::Running if is_to_create => *step = wait.clone(),
                Handover::Running | Handover::Done => {}
            }
        }
    }
}

/// Whether a live PVC has, or will get, the data that `goal` describes.
pub fn has_reached(live: &Value, goal: &Value) -> bool {
    let (spec, wanted) = (&live["spec"], &goal["spec"]);
    live["metadata"]["deletionTimestamp"].is_null()
        && match wanted["volumeName"].is_string() {
            true => spec["volumeName"] == wanted["volumeName"],
            false
                if let Some((by, result)) = ClaimResult::recorded_on(goal)
                    && result.source.starts_empty() =>
            {
                ClaimResult::recorded_on(live).is_some_and(|(of, _)| of == by)
            }
            false => spec["dataSource"]["name"] == wanted["dataSource"]["name"],
        }
}

/// Moves the PVC `claim` towards `goal`. Every other PVC of that name is deleted, such as one that a
/// restarted StatefulSet has created, but never before its volume is retained.
pub fn step(facts: &Facts, plan: &RollbackStatus, claim: &str, goal: &Value) -> Step {
    let write = |effect| Step::Write(vec![effect]);
    let (live, own) = (facts.claims.get(claim), &facts.holder());
    let take_over = |volume| edit_for(Action::TakeOver { volume, claim: live, own });
    let is_next = live.is_none_or(|live| has_reached(live, goal));
    if let Some(edit) = facts.named_by(goal).filter(|_| is_next).and_then(take_over) {
        return write(Effect::Edit(edit));
    }
    let Some(live) = live else {
        // The annotation follows the binding, because a change to the PVC triggers Kubernetes' binder.
        let mut created = goal.clone();
        if let Some(all) = created["metadata"]["annotations"]
            .as_object_mut()
            .filter(|_| facts.named_by(goal).is_some())
        {
            all.remove(names::ANNOTATION_RESTORED_FROM);
        }
        return write(Effect::CreateClaim(created));
    };
    let (namespace, version) = (split_claim(claim).0.to_owned(), version_of(&live["metadata"]));
    if has_reached(live, goal) {
        let is_released = |volume: &&Value| {
            let reference = &volume["spec"]["claimRef"];
            (reference["namespace"] == namespace && reference["name"] == version.name)
                && reference["uid"] != version.uid
        };
        if let Some(volume) = facts.named_by(goal).filter(is_released) {
            return write(Effect::Bind {
                volume: version_of(&volume["metadata"]),
                claim_uid: version.uid,
            });
        }
        let mut annotations = json!({});
        for name in [names::ANNOTATION_REPLACES_VOLUME, names::ANNOTATION_RESTORED_FROM] {
            let [has, wanted] = [live, goal].map(|it| &it["metadata"]["annotations"][name]);
            if wanted.is_string() && has != wanted {
                annotations[name] = wanted.clone();
            }
        }
        if annotations != json!({}) {
            return write(Effect::PatchClaim {
                namespace,
                claim: version,
                metadata: json!({ "annotations": annotations }),
            });
        }
        // Otherwise the next server-side apply would conflict with the operator.
        if let Some(owners) =
            goal["metadata"]["managedFields"].as_array().filter(|_| lacks_managed_fields(live))
        {
            let metadata = json!({ "managedFields": with_later_writers(owners, live) });
            return write(Effect::PatchClaim { namespace, claim: version, metadata });
        }
        return Step::Done;
    }
    let keep = |volume| {
        with_claim(held(volume, &plan.site_id).keep(own, &plan.site), volume, live, &plan.site_id)
    };
    if let Some(edit) = facts.volume_of(live).and_then(keep) {
        return write(Effect::Edit(edit));
    }
    // Kubernetes schedules no Pod on a PVC that is being deleted.
    let is_deleting = !live["metadata"]["deletionTimestamp"].is_null();
    if let Some(user) = facts.users.active(claim).find(|user| user.is_scheduled || !is_deleting) {
        return Step::Wait(format!("waiting for Pod {namespace}/{} to stop", user.pod.name));
    }
    let finished =
        facts.users.of(claim).iter().filter(|user| user.finished && user.deleted.is_none());
    let mut effects: Vec<Effect> = finished
        .map(|user| Effect::DeletePod { namespace: namespace.clone(), pod: user.pod.clone() })
        .collect();
    if !is_deleting {
        let (volume, data) = (facts.volume_of(live), Safeguard::HeldBy(own));
        match permit(Action::DeleteClaim { claim: live, volume, data }) {
            Ok(token) => effects.push(Effect::DeleteClaim { namespace, token }),
            Err(why) => {
                return Step::Wait(format!("PVC {claim} cannot be replaced, because {why}"));
            }
        }
    }
    match effects.is_empty() {
        true => Step::Wait(format!(
            "waiting for the finalizers {} of PVC {claim}",
            live["metadata"]["finalizers"]
        )),
        false => Step::Write(effects),
    }
}
