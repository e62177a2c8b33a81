//! The Restore kind: restores deleted Sites and Apps, lost namespaces and individual objects.

pub mod claims;
pub(crate) mod command;
pub mod data;
pub mod drill;
pub mod dry_run;
pub(crate) mod entry_id;
pub mod health;
pub mod report;
pub mod timeline;
pub mod undo;
pub mod waves;

use std::collections::BTreeMap;
use std::fmt;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use self::claims::{ClaimResult, VolumeRestore};
use self::data::{DataSource, RestoreData, Rollback, RollbackStatus};
use self::dry_run::{DryRunReport, ReportOptions};
use self::report::{
    EstimateBasis, MissingObjects, ObjectCounts, RestoreFailure, SiteCounts, StageEstimate,
    VerifiedSite,
};
use crate::kinds::condition::Condition;
use crate::kinds::hook::RestoreHooks;
use crate::kinds::nullable;
use crate::kinds::references::ObjectRef;
use crate::kinds::time::Time;

/// The source and options of a restore.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "Restore",
    plural = "restores",
    shortname = "rst",
    category = "reprieve",
    status = "RestoreStatus",
    derive = "PartialEq",
    selectable = ".status.completionTime",
    validation = Rule::new("!(has(oldSelf.spec.cancel) && oldSelf.spec.cancel) || (has(self.spec.cancel) ? self.spec.cancel : has(self.status) && has(self.status.completionTime))").message("cancel cannot be undone; create a new Restore"),
    doc = "A Restore recreates deleted Sites and Apps, lost namespaces or individual objects from \
         backups. It restores several Sites in parallel and verifies every object by reading it \
         back. It overwrites an object only if `spec.revert`, `spec.replace`, `source.recycleBin.entries` or `source.recycleBin.changes` is set. With `spec.rollback`, it replaces the volumes of \
         existing Sites instead, and keeps the previous ones.",
    printcolumn(
        name = "Sites",
        type_ = "integer",
        json_path = ".status.sites.total",
        description = "Number of Sites to restore"
    ),
    printcolumn(
        name = "Verified",
        type_ = "integer",
        json_path = ".status.sites.verified",
        description = "Number of Sites that were restored and verified"
    ),
    printcolumn(
        name = "Failed",
        type_ = "integer",
        json_path = ".status.sites.failed",
        description = "Number of Sites that could not be restored"
    ),
    printcolumn(
        name = "Objects",
        type_ = "integer",
        json_path = ".status.objects.done",
        description = "Number of restored objects"
    ),
    printcolumn(
        name = "Expected",
        type_ = "string",
        json_path = ".status.estimatedCompletionTime",
        description = "Estimated completion time"
    ),
    printcolumn(
        name = "No later than",
        type_ = "string",
        json_path = ".status.noLaterThanTime",
        description = "Upper estimate of the completion time",
        priority = "1"
    ),
    printcolumn(
        name = "Succeeded",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Succeeded\")].status",
        description = "Whether every Site is verified"
    ),
    printcolumn(
        name = "By",
        type_ = "string",
        json_path = ".metadata.annotations.reprieve\\.dev/requested-by",
        description = "The user who created the Restore"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Succeeded\")].message",
        description = "Message of the Succeeded condition",
        priority = "1"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since creation"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!(has(self.include) || has(self.exclude)) || has(self.source.backupRefs) || has(self.source.sites) || has(self.source.deletionRequestRef) || has(self.source.recycleBin)").message("include and exclude require the source deletionRequestRef, backupRefs, sites or recycleBin"))]
