//! Conditions that follow the Kubernetes API conventions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reason::Reason;
use super::time::Time;

/// The status of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    /// The condition is met.
    True,
    /// The condition is not met.
    False,
    /// The operator cannot determine whether the condition is met.
    Unknown,
}

macro_rules! condition_types {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The condition types that Reprieve's kinds report.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub enum ConditionType { $($(#[doc = $doc])+ $name,)+ }

        impl ConditionType {
            /// Returns the name of the type as it appears in `status.conditions`.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }
        }
    };
}

condition_types! {
    /// The object is working as specified.
    Ready,
    /// A request for the Site's tenant would reach a ready Pod. `status.serving` has the details.
    Serving,
    /// The operator is working on the object (abnormal-true, as in kstatus).
    Reconciling,
    /// The operator cannot continue without intervention (abnormal-true, as in kstatus).
    Stalled,
    /// The operation completed successfully.
    Succeeded,
    /// Gate 1: every ID exists, has the declared kind, and is in no other open request.
    ScopeValid,
    /// Gate 2: the number of entities is within the limits of the request and the policy, including
    /// the hard limit.
    WithinBlastRadius,
    /// Gate 3: the admission policies are enforced and unchanged.
    GuardInPlace,
    /// Gate 4: a quorum of distinct users has approved the current digest.
    Approved,
    /// Gate 5: every entity has a verified backup that matches its live state.
    BackedUp,
    /// Gate 6: the retention window has elapsed on the clocks of both the operator and the API
    /// server.
    RetentionElapsed,
    /// Gate 7: no unexpected alert is firing, and Alertmanager is healthy.
    AlertsClear,
    /// The written data was read back, and every digest and count matched.
    Verified,
    /// A drill restored the Backup into scratch namespaces and verified it. On a RestoreDrill, this
    /// applies to every Site of the last run.
    Drilled,
    /// The archive is encrypted, so reading it requires a key.
    Encrypted,
    /// The Site is backed up on its schedule.
    BackupScheduled,
    /// A dry run showed that the Jobs of the Site's hooks can be created.
    HooksValid,
    /// Every contact of the Site's tenant is a usable address.
    ContactsValid,
    /// The Site has a backup schedule, and its newest verified backup is recent enough.
    BackupCurrent,
    /// A backup lacks much of an earlier backup, which is therefore held (abnormal-true).
    LossDetected,
    /// The data of the Site's volumes was restored. This condition is present only while it is
    /// `False`.
    DataRestored,
    /// Every CSI snapshot of the Backup can be restored.
    SnapshotsReady,
    /// Every PVC and dump of the Backup is in the backup store.
    DataStored,
    /// No Pod of the held entities is running. This condition is informational and blocks nothing.
    Quarantined,
    /// The PVCs of each Pod were saved at one instant. This condition is informational, and is present
    /// only while it is `False`.
    VolumesConsistent,
    /// The Backup waits for its turn at the snapshots or the movers. This condition is present only while it is `True`.
    Queued,
    /// The recycle bin has the volume of a deleted PVC of the Site (abnormal-true).
    VolumesInBin,
    /// The circuit breaker has tripped. It is present while the breaker is on or tripped.
    Tripped,
    /// A dry run has shown that a freeze refuses deletions. It is present in the mode `Freeze` and during a freeze.
    FreezeWorks,
    /// A Site under a legal hold is backed up, and its volumes are retained. The message names what is not preserved.
    LegalHoldInForce,
    /// An approved request for the Site or one of its Apps waits for its date. It is `False` if a request awaits approval, or was lost.
    DeletionScheduled,
    /// The recycle bin retains the Site's volumes and records its deletions, as the policy asks. This condition is present
    /// only while it is `False`.
    Protected,
    /// In the guard's mode `Warn`, all namespaces of the Site were deleted, and the Site is removed unless you undo that. This
    /// condition is present only while it is `True`.
    Retiring,
    /// The operator can process the object. This condition is present only while it is `False`, and has the error.
    Reconciled,
}

