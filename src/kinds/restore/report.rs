//! The progress and results of a Restore: counts, estimates, failures and verified Sites.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::format::with_command;
use crate::kinds::reason::Reason;
use crate::kinds::references::NamespaceRef;
use crate::kinds::time::Time;

/// The data that an estimate is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EstimateBasis {
    /// The number of finished Sites of this Restore that were measured.
    pub sites_of_this_run: i64,
    /// The number of Sites from earlier Restores and drills whose timings are in the backup store.
    pub sites_of_earlier_runs: i64,
    /// A human-readable description of the basis, or of why there is no estimate yet.
    pub message: String,
}

/// The estimated completion time of a stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StageEstimate {
    /// The stage: `Queue`, `Create`, `WaitForReady` or `Verify`.
    pub stage: String,
    /// The estimate.
    pub estimated_completion_time: Time,
    /// The estimate, with a margin of half the remaining time.
    pub no_later_than_time: Time,
}

/// A Site that was restored and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VerifiedSite {
    /// The name of the Site.
    pub name: String,
    /// The UID of the restored Site, which distinguishes it from a later Site with the same name.
    pub uid: String,
    /// The restored namespaces, with their new UIDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub namespaces: Vec<NamespaceRef>,
    /// The number of objects that were read back and match the backup.
    pub objects: i64,
    /// The number of objects that could not be restored. The rest of the Site is in service.
    /// Omitted if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub left_out: i64,
    /// How many of those only ask for a check of data that is not from one instant. Omitted if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub unchecked: i64,
    /// The results of a drill. Unset for other restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<SiteDrill>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) fn is_none(number: &i64) -> bool {
    *number == 0
}

/// The results of a drill for a Site that was restored and verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteDrill {
    /// The time taken to create all objects, in milliseconds.
    pub create_milliseconds: i64,
    /// The time taken to read back and compare all objects, in milliseconds.
    pub verify_milliseconds: i64,
    /// What the drill did not test, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_proved: Vec<NotProved>,
}

/// Something that a drill skipped or changed to avoid effects outside its scratch namespaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NotProved {
    /// The kind of object, or the part of an object, that was not tested. Example:
    /// `Ingress.networking.k8s.io`.
    pub what: String,
    /// The number of affected objects.
    pub objects: i64,
    /// A human-readable explanation.
    pub why: String,
}

/// The number of Sites in each stage of a Restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteCounts {
    /// The total number of Sites.
    pub total: i64,
    /// The number of Sites that have not started.
    pub queued: i64,
    /// The number of Sites in progress.
    pub restoring: i64,
    /// The number of Sites that were restored and verified.
    pub verified: i64,
    /// The number of Sites that could not be restored completely. See `failures`.
    pub failed: i64,
    /// The number of failed Sites that are in service without some of their objects. Omitted if
    /// zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub incomplete: i64,
}

/// The object counts of a Restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectCounts {
    /// The number of objects in the backups.
    pub total: i64,
    /// The number of restored objects.
    pub done: i64,
}

/// Something that could not be restored, or that differs from the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFailure {
    /// The name of the Site. Empty if the Site is unknown or the entry is not about a Site. See
    /// `object`.
    pub site: String,
    /// The object, as `<apiVersion> <Kind> <namespace>/<name>`, or a requested ID or a file in the
    /// backup store. Unset if the entry is about the whole Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// A machine-readable, CamelCase reason.
    pub reason: String,
    /// A human-readable description.
    pub message: String,
    /// The object in `object`, if that is one of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
    /// The command that `message` asks for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// An object of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    /// The kind, with its API group. Example: `Deployment.apps`.
    pub kind: String,
    /// The namespace. Unset for a cluster-scoped object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name.
    pub name: String,
}

impl RestoreFailure {
    /// Whether the data is back, but may not be from one instant.
    pub fn asks_for_a_check(&self) -> bool {
        self.reason == Reason::SavedSeparately.as_str()
    }

    pub(crate) fn with_command(self, command: Option<impl ToString>) -> Self {
        Self { command: command.map(|it| it.to_string()), ..self }
    }

    /// Returns the message with its command.
    pub(crate) fn in_words(&self) -> String {
        with_command(&self.message, self.command.as_deref())
    }
}

/// The cluster-scoped objects that the backups refer to, and that the cluster lacks. The operator does not create them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingObjects {
    /// The first 100, as `Kind.group/name`.
    pub objects: Vec<String>,
    /// Their manifests in YAML, for an administrator to review and create. A binding has only the Site's subjects,
    /// and no class is marked as the default.
    pub manifests: String,
    /// The number of objects that `manifests` lacks, because it has at most 600 KB, or because their copy is unreadable.
    #[serde(default, skip_serializing_if = "is_none")]
    pub without_manifest: i64,
}