#[x_kube(validation = Rule::new("(has(self.onConflict) ? self.onConflict : 'Fail') == (has(oldSelf.onConflict) ? oldSelf.onConflict : 'Fail')").message("onConflict is immutable; create a new Restore"))]
#[x_kube(validation = Rule::new("(has(self.data) && has(self.data.from)) == (has(oldSelf.data) && has(oldSelf.data.from)) && (!(has(self.data) && has(self.data.from)) || self.data.from == oldSelf.data.from) && (has(self.data) && has(self.data.storageClasses)) == (has(oldSelf.data) && has(oldSelf.data.storageClasses)) && (!(has(self.data) && has(self.data.storageClasses)) || self.data.storageClasses == oldSelf.data.storageClasses) && (has(self.data) && has(self.data.loadDumps) && self.data.loadDumps) == (has(oldSelf.data) && has(oldSelf.data.loadDumps) && oldSelf.data.loadDumps) && (has(self.data) && has(self.data.skipSafetyBackup) && self.data.skipSafetyBackup) == (has(oldSelf.data) && has(oldSelf.data.skipSafetyBackup) && oldSelf.data.skipSafetyBackup) && (has(self.data) && has(self.data.attachDisks) && self.data.attachDisks) == (has(oldSelf.data) && has(oldSelf.data.attachDisks) && oldSelf.data.attachDisks)").message("data is immutable; create a new Restore"))]
#[x_kube(validation = Rule::new("has(self.rollback) == has(oldSelf.rollback) && (has(self.rollback) && has(self.rollback.claims)) == (has(oldSelf.rollback) && has(oldSelf.rollback.claims)) && (!(has(self.rollback) && has(self.rollback.claims)) || self.rollback.claims == oldSelf.rollback.claims)").message("only rollback.confirm and rollback.prepareOnly can be changed; create a new Restore"))]
#[x_kube(validation = Rule::new("!has(self.rollback) || !has(self.include) && !has(self.exclude) && !has(self.report) && (has(self.source.sites) || self.source.?backupRefs.orValue([]).size() == 1)").message("rollback requires source.sites or exactly one Backup as the source, and no include, exclude or report"))]
#[x_kube(validation = Rule::new("!has(self.rollback) || has(self.rollback.undo) || !has(self.source.sites) || self.source.sites.ids.size() == 1 || has(self.source.sites.atTime)").message("a rollback of several Sites requires source.sites.atTime, because their newest backups may have the damage"))]
#[x_kube(validation = Rule::new("!has(self.rollback) || !has(self.rollback.undo) || !has(self.rollback.claims) && has(self.source.sites) && !has(self.source.sites.atTime)").message("rollback.undo requires source.sites.ids, and no atTime or rollback.claims"))]
#[x_kube(validation = Rule::new("(has(self.dryRun) && self.dryRun) == (has(oldSelf.dryRun) && oldSelf.dryRun) && (has(self.revert) && self.revert) == (has(oldSelf.revert) && oldSelf.revert) && (has(self.move) && self.move) == (has(oldSelf.move) && oldSelf.move)").message("move, dryRun and revert are immutable; create a new Restore"))]
#[x_kube(validation = Rule::new("!(has(self.dryRun) && self.dryRun) || !has(self.source.drill) && (!has(self.rollback) || has(self.source.sites))").message("dryRun cannot be used with a drill, or with the rollback to a named Backup, which shows its own plan"))]
#[x_kube(validation = Rule::new("!has(self.report) || has(self.dryRun) && self.dryRun && (has(self.source.sites) && self.source.sites.ids.size() == 1 || has(self.source.store) && self.report.type == 'Backups')").message("report requires dryRun: true and exactly one ID in source.sites, or source.store for the type Backups"))]
#[x_kube(validation = Rule::new("!(has(self.replace) && self.replace) || !has(self.include) && !has(self.source.recycleBin) && !has(self.source.apps)").message("replace applies only to whole Sites; use revert for single objects"))]
#[x_kube(validation = Rule::new("!(has(self.revert) && self.revert) || has(self.source.recycleBin) || has(self.include) && self.include.all(it, has(it.kind) && has(it.name))").message("revert requires include, with a kind and a name in every entry"))]
#[x_kube(validation = Rule::new("!has(self.volume) || !has(self.rollback) && !has(self.include) && !has(self.exclude) && !has(self.report) && self.source.?sites.?ids.orValue([]).size() + self.source.?backupRefs.orValue([]).size() == 1").message("volume requires exactly one Site ID or Backup as the source, and no rollback, include, exclude or report"))]
#[x_kube(validation = Rule::new("has(self.volume) == has(oldSelf.volume) && (!has(self.volume) || self.volume.claim == oldSelf.volume.claim && self.volume.into == oldSelf.volume.into && (has(self.volume.paths) ? self.volume.paths : []) == (has(oldSelf.volume.paths) ? oldSelf.volume.paths : []))").message("volume is immutable; create a new Restore"))]
#[x_kube(validation = Rule::new("!has(self.source.recycleBin) || !has(self.source.recycleBin.timeline) || has(self.dryRun) && self.dryRun").message("source.recycleBin.timeline requires dryRun: true"))]
#[x_kube(validation = Rule::new("!(has(self.move) && self.move) || has(self.source.sites) && !has(self.source.sites.atTime) && !has(self.include) && !has(self.report) && !has(self.rollback) && !has(self.volume) && !(has(self.replace) && self.replace) && self.?data.?from.orValue('Store') == 'Store'").message("move restores whole Sites from their last copies, so it requires source.sites, and no atTime, include, report, rollback, volume, replace or other data.from"))]
pub struct RestoreSpec {
    /// What to restore. Set exactly one source. Immutable.
    #[x_kube(validation = Rule::new("has(self.deletionRequestRef) == has(oldSelf.deletionRequestRef) && (!has(self.deletionRequestRef) || self.deletionRequestRef == oldSelf.deletionRequestRef) && has(self.backupRefs) == has(oldSelf.backupRefs) && (!has(self.backupRefs) || self.backupRefs == oldSelf.backupRefs) && has(self.sites) == has(oldSelf.sites) && (!has(self.sites) || self.sites.ids == oldSelf.sites.ids && has(self.sites.atTime) == has(oldSelf.sites.atTime) && (!has(self.sites.atTime) || self.sites.atTime == oldSelf.sites.atTime)) && has(self.apps) == has(oldSelf.apps) && (!has(self.apps) || self.apps.ids == oldSelf.apps.ids && has(self.apps.atTime) == has(oldSelf.apps.atTime) && (!has(self.apps.atTime) || self.apps.atTime == oldSelf.apps.atTime)) && has(self.atTime) == has(oldSelf.atTime) && (!has(self.atTime) || self.atTime == oldSelf.atTime) && has(self.store) == has(oldSelf.store) && (!has(self.store) || self.store == oldSelf.store) && has(self.drill) == has(oldSelf.drill) && (!has(self.drill) || self.drill == oldSelf.drill) && has(self.recycleBin) == has(oldSelf.recycleBin) && (!has(self.recycleBin) || has(self.recycleBin.sinceTime) == has(oldSelf.recycleBin.sinceTime) && (!has(self.recycleBin.sinceTime) || self.recycleBin.sinceTime == oldSelf.recycleBin.sinceTime) && has(self.recycleBin.entries) == has(oldSelf.recycleBin.entries) && (!has(self.recycleBin.entries) || self.recycleBin.entries == oldSelf.recycleBin.entries) && has(self.recycleBin.confirm) == has(oldSelf.recycleBin.confirm) && (!has(self.recycleBin.confirm) || self.recycleBin.confirm == oldSelf.recycleBin.confirm) && (has(self.recycleBin.removeAdded) && self.recycleBin.removeAdded) == (has(oldSelf.recycleBin.removeAdded) && oldSelf.recycleBin.removeAdded) && (has(self.recycleBin.changes) && self.recycleBin.changes) == (has(oldSelf.recycleBin.changes) && oldSelf.recycleBin.changes) && has(self.recycleBin.untilTime) == has(oldSelf.recycleBin.untilTime) && (!has(self.recycleBin.untilTime) || self.recycleBin.untilTime == oldSelf.recycleBin.untilTime) && has(self.recycleBin.ids) == has(oldSelf.recycleBin.ids) && (!has(self.recycleBin.ids) || self.recycleBin.ids == oldSelf.recycleBin.ids))").message("source is immutable; create a new Restore"))]
    pub source: RestoreSource,
    /// The number of Sites to restore in parallel, 1 to 64. The number of concurrent API requests
    /// adapts to the latency of the API server and is shared by all Restores. Defaults to 16.
    #[serde(default = "default_parallelism", deserialize_with = "parallelism")]
    #[schemars(range(min = 1, max = 64))]
    pub parallelism: i32,
    /// What happens if an object exists and differs from the backup. The object is not
    /// overwritten. `Fail` restores the rest of the Site and reports the Site as failed. `Skip`
    /// reports the object in `status.notices`. Defaults to `Fail`. Immutable.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub on_conflict: OnConflict,
    /// Restores only the matching objects into existing Sites, for example a deleted Secret.
    /// Existing objects are changed only with `revert`. Without `atTime`, the newest backup that has the objects
    /// is used. If unset, all objects are restored. Example: `[{"kind": "Secret", "name":
    /// "payment"}]`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(length(min = 1, max = 100), extend("x-kubernetes-list-type" = "atomic"))]
    pub include: Option<Vec<ObjectSelector>>,
    /// Skips the matching objects, for example unneeded objects that the cluster rejects. Excluding
    /// a Namespace excludes everything in it. Example: `[{"kind": "Pod", "namespace": "acme"}]`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(length(min = 1, max = 100), extend("x-kubernetes-list-type" = "atomic"))]
    pub exclude: Option<Vec<ObjectSelector>>,
    /// If true, the objects that `include` names are overwritten with their versions in the backup.
    /// With `source.recycleBin`, the objects that were recreated with other values are overwritten instead.
    /// The Site is backed up first. PVCs cannot be reverted. Defaults to false. Immutable.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub revert: bool,
    /// Applies to a lost Site whose tenant was deployed again before the restore. If true, its PVCs get
    /// the data of the backup, and its Secrets get their values. The replaced volumes are kept, and the
    /// Secrets are backed up first. Other existing objects, issued tokens and certificates stay. With `atTime`,
    /// it also replaces a lost Site that has come back from a later backup within a day. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub replace: bool,
    /// If true, the Sites move here from the cluster whose store is the chart value `store.sourceUrl`. The Restore waits
    /// until a DeletionRequest with `spec.move` has stopped them there. Defaults to false. Immutable.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub r#move: bool,
    /// The value of `status.report.digest` from a dry run. The Restore then makes no write
    /// that this plan lacks. A Site that now needs another one fails. An undo needs it for the tenants in
    /// `status.report.consent`. Example: `9f86d081884c7d65`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub confirm_plan: Option<String>,
    /// If true, nothing is restored. `status.report` and `status.undo` have the plan.
    /// Defaults to false. Immutable.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub dry_run: bool,
    /// Makes a dry run list the backups of one Site, or show what has changed since one of them.
    /// Example: `{"type": "Diff"}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub report: Option<ReportOptions>,
    /// Allows restoring Sites that a DeletionRequest has purged when the source refers to their
    /// backups or IDs instead of that request. This is opt-in so that an old Restore manifest in
    /// Git cannot undo a purge. It also lets an existing Site get the backups and volumes of an earlier
    /// Site with its ID, which may be another tenant's. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub include_purged: bool,
    /// Restores a Site even if the data of a PVC is lost. A damaged copy gives all of its intact
    /// files, a PVC with no source that `data.from` allows is created empty, and a PVC that has
    /// another volume is left unchanged. Defaults to false, in which case the Site fails
    /// and its workloads are not created.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub accept_data_loss: bool,
    /// Whether to run the `afterRestore` hooks of the Sites. If unset, they run unless `include` or
    /// `source.recycleBin` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_hooks: Option<bool>,
    /// Where the data of PVCs comes from, and which StorageClasses they use. Immutable.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<RestoreData>,
    /// Rolls the volumes of existing Sites back to their backups. The workloads that use them are
    /// stopped, the current volumes are kept, and no other object is restored. The operator writes a
    /// plan to `status.rollback`, or to `status.report` for several Sites, and waits for its confirmation. Example: `{}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub rollback: Option<Rollback>,
    /// Restores the data of one PVC, or some of its paths, into a new PVC beside it. Nothing else is
    /// changed. Immutable. Example: `{"claim": "acme/uploads", "into": "uploads-monday"}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub volume: Option<VolumeRestore>,
    /// Set to true to stop the Restore before the next object. Restored objects are kept.
    /// Incomplete Sites report this in their status, and a new Restore can resume them. This cannot
    /// be undone.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub cancel: bool,
}

