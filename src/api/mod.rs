//! The custom resources of Reprieve, for Rust programs.
//!
//! No struct or enum here ever gains a member, so struct literals and exhaustive matches keep compiling.
//! Fields of later releases are ignored when an object is read, and `replace` would drop them. Use `patch`
//! to change an object, and `DynamicObject` to reach such fields.

// The operator and the CRDs use `kinds`. Before a type there gains a member, copy its released form to
// `frozen`, with every type that contains it. `tests/api_compat` does not compile until that is done.

#![deny(missing_docs)]

mod frozen;

pub use self::frozen::conditions::Conditions;
pub use self::frozen::deletion::{
    DeletionPolicy, DeletionPolicySpec, DeletionRequest, DeletionRequestStatus, Plan, PlanHead,
};
pub use self::frozen::restore::{
    DryRunReport, ReportedBackup, Restore, RestoreData, RestoreSource, RestoreSpec, RestoreStatus,
    RollbackStatus, RollbackVolume,
};
pub use self::frozen::site::{Site, SiteStatus};
// `words` is the released name of this module.
pub use crate::kinds::format as words;
pub use crate::kinds::released::{
    CONDITIONS, ConditionType, KindConditions, Reason, condition_reasons,
};
pub use crate::kinds::{
    AfterRestoreHook, Alertmanager, Alerts, App, AppSpec, AppState, AppStatus, AppliedObject,
    Approval, Audience, Backup, BackupData, BackupPurpose, BackupRequirement, BackupSchedule,
    BackupSpec, BackupStatus, BlastRadius, CRD_FILES, Cancellation, ChangedObjects, ClaimContent,
    ClaimRule, CloudEvents, Condition, ConditionStatus, Consistency, Contact, CopyContent,
    CopyState, DataCopy, DataSource, Deletion, DeletionPhase, DeletionPolicyStatus,
    DeletionRequestSpec, Delivery, DrillOutcome, DrillRun, DrillSample, DrillSource, DrillStage,
    DrillState, DrillStrategy, DrillTrigger, DrilledArchive, Email, EntityPhase, Environment,
    Erased, EstimateBasis, ExternalKind, ExternalResource, HeldBackup, Hook, HookMetadata,
    HookState, HookStatus, HookTemplate, Hooks, Inventory, LastBackup, LastDrill, LastRestore,
    LegalHold, LegalHoldStatus, ManifestFailure, MessageEvent, MessageTemplate, NamespaceRef,
    NotProved, Notifier, NotifierSpec, NotifierStatus, ObjectCounts, ObjectOutcome, ObjectRef,
    ObjectSelector, OnConflict, OnHookError, OutcomeCount, Override, PlanApp, PlanApplied,
    PlanBackup, PlanEntity, PlanServed, PlanSite, PlanTotals, Progress, Protection, Provider,
    Quarantine, QuietTime, Quorum, RESTORE_STOPPED, ReadVersions, Refusal, RefusalCount, Rejection,
    ReportOptions, ReportType, ReportedObject, RequestAction, RequestState, RestoreDrill,
    RestoreDrillSpec, RestoreDrillStatus, RestoreFailure, RestoreHooks, RestoreIds, RestoreStore,
    RestoredVolume, Retention, RetentionWindow, Rollback, RollbackClaim, RollbackStage, Rolling,
    SiteCounts, SiteData, SiteDrill, SiteRef, SiteRestore, SiteSpec, SiteState, Slack,
    SnapshotState, SnapshotStatus, StageEstimate, StatusRule, StoredVolume, Target, TargetKind,
    Tenant, Time, UnexpectedDelete, Unreachable, VerifiedSite, VolumeProtection, VolumeSource,
    Wave, Waves, WithoutSnapshot, crds, format, names,
};
