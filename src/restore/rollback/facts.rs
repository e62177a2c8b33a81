//! The state that the decisions of a rollback are based on, and the writes that they ask for.

use std::collections::BTreeMap;

use kube::ResourceExt;
use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volumes::{is_created_by, split_claim};
use crate::hold::workload::{Edit, HeldObject};
use crate::kinds::{Restore, RollbackStatus, Site};
use crate::snapshots::objects::Owner;
use crate::snapshots::staging::Availability;
use crate::store::CatalogueEntry;

/// The prefix that distinguishes a rollback from a DeletionRequest in a hold record.
pub const HOLDER_PREFIX: &str = "restore:";

#[derive(Clone, Debug)]
pub struct Facts {
    pub restore: Restore,
    /// Read only until the rollback is confirmed.
    pub source: Option<Result<Source, Unavailable>>,
    pub site: Option<Site>,
    /// The existing PVCs of the rollback, by `namespace/name`.
    pub claims: BTreeMap<String, Value>,
    /// The existing PersistentVolumes that these PVCs have, had or get, by name.
    pub volumes: BTreeMap<String, Value>,
    /// The provisioner of each StorageClass. Read only for planning.
    pub provisioners: BTreeMap<String, String>,
    /// The workloads in the namespaces of the PVCs.
    pub workloads: Vec<Workload>,
    pub users: ClaimUsers,
    /// The state of the snapshot for each PVC that still needs one.
    pub staged: BTreeMap<String, Availability>,
    /// Why PVCs cannot be provisioned or mounted. Read only while the workloads start.
    pub warnings: Vec<String>,
}

/// The backup to roll back to.
#[derive(Clone, Debug)]
pub struct Source {
    pub entry: CatalogueEntry,
    /// The names of its volumes, by PVC.
    pub volumes: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub enum Unavailable {
    ForNow(String),
    Refused(String),
}

#[derive(Clone, Debug)]
pub struct Workload {
    pub held: HeldObject,
    /// The names of the PVCs in its Pod template.
    pub claims: Vec<String>,
    /// Why it is not ready.
    pub waiting_for: Option<String>,
}

impl Workload {
    pub fn uses(&self, claim: &str) -> bool {
        let ((namespace, name), held) = (split_claim(claim), &self.held);
        let is_from_template =
            |template: &String| is_created_by(name, template, &held.precondition.name);
        held.namespace.as_deref() == Some(namespace)
            && (self.claims.iter().any(|it| it == name)
                || held.claim_templates.iter().any(is_from_template))
    }
}

impl Facts {
    pub fn plan(&self) -> Option<&RollbackStatus> {
        self.restore.status.as_ref()?.rollback.as_ref()
    }

    pub fn owner(&self) -> Owner {
        Owner::restore(&self.restore.name_any(), &self.restore.uid().unwrap_or_default())
    }

    /// The ID of this rollback in hold records.
    pub fn holder(&self) -> String {
        format!("{HOLDER_PREFIX}{}", self.owner().uid)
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
    /// Delete a PVC, or only check that this is permitted.
    DeleteClaim {
        namespace: String,
        claim: ObjectVersion,
        dry_run: bool,
    },
    /// Delete a finished Pod, which would keep its PVC from being deleted.
    DeletePod {
        namespace: String,
        pod: ObjectVersion,
    },
    CreateClaim(Value),
    /// Give a retained volume to the PVC with this UID.
    Bind {
        volume: ObjectVersion,
        claim_uid: String,
    },
    /// Remove these PVCs from the Site's missing volumes.
    ClearMissing(Vec<String>),
    /// Delete the VolumeSnapshots that no PVC is waiting for.
    CleanUp,
}