/// Selects objects in a backup. An unset field matches any value. At least one field is required.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.group) || has(self.kind) || has(self.namespace) || has(self.name)").message("set at least one of group, kind, namespace and name"))]
pub struct ObjectSelector {
    /// The API group. The empty string is the core group. Example: `apps`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub group: Option<String>,
    /// The kind, in upper or lower case. Example: `Deployment`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// The namespace of the object. Example: `acme`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// The name of the object. Example: `web`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
}

impl ObjectSelector {
    /// Returns whether the selector matches an object. A Namespace is treated as being in its own
    /// namespace.
    pub fn selects(&self, group: &str, kind: &str, namespace: Option<&str>, name: &str) -> bool {
        let field_matches =
            |wanted: &Option<String>, is: &str| wanted.as_ref().is_none_or(|of| of == is);
        let own = if (group, kind) == ("", "Namespace") { Some(name) } else { namespace };
        field_matches(&self.group, group)
            && self.kind.as_ref().is_none_or(|of| of.eq_ignore_ascii_case(kind))
            && field_matches(&self.name, name)
            && self.namespace.as_deref().is_none_or(|of| own == Some(of))
    }
}

impl fmt::Display for ObjectSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            ("group", &self.group),
            ("kind", &self.kind),
            ("namespace", &self.namespace),
            ("name", &self.name),
        ];
        let parts = fields.iter().filter_map(|(field, value)| Some((field, value.as_ref()?)));
        let parts: Vec<String> = parts.map(|(field, value)| format!("{field} {value:?}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// What happens if an object exists and differs from the backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OnConflict {
    /// Restores the rest of the Site and reports the Site as failed.
    #[default]
    Fail,
    /// Leaves the object unchanged and reports it as a notice.
    Skip,
}

pub(crate) fn default_parallelism() -> i32 {
    16
}

pub(crate) fn parallelism<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    Ok(nullable::given(deserializer)?.unwrap_or_else(default_parallelism))
}

