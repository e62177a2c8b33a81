//! The API of Reprieve: its kinds, CEL rules, printer columns and reasons.
//!
//! Every name that users read or write is defined here. This module does no I/O and makes no
//! decisions, so it must not use a client, a runtime or a clock.

#![deny(missing_docs)]

mod app;
mod backup;
pub(crate) mod check;
mod condition;
mod condition_reasons;
pub(crate) mod crds;
mod data;
mod deletion;
pub mod format;
mod history;
mod hook;
pub(crate) mod legal_hold;
pub mod names;
pub(crate) mod notifier;
pub(crate) mod nullable;
mod reason;
mod references;
pub(crate) mod restore;
pub mod saved;
mod serving;
mod site;
mod snapshots;
mod time;
mod volumes;

pub use app::{App, AppSpec, AppState, AppStatus, AppliedObject, ManifestFailure};
pub use backup::{
    Backup, BackupPurpose, BackupSpec, BackupStatus, ChangedObjects, HeldBackup, Protection,
    ReadVersions, SiteRef, VolumeProtection,
};
pub use condition::{Condition, ConditionStatus, ConditionType, Conditions};
pub use condition_reasons::{CONDITIONS, KindConditions, condition_reasons};
pub(crate) use crds::with_defaults;
pub use crds::{CRD_FILES, crds};
pub use data::{BackupData, CopyContent, CopyState, DataCopy, StoredVolume};
pub use deletion::adoption::AdoptionRule;
pub use deletion::backups::{BackupOnChange, KeepBackups};
pub use deletion::bin::RecycleBin;
pub use deletion::breaker::{Breaker, BreakerMode, Unfreeze};
pub use deletion::plan::{
    EntityPhase, ExternalResource, Plan, PlanApp, PlanApplied, PlanEntity, PlanHead, PlanServed,
    PlanSite, PlanTotals, Refusal, RefusalCount, RequestAction, TargetKind,
};
pub use deletion::policy::{
    Alertmanager, Alerts, BackupRequirement, BlastRadius, DeletionPolicy, DeletionPolicySpec,
    DeletionPolicyStatus, Environment, ExternalKind, Quarantine, Quorum, Retention, Rolling, Waves,
};
pub use deletion::request::{
    Approval, Cancellation, DeletionRequest, DeletionRequestSpec, DeletionRequestStatus, Erased,
    Override, Progress, Rejection, RequestOverview, RequestState, RetentionWindow, Target, Wave,
};
pub use deletion::stateful::StatefulKind;
pub use history::{Period, SiteHistory};
pub use hook::{
    AfterRestoreHook, Hook, HookMetadata, HookState, HookStatus, HookTemplate, Hooks, OnHookError,
    RestoreHooks,
};
pub use legal_hold::{LegalHold, LegalHoldStatus};
pub use notifier::contact::Contact;
pub(crate) use notifier::contact::mailbox;
pub use notifier::{
    Audience, CloudEvents, Delivery, Email, MessageEvent, MessageTemplate, Notifier, NotifierSpec,
    NotifierStatus, Provider, QuietTime, Slack, Unreachable,
};
pub use reason::Reason;
pub use references::{NamespaceRef, ObjectRef, PlanBackup};
pub use restore::claims::{ClaimResult, ClaimSource, VolumeRestore};
pub(crate) use restore::command::{Command, UndoFlags};
pub use restore::data::{
    DataSource, RestoreData, Rollback, RollbackClaim, RollbackPrimary, RollbackStage,
    RollbackState, RollbackStateObject, RollbackStatus, RollbackVolume, RollbackWait,
};
pub use restore::drill::{
    DrillOutcome, DrillRun, DrillSample, DrillStage, DrillState, DrillStrategy, DrillTrigger,
    RestoreDrill, RestoreDrillSpec, RestoreDrillStatus,
};
pub use restore::dry_run::{
    DryRunReport, FileQuery, ObjectOutcome, OutcomeCount, PlannedObjects, PlannedSites,
    ReportOptions, ReportType, ReportedBackup, ReportedObject, TenantConsent,
};
pub(crate) use restore::entry_id::EntryId;
pub use restore::health::{
    Accident, FleetHealth, HealthCount, HealthState, NextStep, TenantHealth,
};
pub use restore::report::{
    EstimateBasis, MissingObjects, NotProved, ObjectCounts, RestoreFailure, SiteCounts, SiteDrill,
    StageEstimate, Subject, VerifiedSite,
};
pub use restore::timeline::{
    ChangedValue, Timeline, TimelineAction, TimelineBackup, TimelineEntry, TimelineGap,
    TimelineObjects, TimelineOutage, TimelineScope, Undone,
};
pub use restore::undo::{ObjectGroup, UndoReport, UndoSource};
pub use restore::waves::{CausedOutage, RecoveryWaves, WatchedTenant};
pub use restore::{
    DrillSource, DrilledArchive, ObjectSelector, OnConflict, Restore, RestoreIds, RestoreSource,
    RestoreSpec, RestoreStatus, RestoreStore,
};
pub use serving::{Outage, Reach, Serving, TenantAlert};
pub(crate) use site::default_keep_seconds;
pub use site::{
    BackupSchedule, Deletion, DeletionPhase, Inventory, LastBackup, LastDrill, LastRestore,
    PolicyPeriod, RESTORE_STOPPED, Site, SiteRestore, SiteSpec, SiteState, SiteStatus, StatusRule,
    Tenant, UnexpectedDelete,
};
pub use snapshots::{Consistency, SiteData, SnapshotState, SnapshotStatus, WithoutSnapshot};
pub use time::Time;
pub use volumes::{ClaimContent, ClaimRule, RestoredVolume, VolumeSource, matches_pattern};
