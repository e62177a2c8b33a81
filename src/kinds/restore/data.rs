//! Where a Restore takes volume data from, and the rollback of the volumes of an existing Site.

use std::collections::BTreeMap;

use kube::KubeSchema;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::claims::ClaimResult;
use crate::kinds::nullable;
use crate::kinds::snapshots::Consistency;
use crate::kinds::time::Time;
use crate::kinds::volumes::matches_pattern;

/// Where a Restore takes the data of PVCs from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreData {
    /// The source of the data. `Best` uses the PVC's own volume if it still has the latest state and
    /// you did not ask for an earlier one, then the backup's snapshot, then its copy in the backup
    /// store. `Snapshot` and `Store` use only that source. `Volume` uses only existing volumes, even if
    /// they were replaced since, and recreates a missing PersistentVolume regardless of its reclaim
    /// policy. Defaults to `Best`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<DataSource>,
    /// Replaces StorageClass names in every `storageClassName` field of the restored objects, at
    /// most 32. Example: `{"gp2": "standard"}`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    #[schemars(extend(
        "maxProperties" = 32,
        "additionalProperties" = {"type": "string", "minLength": 1, "maxLength": 253},
    ))]
    pub storage_classes: BTreeMap<String, String>,
    /// If true, the `afterRestore` hooks that load a `dump` run. They can overwrite a database outside
    /// the cluster. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub load_dumps: bool,
    /// If true, a third-party controller gets a volume that is newer than the backup without a snapshot
    /// or copy of it being taken first. The controller may then overwrite the newer data. Defaults to
    /// false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub skip_safety_backup: bool,
    /// If true, a new cluster attaches the disks that the lost one has left, which have the newest files. Set it
    /// only if no Pod of that cluster runs any more, because two writers destroy a volume. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub attach_disks: bool,
}

/// The source of the data of restored PVCs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DataSource {
    /// The retained volume if that is safe, then the snapshot, then the backup store.
    #[default]
    Best,
    /// The volume that the backup names.
    Volume,
    /// The snapshot of the backup.
    Snapshot,
    /// The copy in the backup store.
    Store,
}

/// Replaces the volumes of existing Sites, instead of restoring missing objects.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.claims) || self.claims.all(it, !has(it.volume) || it.claim.contains('/') && !it.claim.contains('*'))").message("a claim with a volume must be one PVC, as namespace/name"))]
#[x_kube(validation = Rule::new("has(self.undo) == has(oldSelf.undo) && (!has(self.undo) || self.undo == oldSelf.undo)").message("undo is immutable; create a new Restore"))]
pub struct Rollback {
    /// The PVCs to roll back, at most 32. If unset, every PVC that has a snapshot or a copy in the
    /// backup is rolled back. Example: `[{"claim": "acme/data-db-0"}]`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub claims: Vec<RollbackClaim>,
    /// Set this to the digest of the plan to start the rollback. That is `status.rollback.digest`, or
    /// `status.report.digest` for several Sites and for `undo`. Nothing is changed before that.
    /// A plan that is not confirmed expires after one hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 71))]
    pub confirm: Option<String>,
    /// The name of an earlier rollback. The Sites in `source.sites.ids` get the volumes that it has kept. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[-.a-z0-9]+$"))]
    pub undo: Option<String>,
    /// While this is true, the rollback of one Site fills its new volumes, and stops no workload. A rollback of several
    /// Sites sets it for each of them until its wave begins. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub prepare_only: bool,
}

impl Rollback {
    /// Whether it uses no data of a backup.
    pub fn binds_only_volumes(&self) -> bool {
        self.undo.is_some()
            || !self.claims.is_empty() && self.claims.iter().all(|it| it.volume.is_some())
    }
}

/// A PVC to roll back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackClaim {
    /// The PVC, as `namespace/name`, or as a name in any namespace of the Site. In a name, `*` matches any characters.
    /// Example: `data-*-0`.
    #[schemars(length(max = 317), regex(pattern = r"^([-a-z0-9]+/)?[-.a-z0-9*]+$"))]
    pub claim: String,
    /// A PersistentVolume that this PVC had before, to use instead of the backup's snapshot. The
    /// PVC is created if it is missing. If every entry names a volume, the Site needs no backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[-.a-z0-9]+$"))]
    pub volume: Option<String>,
}

impl RollbackClaim {
    /// Whether it can stand for other PVCs than one of that name.
    pub fn is_pattern(&self) -> bool {
        !self.claim.contains('/') || self.claim.contains('*')
    }

    /// `claim` is `namespace/name`.
    pub fn matches(&self, claim: &str) -> bool {
        let name =
            claim.split_once('/').filter(|_| !self.claim.contains('/')).map_or(claim, |it| it.1);
        matches_pattern(&self.claim, name)
    }
}