/// Identifies the backups to restore from.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.deletionRequestRef), has(self.backupRefs), has(self.sites), has(self.apps), has(self.store), has(self.recycleBin), has(self.drill)].filter(named, named).size() == 1").message("source must set exactly one of deletionRequestRef, backupRefs, sites, apps, store, recycleBin and drill"))]
#[x_kube(validation = Rule::new("!has(self.atTime) || has(self.store)").message("source.atTime requires source.store; for named Sites, set source.sites.atTime"))]
pub struct RestoreSource {
    /// Restores the Sites or Apps that this DeletionRequest purged, from the backups that it
    /// recorded. Example: `{"name": "contract-ended"}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_request_ref: Option<ObjectRef>,
    /// Restores the Sites in these Backups: at most 1000, and one per Site. A deleted Site is
    /// restored completely. An existing Site that has lost namespaces gets its missing objects
    /// back. Example: `[{"name": "acme-nightly"}]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 1000),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub backup_refs: Option<Vec<ObjectRef>>,
    /// Restores the Sites with these IDs, each from its newest verified backup. The backups are
    /// looked up in the catalogue, so the Backup objects are not required. Example: `{"ids":
    /// ["site-4711"]}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<RestoreIds>,
    /// Restores the Apps with these IDs, each from the newest verified backup that contains it.
    /// This covers the App, the objects in its manifests, and the objects that those own. The Site
    /// must exist, and the rest of it is not changed. Example: `{"ids": ["app-0815"], "atTime":
    /// "2026-11-20T06:00:00Z"}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apps: Option<RestoreIds>,
    /// `All` restores every Site in the backup store from its newest backup, and any missing
    /// DeletionPolicies. Use it for disaster recovery into a new cluster. Sites that a
    /// DeletionRequest purged are skipped and listed in `status.notices`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<RestoreStore>,
    /// With `store`, uses each Site's newest backup at or before this time. Example: `2026-11-20T06:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_time: Option<Time>,
    /// Undoes deletions, changes and additions inside existing Sites. PVCs get their volumes from the recycle bin. Example:
    /// `{"sinceTime": "2026-11-20T07:00:00Z"}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recycle_bin: Option<undo::UndoSource>,
    /// Restores archives into scratch namespaces for a RestoreDrill, without Pods, PVCs or
    /// Ingresses. The guard allows only the operator to set this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillSource>,
}