/// One aspect of the observed state of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The type of the condition. Example: `Ready`.
    #[serde(rename = "type")]
    pub type_: String,
    /// The status of the condition: `True`, `False` or `Unknown`.
    pub status: ConditionStatus,
    /// The `metadata.generation` that the condition is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When `status` last changed.
    pub last_transition_time: Time,
    /// A machine-readable, CamelCase reason for the status. Example: `EntityTypeMismatch`.
    pub reason: String,
    /// A human-readable message with the details and, where possible, the fix.
    #[serde(default)]
    pub message: String,
}

/// The conditions of an object, with at most one of each type.
pub trait Conditions {
    /// Returns the condition of this type.
    fn get(&self, type_: ConditionType) -> Option<&Condition>;

    /// Returns whether the condition of this type is present and `True`.
    fn is_true(&self, type_: ConditionType) -> bool {
        self.get(type_).is_some_and(|c| c.status == ConditionStatus::True)
    }

    /// Sets a condition. `lastTransitionTime` changes only when the status changes.
    fn set(
        &mut self,
        type_: ConditionType,
        status: ConditionStatus,
        reason: Reason,
        message: impl Into<String>,
        generation: Option<i64>,
        now: Time,
    );

    /// Removes the condition of this type. kstatus treats a missing `Reconciling` or `Stalled`
    /// condition as `False`.
    fn unset(&mut self, type_: ConditionType);

    /// Whether the condition already has this reason, for this generation of the spec.
    fn reports(&self, type_: ConditionType, reason: Reason, generation: Option<i64>) -> bool {
        self.get(type_)
            .is_some_and(|it| it.reason == reason.as_str() && it.observed_generation == generation)
    }

    /// Sets an abnormal-true condition to `True` with this reason and message, or removes it.
    fn set_abnormal(
        &mut self,
        type_: ConditionType,
        why: Option<(Reason, &str)>,
        generation: Option<i64>,
        now: Time,
    ) {
        match why {
            Some((reason, message)) => {
                self.set(type_, ConditionStatus::True, reason, message, generation, now);
            }
            None => self.unset(type_),
        }
    }
}

/// This leaves room for a command that names 1,000 Sites.
const MAX_MESSAGE_BYTES: usize = 96 * 1024;

impl Conditions for Vec<Condition> {
    fn get(&self, type_: ConditionType) -> Option<&Condition> {
        self.iter().find(|c| c.type_ == type_.as_str())
    }

    fn set(
        &mut self,
        type_: ConditionType,
        status: ConditionStatus,
        reason: Reason,
        message: impl Into<String>,
        generation: Option<i64>,
        now: Time,
    ) {
        let last_transition_time = match self.get(type_) {
            Some(old) if old.status == status => old.last_transition_time,
            _ => now,
        };
        let new = Condition {
            type_: type_.as_str().to_owned(),
            status,
            observed_generation: generation,
            last_transition_time,
            reason: reason.as_str().to_owned(),
            message: super::format::displayed(&message.into(), MAX_MESSAGE_BYTES),
        };
        match self.iter_mut().find(|c| c.type_ == new.type_) {
            Some(old) => *old = new,
            None => self.push(new),
        }
    }

    fn unset(&mut self, type_: ConditionType) {
        self.retain(|c| c.type_ != type_.as_str());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::DateTime;

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let at = |s| Time::from(DateTime::from_timestamp(s, 0).unwrap());
        let mut all: Vec<Condition> = vec![];
        all.set(ConditionType::Ready, ConditionStatus::False, Reason::Progressing, "", None, at(1));
        all.set(ConditionType::Ready, ConditionStatus::False, Reason::Stalled, "", None, at(2));
        assert_eq!(all.get(ConditionType::Ready).unwrap().last_transition_time, at(1));
        all.set(ConditionType::Ready, ConditionStatus::True, Reason::Ready, "", None, at(3));
        assert_eq!(all.get(ConditionType::Ready).unwrap().last_transition_time, at(3));
        assert_eq!(all.len(), 1);
    }
}
