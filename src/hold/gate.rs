//! The token that permits giving up a volume. Only [`permit`] can create one. Pure.
//!
//! Outside a purge or a scratch Site, every write needs it that sets the reclaim policy `Delete`, removes a holder of a volume or deletes
//! a PVC. The write carries the UID and resourceVersion that the decision saw.

use serde_json::{Value, json};

use super::provenance::Provenance;
use super::read::{parse_workload, version_of};
use super::workload::{EditWithEvent, HeldKind, HeldObject};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::holder::Holder;
use crate::kinds::{Time, names};

#[derive(Clone, Copy)]
pub enum Action<'a> {
    /// End the hold of a DeletionRequest on a volume or snapshot content that is in use.
    Cancel { disk: &'a HeldObject, request_uid: &'a str },
    /// Remove the operation's `own` holders from a volume that is available, or bound to `claim`.
    Release { volume: &'a Value, claim: Option<&'a Value>, own: &'a [Holder] },
    /// Replace the holders that wait for a PVC with the operation that is about to bind one. `claim` is the PVC that
    /// the volume names, if it exists.
    TakeOver { volume: &'a Value, claim: Option<&'a Value>, own: &'a Holder },
    /// Keep a volume retained that the rollback with this UID has not replaced after all, so that a later recovery can use it.
    Abandon { volume: &'a Value, rollback_uid: &'a str },
    /// Remove the recycle bin's holder from a volume that is bound to `claim`. One that `is_shared` stays retained.
    LeaveBin { volume: &'a Value, claim: Option<&'a Value>, is_shared: bool },
    /// Remove all holders of an unbound volume, as a user with the verb `weaken` has ordered. One that `is_shared` stays
    /// retained.
    Empty { volume: &'a Value, is_shared: bool },
    /// Remove the holders, as announced. The recycle bin keeps its holder while the volume is bound. `shared_with` is
    /// another object for the same storage, from a live list.
    Expire { disk: &'a Value, shared_with: Option<&'a str>, now: Time },
    /// Let the provisioner delete a temporary volume with its PVC.
    Discard { volume: &'a Value, provenance: &'a Provenance, own: &'a [Holder] },
    /// Delete a PVC. `volume` is the one that it names, if that exists.
    DeleteClaim { claim: &'a Value, volume: Option<&'a Value>, data: Safeguard<'a> },
}

/// Why the deletion of a PVC loses nothing.
#[derive(Clone, Copy)]
pub enum Safeguard<'a> {
    /// It is a tenant's PVC, and this holder retains its volume.
    HeldBy(&'a Holder),
    /// It is a mover's or a drill's PVC. Its volume is retained, or is Reprieve's own.
    Temporary(&'a Provenance),
}

#[derive(Clone, Debug, PartialEq)]
pub struct VolumeToken {
    target: ObjectVersion,
    edit: Option<EditWithEvent>,
}

impl VolumeToken {
    /// The PVC that may be deleted, or the volume that may be changed.
    pub fn target(&self) -> &ObjectVersion {
        &self.target
    }

    /// Returns the change to the volume, if it needs one.
    pub fn into_edit(self) -> Option<EditWithEvent> {
        self.edit
    }
}

/// Permits an action, or returns why the volume must stay as it is.
pub fn permit(action: Action<'_>) -> Result<VolumeToken, String> {
    match action {
        Action::Cancel { disk, request_uid } => {
            require(!disk.claim_terminating, "its PVC or VolumeSnapshot is being deleted")?;
            Ok(without(disk, |it| it.request_uid() == Some(request_uid)))
        }
        Action::Release { volume, claim, own } => {
            // A provisioner deletes a volume in the phase `Released` as soon as it has its policy back.
            let is_safe = match volume["status"]["phase"].as_str() {
                Some("Available") => volume["spec"]["claimRef"].is_null(),
                Some("Bound") => claim.is_some_and(|claim| {
                    is_bound_to(volume, claim)
                        && claim["spec"]["volumeName"] == volume["metadata"]["name"]
                        && claim["metadata"]["deletionTimestamp"].is_null()
                }),
                _ => false,
            };
            require(is_safe, "it is not bound to a PVC that stays")?;
            Ok(without(&held(volume), |it| own.contains(it)))
        }
        Action::LeaveBin { volume, claim, is_shared } => {
            let own = Volume::of(volume).bin_seconds().map(Holder::Bin);
            let token = permit(Action::Release { volume, claim, own: own.as_slice() })?;
            let Some(mut record) = OriginalState::of(volume).filter(|_| is_shared) else {
                return Ok(token);
            };
            record.reclaim_policy = Some(RETAIN.to_owned());
            let edit = held(volume).without(record, |it| it.bin_seconds().is_some());
            Ok(VolumeToken { edit, ..token })
        }
        Action::TakeOver { volume, claim, own } => {
            // The holder of a bound volume may be about to delete the PVC.
            require(!claim.is_some_and(|claim| is_bound_to(volume, claim)), "it has a PVC")?;
            let (disk, mut record) = (held(volume), OriginalState::of(volume).unwrap_or_default());
            let is_needed = record.holders.iter().any(|it| it.awaits_claim() && it != own);
            record.holders.retain(|it| !it.awaits_claim());
            record.holders.push(own.clone());
            record.release_time = None;
            let edit = is_needed.then(|| (disk.edit(json!({}), Some(&record)), None));
            Ok(VolumeToken { target: disk.precondition, edit })
        }
        Action::Abandon { volume, rollback_uid } => {
            let disk = held(volume);
            let mut record = OriginalState::of(volume).unwrap_or_default();
            let own = record
                .holders
                .iter_mut()
                .find(|it| **it == Holder::Rollback(rollback_uid.to_owned()));
            *own.ok_or("that rollback does not hold it")? =
                Holder::Binding(rollback_uid.to_owned());

            let edit = Some((disk.edit(json!({}), Some(&record)), None));
            Ok(VolumeToken { target: disk.precondition, edit })
        }
        Action::Expire { disk, shared_with, now } => {
            let announced = OriginalState::of(disk).and_then(|it| it.release_time);
            require(announced.is_some_and(|time| time <= now), "its release is not due")?;
            check_unshared(disk, shared_with)?;
            give_up(disk, shared_with.is_some())
        }
        Action::Empty { volume, is_shared } => {
            require(!Volume::of(volume).is_bound, "it is in use")?;
            give_up(volume, is_shared)
        }
        Action::Discard { volume, provenance, own } => {
            let (disk, record) = (held(volume), OriginalState::of(volume).unwrap_or_default());
            provenance.risk(volume).map_or(Ok(()), Err)?;
            require(!is_pinned(volume), PINNED)?;
            require(record.holders.iter().all(|it| own.contains(it)), "it is retained for a Site")?;
            if record.reclaim_policy.as_deref().or(disk.reclaim_policy()) == Some(RETAIN) {
                provenance.doubt(&Volume::of(volume)).map_or(Ok(()), Err)?;
            }
            let fields = json!({
                "metadata": { "labels": { (names::LABEL_KEPT): null } },
                "spec": { "persistentVolumeReclaimPolicy": "Delete" },
            });
            let edit = disk.is_retained().then(|| (disk.edit(fields, None), None));
            Ok(VolumeToken { target: disk.precondition, edit })
        }
        Action::DeleteClaim { claim, volume, data } => {
            if let Some(live) = volume.filter(|volume| is_bound_to(volume, claim)) {
                let volume = Volume::of(live);
                match data {
                    Safeguard::HeldBy(holder) => {
                        require(
                            volume.is_retained && volume.holders.contains(holder),
                            "its volume is not retained",
                        )?;
                        require(!volume.is_deleting, "its volume is being deleted")?;
                    }
                    Safeguard::Temporary(_) if volume.is_retained => {}
                    Safeguard::Temporary(provenance) => {
                        provenance.risk(live).map_or(Ok(()), Err)?
                    }
                }
            }
            Ok(VolumeToken { target: version_of(&claim["metadata"]), edit: None })
        }
    }
}

/// Refuses the expiry of a volume that would get the policy `Delete` while another one names its disk. A shared snapshot
/// content expires, and keeps `Retain`.
pub fn check_unshared(disk: &Value, shared_with: Option<&str>) -> Result<(), String> {
    let original = OriginalState::of(disk).and_then(|it| it.reclaim_policy);
    let may_delete = held(disk).kind == HeldKind::Volume && original.as_deref() != Some(RETAIN);
    match shared_with.filter(|_| may_delete) {
        Some(other) => Err(format!("PersistentVolume {other} names the same disk")),
        None => Ok(()),
    }
}

fn give_up(live: &Value, is_shared: bool) -> Result<VolumeToken, String> {
    let mut record =
        OriginalState { release_time: None, ..OriginalState::of(live).unwrap_or_default() };
    require(!is_pinned(live), PINNED)?;
    let is_known = |it: &Holder| !matches!(it, Holder::Unknown(_));
    require(record.holders.iter().all(is_known), "a later release of Reprieve holds it")?;

    let disk = held(live);
    if record.holders.is_empty() {
        // Without a record, the policy stays as it is.
        let fields = json!({ "metadata": { "labels": { (names::LABEL_KEPT): null } } });
        let edit = Some((disk.edit(fields, None), None));
        return Ok(VolumeToken { edit, target: disk.precondition });
    }

    if is_shared {
        record.reclaim_policy = Some(RETAIN.to_owned());
    }
    let is_bound = Volume::of(live).is_bound;
    let edit = disk.without(record, |it| it.bin_seconds().is_none() || !is_bound);
    Ok(VolumeToken { edit, target: disk.precondition })
}

const PINNED: &str = "it has the annotation reprieve.dev/keep-disk";

fn is_pinned(disk: &Value) -> bool {
    !disk["metadata"]["annotations"][names::ANNOTATION_KEEP_DISK].is_null()
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

fn is_bound_to(volume: &Value, claim: &Value) -> bool {
    volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]
}

fn held(disk: &Value) -> HeldObject {
    match disk["kind"].as_str() {
        Some(kind @ "VolumeSnapshotContent") => {
            parse_workload(HeldKind::SnapshotContent, kind, disk)
        }
        _ => parse_workload(HeldKind::Volume, "PersistentVolume", disk),
    }
}

fn without(disk: &HeldObject, ends: impl Fn(&Holder) -> bool) -> VolumeToken {
    let edit = disk.original_state().and_then(|record| disk.without(record, ends));
    VolumeToken { target: disk.precondition.clone(), edit }
}

#[cfg(test)]
#[path = "gate_tests.rs"]
mod tests;
