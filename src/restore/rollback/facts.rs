//! The state that the decisions of a rollback are based on, and the writes that they ask for.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Controller, rules_of};
use crate::hold::fence::{Fence, Order};
use crate::hold::gate::VolumeToken;
use crate::hold::operated::Operated;
use crate::hold::workload::{Edit, HeldObject};
use crate::journal::facts::Entries;
use crate::kinds::{
    Backup, Reason, Restore, RestoreFailure, RollbackStateObject, RollbackStatus, RollbackVolume,
    Site,
};
use crate::restore::gate::facts::{DeadDisk, StuckPod, Tenant};
use crate::restore::serving::Problem;
use crate::restore::source::selection::SourceError;
use crate::restore::volume;
use crate::restore::volume::claim::Provided;
use crate::restore::volume::facts::Stop;
use crate::snapshots::objects::Owner;
use crate::store::{CatalogueEntry, Identity};

#[derive(Clone, Debug)]
pub struct Facts {
    pub restore: Restore,
    /// The running rollbacks of all Sites.
    pub rollbacks: Vec<Restore>,
    /// Read only until the rollback is confirmed.
    pub source: Option<Result<Source, SourceError>>,
    pub site: Option<Site>,
    /// The namespaces that the Site owns. Read only for planning.
    pub owned: Vec<String>,
    /// All PVCs in the namespaces of the Site while it is planned, and in those of the rollback while it starts.
    pub all_claims: BTreeMap<String, Value>,
    /// The existing PVCs of the rollback, by `namespace/name`.
    pub claims: BTreeMap<String, Value>,
    /// The existing PersistentVolumes that these PVCs have, had or get, by name.
    pub volumes: BTreeMap<String, Value>,
    /// What is known about the data of each PVC. Read only for planning.
    pub data: BTreeMap<String, volume::facts::Facts>,
    /// The workloads in the namespaces of the PVCs.
    pub workloads: Vec<HeldObject>,
    /// The custom resources of known operators in those namespaces.
    pub operated: Vec<Operated>,
    /// The replicated databases in the backup and in the journal. Read only for planning.
    pub history: Entries,
    pub users: ClaimUsers,
    /// The state of the data for each PVC that does not get an existing volume.
    pub staged: BTreeMap<String, Staged>,
    /// Why PVCs cannot be provisioned or mounted. Read only while the workloads start.
    pub warnings: Vec<String>,
    /// Why a PVC could not be created again, by PVC. Read only until the workloads stop.
    pub obstacles: BTreeMap<String, String>,
    /// The namespaces of the PVCs that are missing or terminating.
    pub lost_namespaces: Vec<String>,
    /// The other namespaces of the PVCs. Read only after the confirmation.
    pub namespaces: Vec<Namespace>,
    /// Read only for planning.
    pub state: FoundState,
    /// The Backup of the recorded state, while the rollback waits for it.
    pub state_backup: Option<Backup>,
    /// Why the tenant does not serve. Read only while the workloads start.
    pub problems: Vec<Problem>,
    /// The Services that must serve afterwards. Read only while the rollback is preparing.
    pub services: Vec<String>,
    pub precautions: Precautions,
}

/// A part of the name of the Backup that saves the other volumes of a workload.
pub const OTHERS_INFIX: &str = "others";

/// The facts for the gate. Read for planning, and again just before the workloads stop.
#[derive(Clone, Debug, Default)]
pub struct Precautions {
    pub tenant: Tenant,
    pub stuck_pods: Vec<StuckPod>,
    pub dead_disks: Vec<DeadDisk>,
    /// Why the test of the disks or the backup of the other volumes is not done.
    pub pending: Option<Stop>,
}

/// What stateful software has recorded about the volumes.
#[derive(Clone, Debug, Default)]
pub struct FoundState {
    pub objects: Vec<RollbackStateObject>,
    /// The objects that cannot go back, each with the cause.
    pub left: Vec<(ObjectKey, String)>,
    /// Those of them whose volumes all go back, so that they will not fit.
    pub stuck: Vec<(ObjectKey, String)>,
    /// The custom resources that the fence pauses.
    pub paused: Vec<String>,
}

/// The Site of a rollback, and its backup.
#[derive(Clone, Debug)]
pub struct Source {
    pub site: Identity,
    /// A rollback that names a volume for every PVC may have none.
    pub entry: Option<CatalogueEntry>,
    pub notices: Vec<RestoreFailure>,
    /// The volume or data source that each PVC had in the backup.
    pub volumes: BTreeMap<String, String>,
    /// The newest backup that has volume data, if this one has none.
    pub with_data: Option<Box<CatalogueEntry>>,
}

/// The state of the snapshot or copy that a PVC gets.
#[derive(Clone, Debug, PartialEq)]
pub enum Staged {
    /// Holds the data if it has just been provided.
    Ready(Option<Provided>),
    Waiting(Reason, String),
    Missing(String),
}

/// Whether the PVC's own volume is still to be filled, which must wait until its Pods have stopped.
pub fn awaits_fill_in_place(planned: &RollbackVolume) -> bool {
    let target = planned.data.as_ref().and_then(|it| it.volume.as_deref());
    planned.volume.is_none()
        && target.is_some()
        && original(planned)["spec"]["volumeName"].as_str() == target
}

/// Whether the PVC gets an empty volume, because its disk is lost.
pub fn starts_empty(planned: &RollbackVolume) -> bool {
    planned.data.as_ref().is_some_and(|it| it.source.starts_empty())
}

