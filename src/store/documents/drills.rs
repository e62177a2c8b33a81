//! Drill results in the store: the immutable evidence of each run, for auditors, and the last drill
//! of each archive. The latter is stored here because Backup objects are short-lived.

use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::{DrillRun, DrillStrategy, NotProved, RestoreFailure, Time};
use crate::store::archive::format::Identity;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/drill/v1";
pub const DRILLED_FORMAT: &str = "reprieve.dev/drilled/v1";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrillEvidence {
    pub format: String,
    pub operator: String,
    pub drill: String,
    pub drill_uid: String,
    /// The UID of the run's Restore, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_uid: Option<String>,
    /// How the sample was chosen. Unset if the drill named its Backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strategy: Option<DrillStrategy>,
    /// The user who started the run by creating the drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<String>,
    /// Whether the restored Sites were kept for people to read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inspection: bool,
    /// When the evidence was written, after the scratch namespaces were deleted.
    pub time: Time,
    /// The run's outcome, reason, counts and timings, and what it did not verify.
    pub run: DrillRun,
    pub sites: Vec<DrilledSite>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrilledSite {
    pub site: Identity,
    pub backup: String,
    pub location: String,
    pub digest: String,
    pub archived_objects: i64,
    /// Whether every object that the drill restores was created, read back and equal to the
    /// archive.
    pub verified: bool,
    pub compared_objects: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_milliseconds: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_milliseconds: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_proved: Vec<NotProved>,
    /// The failures that the Restore reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RestoreFailure>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrilledBackup {
    pub format: String,
    pub site: Identity,
    pub backup: String,
    pub location: String,
    pub digest: String,
    pub time: Time,
    /// Whether the archive was restored, read back and found equal.
    #[serde(default = "yes")]
    pub verified: bool,
    pub evidence: String,
}

/// Earlier versions wrote this document only for verified archives.
fn yes() -> bool {
    true
}

impl Store {
    /// Writes the evidence of a run unless it exists. Returns the stored evidence.
    pub async fn record_drill(
        &self,
        evidence: &DrillEvidence,
    ) -> Result<DrillEvidence, StoreError> {
        let DrillEvidence { drill, drill_uid, run, .. } = evidence;
        self.put_once(&layout::drill_run(drill, drill_uid, &run.name), evidence).await
    }

    pub async fn drill_runs(&self) -> Result<Documents<DrillEvidence>, StoreError> {
        self.documents(layout::DRILL_RUNS).await
    }

    /// Records the latest drill of an archive, replacing the previous record.
    pub async fn record_drilled(&self, drilled: &DrilledBackup) -> Result<(), StoreError> {
        let location = layout::drilled(&drilled.site.id, &drilled.location);
        self.overwrite_document(&location, drilled).await
    }

    pub async fn drilled(&self) -> Result<Documents<DrilledBackup>, StoreError> {
        self.documents(layout::DRILLED).await
    }
}
