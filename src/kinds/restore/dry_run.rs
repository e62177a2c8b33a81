//! The reports that a Restore with `spec.dryRun` writes instead of restoring.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::claims::ClaimSource;
use crate::kinds::time::Time;

/// Selects a report about the backups of one Site.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.files) == (self.type == 'Files')").message("set files for the type Files, and for no other"))]
pub struct ReportOptions {
    /// `Backups` lists the catalogue up to `source.sites.atTime`, newest first and at most 1000
    /// entries. `Diff` compares the backup at that time with the Site, or with another backup. With
    /// `source.store`, `Backups` lists the newest backup of each Site. `Files` lists or finds files in the copies of PVCs.
    #[serde(rename = "type")]
    pub type_: ReportType,
    /// For `Diff`, the name of the backup to start from. It replaces `source.sites.atTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub from_backup: Option<String>,
    /// For `Diff`, the name of the backup to compare with, instead of the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub to_backup: Option<String>,
    /// For `Diff`, compares with the newest backup at or before this time, instead of the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_time: Option<Time>,
    /// For `Files`, what to look for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<FileQuery>,
}

/// A directory to list, or a pattern to find, in the copies of PVCs.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.directory) || !has(self.pattern)").message("set only one of directory and pattern"))]
pub struct FileQuery {
    /// The age public key to which the result is encrypted, because file names are the tenant's data. Create one
    /// with `age-keygen -pq`.
    #[schemars(length(max = 2048))]
    pub recipient: String,
    /// The only PVC to look into, as `namespace/name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 317))]
    pub claim: Option<String>,
    /// The directory to list in the backup at `source.sites.atTime`, relative to the root of the volume. Defaults
    /// to that root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub directory: Option<String>,
    /// A name to find in all backups up to that time, or a path if it has a slash. `*` matches any characters of a
    /// name. Example: `invoice-*.pdf`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub pattern: Option<String>,
}

/// The type of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReportType {
    /// The backups of the Site in the store.
    Backups,
    /// The objects that are missing, changed or new since a backup.
    Diff,
    /// The files in the copies of its PVCs.
    Files,
}

/// The result of a dry run. It names objects and fields, and has only the values that a timeline has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DryRunReport {
    /// The number of objects by kind and outcome. The counts are complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<OutcomeCount>,
    /// At most 600 objects of a diff. Unchanged objects are only counted. Without `include`, at most 20 are
    /// listed for each kind and outcome. The objects of a plan are in `status.undo.groups`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<ReportedObject>,
    /// The listed or compared backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<ReportedBackup>,
    /// The result of a report of the type `Files`: JSON in an age file, encoded in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
    /// The number of older backups that are not listed.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub older_backups: i64,
    /// The number of serving Sites in which the plan stops or restarts a workload.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub interrupted_sites: i64,
    /// The number of serving Sites from which the plan removes objects.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub reduced_sites: i64,
    /// The number of tenants that are changed only with the digest: those of a rollback, and those without a symptom in an undo.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub consent_count: i64,
    /// The first 20 of those in an undo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consent: Vec<TenantConsent>,
    /// The size of the new volumes of a rollback. They come on top of the current ones, which are kept.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub extra_bytes: i64,
    /// Identifies the writes of the plan, for `spec.confirmPlan`. A refused rollback has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The plans of the Sites. Those that are alike share an item, and so do all beyond the first 50 items.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<Vec<PlannedSites>>,
}

impl DryRunReport {
    /// For example, `Create: 3, Unchanged: 11`.
    pub(crate) fn totals(&self) -> String {
        let total = |same: &[OutcomeCount]| {
            format!("{:?}: {}", same[0].outcome, same.iter().map(|it| it.count).sum::<i64>())
        };
        Vec::from_iter(self.counts.chunk_by(|a, b| a.outcome == b.outcome).map(total)).join(", ")
    }
}

/// A tenant that shows no symptom, and that an undo would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantConsent {
    /// The name of the Site.
    pub site: String,
    /// Why it needs its own consent. Example: `has later work`.
    pub cause: String,
    /// What the undo would do to its objects, in up to five lines.
    pub values: Vec<String>,
    /// Its entries since the undone ones, newest first and in up to five lines.
    pub later_work: Vec<String>,
}

/// Sites with the same plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedSites {
    /// The number of Sites.
    pub site_count: i64,
    /// The names of the first 20.
    pub sites: Vec<String>,
    /// What would be written or refused in each.
    pub objects: Vec<PlannedObjects>,
    /// Where the data of their PVCs would come from.
    pub sources: Vec<ClaimSource>,
    /// The time of the oldest copy or snapshot among those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_time: Option<Time>,
    /// For a rollback, the longest time that one of them has worked since the data that it gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up_seconds: Option<i64>,
}

/// The objects of one kind with one outcome in the plan of a Site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedObjects {
    /// The outcome.
    pub outcome: ObjectOutcome,
    /// The kind, with its API group.
    pub kind: String,
    /// The number of objects.
    pub count: i64,
    /// The name of the only one, if that is the same in all these Sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// What a restore would do with an object, or how the object differs from a backup.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ObjectOutcome {
    /// A restore would fail for the object.
    Refuse,
    /// A restore would create the object.
    Create,
    /// A restore would overwrite the object with its version in the backup.
    Revert,
    /// A restore would run this hook.
    Run,
    /// A restore would restart the workload, or replace the Pod.
    Restart,
    /// A restore would neither create nor change the object.
    Skip,
    /// The object was deleted after the backup.
    Missing,
    /// The object differs from the backup.
    Changed,
    /// The object was created after the backup.
    New,
    /// An undo would save the object, and then delete it.
    Remove,
    /// The object matches the backup.
    Unchanged,
}

/// The number of objects of one kind with one outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutcomeCount {
    /// The kind, with its API group. Example: `Deployment.apps`.
    pub kind: String,
    /// The outcome.
    pub outcome: ObjectOutcome,
    /// The number of objects.
    pub count: i64,
}

/// An object in a diff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReportedObject {
    /// The object, as `Kind.group/namespace/name`.
    pub object: String,
    /// The outcome.
    pub outcome: ObjectOutcome,
    /// The fields that differ.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A backup in the store's catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReportedBackup {
    /// The name of the backup.
    pub name: String,
    /// The name of its Site.
    pub site: String,
    /// The ID of its Site.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site_id: String,
    /// Why the backup may not be restorable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// When the backup was taken.
    pub time: Time,
    /// The number of objects.
    pub objects: i64,
    /// The size of its volume data and dumps in the store, in bytes.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub data_bytes: i64,
    /// The size of everything that the store has of its Site, in bytes. In a list of more than 50 Sites, it can be six
    /// hours old, or unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_bytes: Option<i64>,
    /// The objects and volumes of the previous backup that this one lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// The backup is kept at least until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
    /// True if the backup does not expire, because of a loss or a legal hold.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Why the backup is kept: `Retention`, `Daily`, `Weekly`, `Monthly`, `LastBackup`, `Loss`, `LegalHold`,
    /// `DeletionRequest`, `SharedArchive` or `Unreadable`. It is `Expired` if none of these applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_for: Vec<String>,
}