/// The archives that a drill restores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrillSource {
    /// The RestoreDrill that created this Restore.
    pub drill_ref: ObjectRef,
    /// The UID of the RestoreDrill. The scratch namespaces are labelled with it.
    #[schemars(length(min = 1, max = 63))]
    pub drill_uid: String,
    /// The archives to restore, at most 100.
    #[schemars(
        length(min = 1, max = 100),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["location"])
    )]
    pub archives: Vec<DrilledArchive>,
}

impl DrillSource {
    /// Returns each archive with the name that identifies it in the Restore's status. This is the
    /// Site's name, plus the Backup's name if the Site has several archives.
    pub fn named(&self) -> Vec<(String, &DrilledArchive)> {
        let others = |archive: &DrilledArchive| {
            self.archives.iter().filter(|other| other.site == archive.site).count()
        };
        let name = |archive: &DrilledArchive| match others(archive) {
            1 => archive.site.clone(),
            _ => format!("{} ({})", archive.site, archive.backup),
        };
        self.archives.iter().map(|archive| (name(archive), archive)).collect()
    }
}

/// An archive that a drill restores, as recorded in the catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrilledArchive {
    /// The name of the Site.
    #[schemars(length(min = 1, max = 63))]
    pub site: String,
    /// The UID of the Site at the time of the backup.
    #[schemars(length(max = 128))]
    pub site_uid: String,
    /// The ID of the Site.
    #[schemars(length(max = 253))]
    pub site_id: String,
    /// The name of the Backup.
    #[schemars(length(max = 253))]
    pub backup: String,
    /// The path of the archive, relative to the backup store.
    #[schemars(length(max = 1024))]
    pub location: String,
    /// The expected root digest of the archive.
    #[schemars(length(max = 128))]
    pub digest: String,
    /// The number of objects in the archive.
    pub objects: i64,
}

