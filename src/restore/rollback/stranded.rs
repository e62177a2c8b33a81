//! Ends a rollback whose PVCs cannot get their previous volumes back. Pure.

use super::facts::{Facts, original};
use super::replace::{has_reached, reverted};
use crate::kinds::{Command, RestoredVolume, RollbackStatus, RollbackVolume, VolumeSource};

/// Returns the PVCs that a revert has left without their previous volumes. Their workloads must stay stopped.
pub fn claims(facts: &Facts, plan: &RollbackStatus) -> Vec<RestoredVolume> {
    let stranded = |planned: &RollbackVolume| {
        let goal =
            reverted(facts, planned).filter(|_| !super::proposal::is_untouched(facts, planned))?;
        let is_back = facts
            .claims
            .get(&planned.claim)
            .is_some_and(|live| has_reached(live, &goal) && facts.volume_of(live).is_some());
        let volume = original(planned)["spec"]["volumeName"].as_str()?.to_owned();
        (!is_back).then(|| RestoredVolume {
            claim: planned.claim.clone(),
            volume,
            source: VolumeSource::Unknown,
        })
    };
    plan.volumes.iter().filter(|_| plan.revert_cause.is_some()).filter_map(stranded).collect()
}

pub fn describe(
    plan: &RollbackStatus,
    all: &[RestoredVolume],
    is_kept: impl Fn(&str) -> bool,
) -> String {
    let claims = Vec::from_iter(all.iter().map(|it| it.claim.as_str())).join(", ");
    let volumes = Vec::from_iter(all.iter().map(|it| it.volume.clone()).filter(|it| is_kept(it)));
    let command = match volumes.is_empty() {
        true => Command::Restore { id: &plan.site_id, at: None },
        false => Command::FromBin { id: &plan.site_id, volumes },
    };
    format!(
        "PVC {claims} did not get its previous volume back, so its workloads stay stopped, unless an operator or a sync starts them on an empty volume: {}. Fix that, then run `{command}`",
        plan.revert_cause.as_deref().unwrap_or_default()
    )
}
