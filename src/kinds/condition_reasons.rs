//! The conditions of each kind and their possible reasons. `docs/reference/` is generated from this
//! table, and tests compare it with what the operator writes.

use super::condition::ConditionType;
use super::reason::Reason;

macro_rules! conditions {
    ($($kind:literal { $($type_:ident: $($reason:ident)+;)+ })+) => {
        /// The conditions of a kind, each with its reasons.
        pub type KindConditions = (&'static str, &'static [(ConditionType, &'static [Reason])]);

        /// The conditions of every kind.
        pub const CONDITIONS: &[KindConditions] =
            &[$(($kind, &[$((ConditionType::$type_, &[$(Reason::$reason),+])),+])),+];

        /// Returns the possible reasons of a kind's condition. The result is empty if the kind does not
        /// have the condition.
        pub fn condition_reasons(kind: &str, condition: &str) -> &'static [Reason] {
            let conditions = CONDITIONS.iter().filter(|(of, _)| *of == kind).flat_map(|(_, all)| *all);
            let mut named = conditions.filter(|(type_, _)| type_.as_str() == condition);
            named.next().map_or(&[], |(_, reasons)| *reasons)
        }
    };
}

conditions! {
    "Site" {
        Ready: Ready OwnerGone DiskMissing Progressing DuplicateId PolicyNotFound AccountChanged
            NamespaceNotAdoptable NamespaceTerminating NamespaceLost AwaitingRestore StoreUnavailable
            PendingDeletion UnexpectedDelete Recreating Restoring RestoreStopped ClaimTerminating;
        Serving: TenantServing TenantAtRisk TenantDown TenantAsleep TenantUnknown PendingDeletion;
        BackupScheduled: Scheduled Suspended InvalidSchedule EntityNotActive ClocksDisagree BackupFailed;
        BackupCurrent: BackupCurrent AwaitingFirstBackup BackupOverdue NoSchedule;
        LossDetected: ObjectsLost VolumeLost RestoreIncomplete;
        DataRestored: DiskMissing;
        HooksValid: HooksValid InvalidHook;
        ContactsValid: ContactsValid InvalidContact;
        Reconciling: Progressing StoreUnavailable;
        Stalled: DiskMissing DuplicateId PolicyNotFound AccountChanged NamespaceNotAdoptable NamespaceTerminating
            NamespaceLost ClaimTerminating;
        VolumesInBin: VolumeInBin;
        LegalHoldInForce: LegalHold Progressing BackupFailed EntityNotActive LegalHoldOmitted;
        DeletionScheduled: Scheduled AwaitingApprovals ScheduledRequestLost;
        Protected: VolumeNotRetained JournalStalled;
        Retiring: NamespacesDeleted RetirementDue;
        Reconciled: ReconcileFailed;
    }
    "App" {
        Ready: Ready Progressing ObjectsNotReady InvalidManifest ApplyFailed Forbidden NotOwned
            FieldContested AccountMissing DuplicateId NoSite NamespaceTerminating NamespaceLost
            AwaitingRestore PendingDeletion UnexpectedDelete Recreating Restoring RestoreStopped VolumeInBin;
        Reconciling: Progressing ObjectsNotReady;
        Stalled: InvalidManifest ApplyFailed Forbidden NotOwned FieldContested AccountMissing DuplicateId
            NoSite NamespaceTerminating NamespaceLost VolumeInBin;
        Reconciled: ReconcileFailed;
    }
    "DeletionRequest" {
        ScopeValid: ScopeValid EntityTypeMismatch UnknownId AmbiguousId InOtherRequest EntityNotActive
            SeveralPolicies PolicyNotFound PlanTooLarge PlanChanged PurgedBefore LegalHold InvalidDate NotPurged
            InvalidNamespace;
        WithinBlastRadius: WithinLimits BlastRadiusExceeded OverrideRequired OverrideNotNeeded
            RetentionOutOfBounds RollingLimitReached LedgerUnavailable PolicyNotFound;
        GuardInPlace: GuardInPlace GuardMissing GuardChanged Frozen GuardInWarnMode;
        Approved: QuorumReached NotConfirmed AwaitingApprovals;
        BackedUp: BackupsVerified WaitingForEarlierGate BackingUp VolumeNotRetained BackupFailed
            BackupOutdated ComparisonFailed StoreUnavailable DrillPending DrillFailed DrillOverdue
            BackupUnreadable ExternalNotRetained WaitingForSnapshots DataNotStored;
        RetentionElapsed: WindowPassed WaitingForEarlierGate WindowNotBegun WindowRunning ClocksDisagree;
        AlertsClear: AlertsClear WaitingForEarlierGate NotConfigured UnexpectedAlert AlertSourceDown
            AlertSourceInvalid AlertSourceRestarted WatchdogMissing InvalidMatcher PolicyNotFound;
        Quarantined: WorkloadsStopped PodsRunning WorkloadsStarted;
        Succeeded: Purged Rejected Expired CancelledByUser CancelledByAlert RequestDeleted PlanChanged
            PurgedBefore EntityTypeMismatch UnknownId AmbiguousId InOtherRequest EntityNotActive
            SeveralPolicies PolicyNotFound PlanTooLarge BlastRadiusExceeded OverrideRequired
            OverrideNotNeeded RetentionOutOfBounds LegalHold InvalidDate NotPurged InvalidNamespace
            ReleasedFromReprieve Erased HandledElsewhere CannotMove;
        Reconciling: Progressing;
        Stalled: Stalled WriteRefused HandedOver CannotMove Rejected Expired EntityTypeMismatch UnknownId AmbiguousId
            InOtherRequest EntityNotActive SeveralPolicies PolicyNotFound PlanTooLarge BlastRadiusExceeded
            OverrideRequired OverrideNotNeeded RetentionOutOfBounds LegalHold InvalidDate NotPurged
            InvalidNamespace;
        Reconciled: ReconcileFailed;
    }
    "DeletionPolicy" {
        Ready: Ready NotConfigured InvalidMatcher RuleShadowed;
        Tripped: Armed BreakerPaused TooManySitesHit Frozen;
        FreezeWorks: GuardInPlace FreezeNotEnforced Progressing;
        Reconciled: ReconcileFailed;
    }
    "Backup" {
        Succeeded: Written Progressing HookRunning Restoring ClocksDisagree StoreUnavailable
            DiscoveryFailed SiteNotFound EntityNotActive HookFailed HookTimedOut HookRefused HookLost
            WaitingForSnapshots SnapshotLimitReached SnapshotUnsupported SnapshotFailed CopyingData
            DataUnsupported DataIncomplete;
        Verified: Verified VerifyFailed ArchiveInvalid SnapshotUnsupported SnapshotFailed SnapshotMissing
            DataUnsupported DataIncomplete DataDamaged;
        DataStored: DataStored CopyingData DataUnsupported DataIncomplete DataDamaged DataNotStored;
        SnapshotsReady: SnapshotsReady WaitingForSnapshots SnapshotLimitReached SnapshotUnsupported
            SnapshotFailed SnapshotMissing;
        LossDetected: ObjectsLost VolumeLost RestoreIncomplete;
        Encrypted: Encrypted NotEncrypted;
        Drilled: Drilled DrillFailed;
        Reconciling: Progressing HookRunning Restoring ClocksDisagree StoreUnavailable DiscoveryFailed
            EntityNotActive VerifyFailed WaitingForSnapshots SnapshotLimitReached CopyingData;
        Stalled: SiteNotFound EntityNotActive HookFailed HookTimedOut HookRefused HookLost
            ArchiveInvalid SnapshotUnsupported SnapshotFailed SnapshotMissing DataUnsupported DataIncomplete
            DataDamaged;
        VolumesConsistent: SavedSeparately;
        Queued: CopyingData SnapshotLimitReached;
        Reconciled: ReconcileFailed;
    }
    "Restore" {
        Succeeded: Verified Progressing RequestStillOpen AwaitingHandover HandedOver Restoring StoreUnavailable DiscoveryFailed
            StillTerminating CreateFailed WaitingForReady HookRunning PartiallyFailed CancelledByUser
            NothingToRestore SeveralBackups TimeNotCome ArchiveInvalid WaitingForSnapshots
            AwaitingConfirmation RollingBack RolledBack RollbackRefused RollbackReverted FillingVolumes
            BackingUp DryRun DryRunFailed VolumeRestored PlanChanged TenantDown AwaitingWave ReplicasMayDiverge SavedSeparately;
        Verified: Verified Progressing Restoring StoreUnavailable DiscoveryFailed StillTerminating
            CreateFailed WaitingForReady HookRunning PartiallyFailed CancelledByUser NothingToRestore
            SeveralBackups TimeNotCome ArchiveInvalid WaitingForSnapshots AwaitingConfirmation RollingBack
            RolledBack RollbackRefused RollbackReverted FillingVolumes BackingUp VolumeRestored PlanChanged TenantDown AwaitingWave ReplicasMayDiverge SavedSeparately;
        Reconciling: Progressing RequestStillOpen AwaitingHandover HandedOver Restoring StoreUnavailable DiscoveryFailed
            StillTerminating CreateFailed WaitingForReady HookRunning WaitingForSnapshots
            AwaitingConfirmation RollingBack FillingVolumes BackingUp AwaitingWave;
        Stalled: PartiallyFailed CancelledByUser NothingToRestore SeveralBackups TimeNotCome
            ArchiveInvalid WaitingForReady RollbackRefused RollbackReverted PlanChanged TenantDown ReplicasMayDiverge SavedSeparately;
        Reconciled: ReconcileFailed;
    }
    "RestoreDrill" {
        Ready: Ready Scheduled Suspended Progressing OtherDrillRuns InvalidSchedule;
        Drilled: NotDrilled Drilled DrillFailed DrillTimeout DrillStopped Conflict NothingToRestore
            BackupNotFound BackupNotVerified ArchiveInvalid;
        Stalled: InvalidSchedule;
        Reconciled: ReconcileFailed;
    }
    "Notifier" {
        Ready: Ready Suspended InvalidNotifier InvalidTemplate InvalidSecret DeliveryFailed;
    }
}