/// The entities to restore and the point in time to restore them to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreIds {
    /// The IDs to restore, 1 to 1000. Example: `["site-4711", "site-4712"]`.
    #[schemars(
        length(min = 1, max = 1000),
        inner(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ids: Vec<String>,
    /// Uses the newest backup taken at or before this time. If unset, the newest backup is used. A
    /// time in the future is refused. Example: `2026-11-20T06:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_time: Option<Time>,
}

/// How much of the backup store to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestoreStore {
    /// Every Site in the backup store.
    All,
}

impl RestoreSpec {
    /// Returns `data` with its defaults. The volumes and snapshots of a Site that moves stay with its old cluster.
    pub fn data(&self) -> RestoreData {
        let data = self.data.clone().unwrap_or_default();
        RestoreData { from: data.from.or(self.r#move.then_some(DataSource::Store)), ..data }
    }
}

impl Restore {
    /// Whether it starts one rollback for each of its Sites, instead of being one.
    pub fn leads_rollbacks(&self) -> bool {
        let RestoreSpec { source, rollback: Some(rollback), dry_run, confirm_plan, .. } =
            &self.spec
        else {
            return false;
        };
        let has_several = source.sites.as_ref().is_some_and(|it| it.ids.len() > 1);
        let is_part =
            self.metadata.owner_references.iter().flatten().any(|it| it.kind == "Restore");
        source.sites.is_some()
            && !is_part
            && (has_several || *dry_run || confirm_plan.is_some() || rollback.undo.is_some())
    }

    /// Returns the digest that the user has given for the plan of all its Sites.
    pub fn confirmation(&self) -> Option<&String> {
        let of_rollback = self.spec.rollback.as_ref().and_then(|it| it.confirm.as_ref());
        self.spec.confirm_plan.as_ref().or(of_rollback)
    }

    /// Returns whether the Restore has finished, successfully or not.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.completion_time.is_some())
    }
}

/// The observed state of a Restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions of the Restore: `Succeeded` (every Site was restored and verified),
    /// `Verified`, `Reconciling` and `Stalled`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The number of Sites in each stage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<SiteCounts>,
    /// What the Restore waits for, in words. With several Sites, it is the first one that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// The number of restored objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<ObjectCounts>,
    /// The first 100 failures, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub failures: Vec<RestoreFailure>,
    /// The first 100 differences from the backup that are not failures. Examples are a reassigned
    /// address, an owner that is in no backup, and a field that a controller changed after the
    /// restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub notices: Vec<RestoreFailure>,
    /// The cluster-scoped objects that an administrator must create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingObjects>,
    /// Verified results that are not recorded on a Site. A Site records its own result in
    /// `status.lastRestore`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    pub verified_sites: Vec<VerifiedSite>,
    /// For a drill, the state of its hooks, keyed by the Site's name in `verifiedSites`. Other
    /// restores record hooks in the Site's `status.restoreHooks`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drill_hooks: BTreeMap<String, RestoreHooks>,
    /// The source and the time of the data of each PVC, at most 1000. Each restored PVC also has them in
    /// its annotation `reprieve.dev/restored-from`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000))]
    pub volumes: Vec<ClaimResult>,
    /// The result of a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<DryRunReport>,
    /// The objects of a dry run's plan, or the timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<undo::UndoReport>,
    /// The plan and the progress of a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<RollbackStatus>,
    /// The progress among the tenants that were serving.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waves: Option<waves::RecoveryWaves>,
    /// When the restore started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// The estimate of when every Site will be done. Unset if the Restore has finished
    /// or there is no data for an estimate. See `estimateBasis`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_completion_time: Option<Time>,
    /// That estimate, with a margin of half the remaining time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_later_than_time: Option<Time>,
    /// The data that the estimates are based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate_basis: Option<EstimateBasis>,
    /// The estimated time at which the last Site completes each stage: `Queue`, `Create`,
    /// `WaitForReady` and `Verify`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["stage"])
    )]
    pub stages: Vec<StageEstimate>,
    /// When the restore finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}