/// Returns the PVC as it was before the rollback.
pub fn original(planned: &RollbackVolume) -> Value {
    serde_json::from_str(&planned.manifest).unwrap_or_default()
}

impl Facts {
    pub fn is_cancelled(&self) -> bool {
        self.restore.spec.cancel || self.restore.metadata.deletion_timestamp.is_some()
    }

    pub fn only_prepares(&self) -> bool {
        self.restore.spec.rollback.as_ref().is_some_and(|it| it.prepare_only)
    }

    pub fn is_fenced(&self, claim: &str) -> bool {
        let (namespace, name) = split_claim(claim);
        let live = self.namespaces.iter().find(|it| it.name_any() == namespace);
        live.is_some_and(|it| Fence::claims_in(it, &self.owner().uid).contains(name))
    }

    pub fn plan(&self) -> Option<&RollbackStatus> {
        self.restore.status.as_ref()?.rollback.as_ref()
    }

    /// Returns the known custom resource that a PVC belongs to. Neither of them has to exist.
    pub fn database_of(&self, claim: &str) -> Option<ObjectKey> {
        if let Some(operated) = self.operated.iter().find(|it| it.uses(claim)) {
            return Some(operated.key.clone());
        }
        let volumes = self.volumes.values().map(Volume::of);
        let recorded = volumes
            .filter(|it| it.claim.as_deref() == Some(claim))
            .filter_map(|it| Some(*it.owner?));
        let owners = self.claims.get(claim).and_then(Controller::of).into_iter().chain(recorded);
        owners.map(|owner| owner.key).find(|key| rules_of(key).pods.is_some())
    }

    /// Returns that resource if it exists.
    pub fn operated_of(&self, claim: &str) -> Option<&Operated> {
        let key = self.database_of(claim)?;
        self.operated.iter().find(|it| it.key == key)
    }

    pub fn is_in_lost_namespace(&self, claim: &str) -> bool {
        self.lost_namespaces.iter().any(|it| it == split_claim(claim).0)
    }

    /// Whether an undo or a restore has created this rollback. Its user has confirmed that, and it also waits for the workloads.
    pub fn is_part_of_undo(&self) -> bool {
        !self.restore.labels().contains_key(crate::kinds::names::LABEL_ROLLBACK_OF)
            && self.restore.owner_references().iter().any(|it| {
                it.kind == "Restore" && it.api_version == crate::kinds::names::API_VERSION
            })
    }

    pub fn owner(&self) -> Owner {
        Owner::restore(&self.restore.name_any(), &self.restore.uid().unwrap_or_default())
    }

    /// The ID of this rollback in hold records.
    pub fn holder(&self) -> Holder {
        Holder::Rollback(self.owner().uid)
    }

    /// Returns the volume that a PVC had before the rollback, if no workload may start on it, and the reason.
    pub fn half_filled(&self, planned: &RollbackVolume) -> Option<(&Value, String)> {
        let volume = self.named_by(&original(planned))?;
        Some((volume, Volume::of(volume).half_filled()?))
    }

    /// Returns the volume that a PVC or its manifest names.
    pub fn named_by(&self, claim: &Value) -> Option<&Value> {
        self.volumes.get(claim["spec"]["volumeName"].as_str()?)
    }

    /// Returns the volume that is bound to this very PVC.
    pub fn volume_of(&self, claim: &Value) -> Option<&Value> {
        self.volumes.values().find(|it| it["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Add the finalizer that lets a deleted Restore revert.
    AddFinalizer,
    /// Annotate the Site, which pauses its Apps, backups and deletions.
    MarkSite,
    UnmarkSite,
    Edit(Edit),
    Fence(Order),
    /// Lift the rollback's fence in a namespace.
    LiftFence(String),
    /// Back up the objects that have recorded state.
    SaveState,
    /// Give them the state that fits the volumes.
    WriteState,
    /// End the Site's Backups that are waiting for a snapshot of one of the PVCs.
    StopBackups,
    /// Keep the current volumes that no node can reach from expiring, even if their zone returns.
    KeepUnreachable,
    /// Check with a dry run that a PVC can be deleted.
    CheckDeletion {
        namespace: String,
        claim: ObjectVersion,
    },
    DeleteClaim {
        namespace: String,
        token: VolumeToken,
    },
    /// Delete a Pod that would keep its PVC from being deleted.
    DeletePod {
        namespace: String,
        pod: ObjectVersion,
    },
    /// Delete a Job of a paused database, which would initialize the volume that its PVC gets.
    DeleteJob {
        namespace: String,
        job: ObjectVersion,
    },
    /// Patch the status of a paused database.
    SetStatus {
        collection: String,
        database: ObjectVersion,
        status: Value,
    },
    CreateClaim(Value),
    /// Give a retained volume to the PVC with this UID.
    Bind {
        volume: ObjectVersion,
        claim_uid: String,
    },
    /// Remove these PVCs from the Site's missing volumes.
    ClearMissing(Vec<String>),
    /// Add these PVCs to the Site's missing volumes, which keeps it from being ready.
    ReportMissing(Vec<crate::kinds::RestoredVolume>),
    /// Patch the metadata of a PVC that already has the right volume.
    PatchClaim {
        namespace: String,
        claim: ObjectVersion,
        metadata: Value,
    },
    /// Note that these volumes, and all other earlier ones of the PVCs, no longer have the Site's data.
    RecordReplaced(Vec<String>),
    BackUp,
    /// Delete the movers' objects, and the VolumeSnapshots that no PVC is waiting for.
    CleanUp,
}