/// The plan and the progress of a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStatus {
    /// The stage: `Planned`, `Preparing`, `Replacing`, `Reverting`, `Starting` or `Finished`.
    pub stage: RollbackStage,
    /// When the stage began.
    pub stage_time: Time,
    /// The digest of this plan, for `spec.rollback.confirm`.
    pub digest: String,
    /// The name of the Site.
    pub site: String,
    /// The ID of the Site.
    pub site_id: String,
    /// The name of the backup. Empty if the rollback needs none.
    pub backup: String,
    /// The path of its archive, relative to the backup store.
    pub location: String,
    /// The PVCs that get another volume.
    pub volumes: Vec<RollbackVolume>,
    /// The workloads that are stopped and started again. Example: `StatefulSet/acme/db`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<String>,
    /// True if one of those workloads has a ready Pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupts: bool,
    /// The other PVCs of those workloads. They keep their newer data, and are saved first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub saved_claims: Vec<String>,
    /// For each of those that is a custom resource without a built-in rule, the number of its Pods on the PVCs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pods: BTreeMap<String, u32>,
    /// The Services that must have a ready endpoint afterwards. Example: `Service/acme/db`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The workloads that the rollback has stopped so far.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
    /// The field manager that has started a stopped workload or recreated a PVC, by object.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reversed_by: BTreeMap<String, String>,
    /// The replicated databases whose status gets the primary that fits their new volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub primaries: Vec<RollbackPrimary>,
    /// What stateful software has recorded about the volumes. It goes back together with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RollbackState>,
    /// Why the rollback is being reverted, or was reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revert_cause: Option<String>,
    /// What the last reconcile has waited for, if that matters to the next one: `Write`, `Claims`, `Service` or `Wave`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<RollbackWait>,
    /// The UID of the earlier rollback whose end this one waits for, having checked its plan against that one's result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
}

/// What a rollback waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RollbackWait {
    /// A write has failed, and is retried.
    Write,
    /// It can do nothing until a Pod, a finalizer or a volume has gone on.
    Claims,
    /// Its workloads are ready, but a Service has no endpoint.
    Service,
    /// Its new volumes are ready, and `spec.rollback.prepareOnly` is set.
    Wave,
}

/// The recorded state in the plan of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackState {
    /// The objects that have it.
    pub objects: Vec<RollbackStateObject>,
    /// The Backup that saves them after the Pods have stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The path of that Backup's archive, once it is verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Whether the rollback has begun to overwrite the objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwritten: bool,
}

/// An object with recorded state in the plan of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStateObject {
    /// The object. Example: `ConfigMap/acme/db-leader`.
    pub object: String,
    /// The field managers of the software. Their annotations and data go back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<String>,
    /// The paths of the fields that go back because they are declared as state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// The path of the archive that has the values, if they come from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The time of the values, if they come from the journal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

impl RollbackStatus {
    /// Returns the PVCs with the volumes that they had before.
    pub fn kept_claims(&self) -> Vec<RollbackClaim> {
        let kept = self.volumes.iter().filter(|it| it.kept_volume.is_some());
        kept.map(|it| RollbackClaim { claim: it.claim.clone(), volume: it.kept_volume.clone() })
            .collect()
    }
    /// Returns the objects whose recorded state goes back.
    pub fn state_objects(&self) -> Vec<String> {
        self.state.iter().flat_map(|it| &it.objects).map(|it| it.object.clone()).collect()
    }
}

/// The primary of a replicated database in the plan of a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackPrimary {
    /// The database. Example: `Cluster.postgresql.cnpg.io/acme/db`.
    pub database: String,
    /// The instance that becomes the primary.
    pub instance: String,
    /// The primary when the database was stopped, which it gets back if the rollback is reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
}

/// A PVC in the plan of a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackVolume {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// The PersistentVolume that the PVC has before the rollback, if any. It is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_volume: Option<String>,
    /// The PersistentVolume that the PVC had in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_volume: Option<String>,
    /// The PersistentVolume that the PVC gets. Unset if it gets a new volume from the backup's
    /// snapshot, and until a volume is filled from the backup store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// When that snapshot was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_time: Option<Time>,
    /// The state of the data in that snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// The minimum size of a volume for that snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The source and the time of the data that the PVC gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<ClaimResult>,
    /// True if the PVC does not exist before the rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
    /// The PVC as JSON. The operator deletes the PVC and creates it again from this.
    pub manifest: String,
}

/// The stage of a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RollbackStage {
    /// The plan is waiting for its confirmation.
    Planned,
    /// The snapshots are being checked, and new volumes are being filled. The workloads are still running.
    Preparing,
    /// The workloads are stopped, and the PVCs are being replaced.
    Replacing,
    /// The PVCs are getting their previous volumes back.
    Reverting,
    /// Every PVC has its volume, and the workloads are starting.
    Starting,
    /// The rollback has ended.
    Finished,
}
