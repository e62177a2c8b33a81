//! Puts the swaps of a rollback before the gate. Pure.

use kube::ResourceExt;

use super::facts::Facts;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::hold::workload::HeldKind;
use crate::kinds::{ClaimSource, Command, RollbackVolume, names};
use crate::restore::gate::decide::{Permit, judge};
use crate::restore::gate::facts::{Consent, Mandate, Proposal, Stuck, StuckPod, Swap};
use crate::restore::gate::harm::{Harm, Naming};

fn mandate(facts: &Facts, volumes: &[RollbackVolume]) -> Mandate {
    let spec = &facts.restore.spec;
    let given = facts.restore.annotations().get(names::ANNOTATION_CONSENT);
    let mut mandate: Mandate =
        given.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();

    let names_claims = given.is_none()
        && !facts.is_part_of_undo()
        && spec.rollback.iter().any(|it| !it.claims.is_empty());
    // The refusal for a known database has always offered this flag.
    let is_known = |it: &RollbackVolume| {
        facts.database_of(&it.claim).is_some_and(|key| rules_of(&key).replication.is_some())
    };
    if names_claims
        || mandate.consent == Consent::None && spec.accept_data_loss && volumes.iter().all(is_known)
    {
        mandate.consent = Consent::Named;
    }
    mandate
}

fn swap_of(facts: &Facts, planned: &RollbackVolume) -> Swap {
    let volume = planned.volume.as_ref().and_then(|name| facts.volumes.get(name)).map(Volume::of);
    // A mover has only just released the volume that it has filled.
    let is_filled = planned.data.iter().any(|it| it.source == ClaimSource::Store);

    match volume {
        _ if planned.missing => Swap::Return,
        Some(own) if own.is_bound && planned.kept_volume.is_none() => Swap::Rescue,
        _ => Swap::Replace(volume.and_then(|it| it.released).filter(|_| !is_filled)),
    }
}

/// Returns a Pod of a PVC that nothing would start again.
fn unmanaged_pod(facts: &Facts, claim: &str) -> Option<StuckPod> {
    facts.claims.get(claim)?;
    let operated = facts.operated_of(claim);
    let is_covered = |of: &(String, String)| {
        facts.workloads.iter().any(|it| {
            it.uses(claim) && it.kind != HeldKind::Copy && it.runs(split_claim(claim).0, of)
        })
    };

    let user = facts.users.active(claim).find(|it| {
        it.recreated_by.is_none()
            && it.deleted.is_none()
            && !operated.is_some_and(|owner| owner.owns(&it.pod.uid))
            && !it.controller.as_ref().is_some_and(is_covered)
    })?;
    Some(StuckPod {
        name: user.pod.name.clone(),
        claims: vec![ObjectKey::of_claim(claim)],
        cause: Stuck::Unmanaged,
    })
}

pub fn admit(facts: &Facts, volumes: &[RollbackVolume]) -> Result<Permit, Box<Harm>> {
    let Mandate { consent, returning } = mandate(facts, volumes);
    let unmanaged = volumes.iter().filter_map(|it| unmanaged_pod(facts, &it.claim));
    // A user has named the volume of a missing PVC. An undo has judged it, and has saved the others.
    let missing = volumes.iter().filter(|it| it.missing && !facts.is_part_of_undo());
    let proposal = Proposal {
        swaps: volumes
            .iter()
            .map(|it| (ObjectKey::of_claim(&it.claim), swap_of(facts, it)))
            .collect(),
        stuck_pods: unmanaged.chain(facts.precautions.stuck_pods.clone()).collect(),
        dead_disks: facts.precautions.dead_disks.clone(),
        missing: missing.map(|it| ObjectKey::of_claim(&it.claim)).collect(),
        accepts_outdated: true,
        consent,
        returning,
        ..Proposal::default()
    };
    judge(&facts.precautions.tenant, &proposal)
}

/// Returns the PVCs that must be saved before the workloads stop.
pub fn saves(facts: &Facts, permit: &Permit) -> Vec<String> {
    let skips = facts.restore.spec.data.iter().any(|it| it.skip_safety_backup);
    permit.saves.iter().filter(|_| !skips).map(|it| it.claim_name()).collect()
}

pub fn refusal(facts: &Facts, volumes: &[RollbackVolume], harm: &Harm) -> String {
    let (name, id) =
        facts.site.as_ref().map(|it| (it.name_any(), it.spec.id.as_str())).unwrap_or_default();
    let backup = facts
        .source
        .iter()
        .flatten()
        .find_map(|it| it.entry.as_ref())
        .filter(|_| volumes.iter().all(|it| it.volume.is_none()));
    let by_name = backup.map(|it| Command::Rollback {
        id,
        at: it.time,
        claims: volumes.iter().map(|it| it.claim.clone()).collect(),
    });

    let naming = if facts.is_part_of_undo() { Naming::Object } else { Naming::Claim };
    let mut text = harm.refusal(&name, naming, by_name);
    if let (Harm::MixesVolumes { newer, .. }, Some(entry)) = (harm, backup)
        && !entry.has_data_of(&newer[0].claim_name())
    {
        let partial = if entry.failed.is_empty() { "" } else { " is partial, and" };
        text +=
            &format!(". Backup {}{partial} has no data of {}", entry.backup, newer[0].claim_name());
    }
    text
}

/// Whether a cancelled rollback leaves a terminating PVC as it has found it, because its Pod cannot stop.
pub fn is_untouched(facts: &Facts, planned: &RollbackVolume) -> bool {
    let is_original = facts.claims.get(&planned.claim).is_some_and(|live| {
        live["metadata"]["deletionTimestamp"].is_string()
            && live["spec"]["volumeName"] == super::facts::original(planned)["spec"]["volumeName"]
            && facts.volume_of(live).is_some_and(|it| Volume::of(it).is_retained)
    });
    is_original
        && facts.is_cancelled()
        && facts.plan().is_some_and(|it| it.revert_cause.is_some())
        && facts
            .precautions
            .stuck_pods
            .iter()
            .any(|it| it.claims.contains(&ObjectKey::of_claim(&planned.claim)))
}
