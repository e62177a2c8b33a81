//! The structs and enums of `reprieve::api` in release 66691e3. Never edit this file.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use reprieve::api::*;
use serde_json::Value;

structs! {
    AppSpec { id: String, product: String, manifests: Vec<Value>, service_account_name: String }
    AppStatus { observed_generation: Option<i64>, state: Option<AppState>,
        conditions: Vec<Condition>, objects: Vec<AppliedObject>, failures: Vec<ManifestFailure>,
        deletion: Option<Deletion>, unexpected_delete: Option<UnexpectedDelete> }
    AppliedObject { api_version: String, kind: String, name: String, uid: String,
        waiting_for: Option<String>, orphaned: bool, manifest: Option<String>,
        fields: Option<String> }
    ManifestFailure { index: i64, kind: String, name: String, reason: String, message: String }
    BackupSpec { site_ref: SiteRef, purpose: BackupPurpose, keep_until_time: Option<Time> }
    SiteRef { name: String, uid: Option<String>, id: Option<String> }
    BackupStatus { observed_generation: Option<i64>, conditions: Vec<Condition>,
        site: Option<SiteRef>, location: Option<String>, digest: Option<String>,
        objects: Option<i64>, bytes: Option<i64>, signed_by: Option<String>,
        volumes: Vec<VolumeProtection>, resource_versions: Option<ReadVersions>,
        changed_objects: Option<ChangedObjects>, hooks: Vec<HookStatus>,
        after_snapshot_hooks: Vec<HookStatus>, snapshots: Vec<SnapshotStatus>,
        data: Option<BackupData>, drilled_time: Option<Time>,
        recorded_keep_until_time: Option<Time>, completion_time: Option<Time> }
    ReadVersions { first: String, last: String }
    ChangedObjects { count: i64, first: Vec<String> }
    VolumeProtection { claim: String, protection: Protection, snapshot: Option<String>,
        stored_time: Option<Time> }
    HeldBackup { name: String, time: Time, objects: i64, reason: String, message: String }
    Condition { type_: String, status: ConditionStatus, observed_generation: Option<i64>,
        last_transition_time: Time, reason: String, message: String }
    BackupData { generation: Option<String>, volumes: bool, temporary_snapshots: bool,
        copies: Vec<DataCopy> }
    DataCopy { name: String, volume: Option<String>, state: CopyState,
        consistency: Option<Consistency>, time: Option<Time>, content: Option<CopyContent>,
        message: Option<String> }
    CopyContent { id: String, bytes: i64, files: i64, uploaded_bytes: i64, inventory: Option<String> }
    StoredVolume { claim: String, bytes: i64, time: Time }
    Plan { digest: Option<String>, planned_time: Option<Time>, head: Option<PlanHead>,
        entities: Vec<PlanEntity>, totals: Option<PlanTotals>, refusals: Vec<Refusal>,
        refusal_counts: Vec<RefusalCount> }
    PlanHead { request_uid: String, requested_by: Option<String>, action: Option<RequestAction>,
        not_before_time: Option<Time>, retention_seconds: i64, max_entities: i64,
        expected_alerts: Vec<String>, policy_name: String, policy_uid: Option<String>,
        guard: String, round: Option<i64>, policy: DeletionPolicySpec }
    PlanEntity { kind: TargetKind, id: String, name: String, uid: String, tenant: String,
        priority: i32, namespaces: Vec<NamespaceRef>, apps: Vec<PlanApp>, site: Option<PlanSite>,
        applied: Option<PlanApplied>, objects: i64, bytes: i64, claims: i64, unprotected: i64,
        stored_claims: i64, stored_bytes: i64, backups: i64, disks: Vec<VolumeProtection>,
        external: Vec<ExternalResource>, external_count: i64, paused: i64, runs_on: Vec<String>,
        scratch: Vec<String>, finalizers: Vec<String>, serves: Vec<PlanServed>,
        referenced_by: Vec<String>, last_backup: Option<LastBackup>, last_drill: Option<LastDrill>,
        phase: EntityPhase, wave: Option<i64>, backup: Option<PlanBackup>,
        initial_backup: Option<PlanBackup>, purged_time: Option<Time>,
        approved_digest: Option<String> }
    ExternalResource { object: String, retainable: bool }
    PlanServed { name: String, requests: String, refused: bool }
    PlanApp { id: String, namespace: String, name: String, uid: String }
    PlanSite { name: String, uid: String }
    PlanApplied { count: i64, digest: String }
    PlanTotals { entities: i64, namespaces: i64, apps: i64, objects: i64, bytes: i64 }
    Refusal { id: String, reason: String, message: String }
    RefusalCount { reason: String, count: i64 }
    DeletionPolicySpec { environment: Environment, retention: Retention, blast_radius: BlastRadius,
        quorum: Quorum, backup: BackupRequirement, quarantine: Quarantine, waves: Waves,
        alerts: Option<Alerts>, external_kinds: Vec<ExternalKind> }
    ExternalKind { group: String, kind: Option<String>, annotation: Option<String>,
        field: Option<String>, value: Option<String> }
    Waves { first: i64, max_percent: i64, pause_seconds: i64 }
    Retention { minimum_seconds: i64, default_seconds: i64, maximum_seconds: i64 }
    BlastRadius { max_entities: i64, hard_max_entities: i64, rolling: Rolling }
    Rolling { window_seconds: i64, max_entities: i64, max_percent: i64 }
    Quorum { approvals: i64, override_approvals: i64, expires_after_seconds: i64,
        approver_pattern: Option<String> }
    BackupRequirement { keep_seconds: i64, drill_before_purge: bool,
        drilled_within_seconds: Option<i64>, max_age_seconds: Option<i64>, snapshots: bool,
        store_data: bool, data_before_purge: bool }
    Alerts { alertmanager: Alertmanager, matchers: Vec<String>, scope: Vec<String>,
        ignore: Vec<String>, ignore_inhibited_info: bool, watchdog: String,
        watchdog_matchers: Vec<String>, min_uptime_seconds: Option<i64> }
    Alertmanager { url: String, timeout_seconds: i64, secret_ref: Option<ObjectRef> }
    DeletionPolicyStatus { observed_generation: Option<i64>, conditions: Vec<Condition> }
    DeletionRequestSpec { target: Target, action: Option<RequestAction>,
        namespaces: Option<Vec<String>>, not_before_time: Option<Time>, reason: String,
        tenant_message: Option<String>, ticket: Option<String>, max_entities: Option<i64>,
        retention_seconds: Option<i64>, r#override: Option<Override>, expected_alerts: Vec<String>,
        cancel: bool, draft: bool }
    Target { kind: TargetKind, ids: Vec<String> }
    Override { justification: String }
    DeletionRequestStatus { observed_generation: Option<i64>, state: Option<RequestState>,
        state_time: Option<Time>, message: Option<String>, conditions: Vec<Condition>,
        plan: Option<Plan>, approvals_required: Option<i64>, approvals: Vec<Approval>,
        rejections: Vec<Rejection>, cancellation: Option<Cancellation>,
        retention: Option<RetentionWindow>, progress: Option<Progress>, wave: Option<Wave>,
        completion_time: Option<Time>, erased: Vec<Erased> }
    Approval { user: String, digest: String, time: Time }
    Rejection { user: String, reason: Option<String>, time: Time }
    Cancellation { user: Option<String>, reason: Option<String> }
    Erased { id: String, time: Time }
    RetentionWindow { start_time: Time, end_time: Time }
    Progress { total: i64, purged: i64, released: i64 }
    Wave { number: i64, entities: i64, purged: i64, start_time: Time, end_time: Option<Time> }
    Hooks { before_backup: Vec<Hook>, after_snapshot: Vec<Hook>,
        after_restore: Vec<AfterRestoreHook>, drill_checks: Vec<Hook> }
    Hook { name: String, template: HookTemplate, timeout_seconds: i64, on_error: OnHookError,
        dump: Option<String> }
    AfterRestoreHook { hook: Hook, safe_in_drills: bool }
    HookTemplate { metadata: Option<HookMetadata>, spec: Value }
    HookMetadata { labels: Option<BTreeMap<String, String>>,
        annotations: Option<BTreeMap<String, String>> }
    HookStatus { name: String, state: HookState, job: Option<String>, job_uid: Option<String>,
        start_time: Option<Time>, completion_time: Option<Time>, message: Option<String> }
    RestoreHooks { restore_ref: ObjectRef, restore_uid: String, verified: VerifiedSite,
        volumes: Vec<RestoredVolume>, hooks: Vec<HookStatus> }
    LegalHold { reason: String }
    LegalHoldStatus { reason: String, time: Time }
    Contact { email: Option<String>, webhook: Option<String>, name: Option<String>,
        language: Option<String>, time_zone: Option<String> }
    NotifierSpec { audience: Audience, events: Vec<MessageEvent>, email: Option<Email>,
        slack: Option<Slack>, cloud_events: Option<CloudEvents>, secret_ref: Option<ObjectRef>,
        provider: Option<Provider>, delivery: Delivery, templates: Vec<MessageTemplate>,
        suspend: bool }
    Provider { name: Option<String>, support_email: Option<String> }
    Email { host: String, port: Option<i32>, start_tls: bool, from: String, to: Vec<String> }
    CloudEvents { url: Option<String>, source: String }
    Delivery { min_interval_seconds: i64, max_per_minute: i64, update_every_seconds: i64,
        give_up_after_seconds: i64, quiet_times: Vec<QuietTime>, allowed_networks: Vec<String> }
    QuietTime { start: String, end: String, time_zone: Option<String> }
    MessageTemplate { event: MessageEvent, language: Option<String>, subject: String, body: String }
    NotifierStatus { observed_generation: Option<i64>, conditions: Vec<Condition>,
        last_delivery_time: Option<Time>, waiting: i64, unreachable: Vec<Unreachable>,
        last_test: Option<String> }
    Unreachable { recipient: String, since_time: Time, message: String, given_up: bool }
    ObjectRef { name: String }
    NamespaceRef { name: String, uid: String }
    PlanBackup { name: String, location: String, digest: String, objects: i64,
        keep_until_time: Option<Time> }
    RestoreData { from: Option<DataSource>, storage_classes: BTreeMap<String, String>,
        load_dumps: bool }
    Rollback { claims: Vec<RollbackClaim>, confirm: Option<String> }
    RollbackClaim { claim: String, volume: Option<String> }
    RollbackStatus { stage: RollbackStage, stage_time: Time, digest: String, site: String,
        site_id: String, backup: String, location: String, volumes: Vec<RollbackVolume>,
        workloads: Vec<String>, revert_cause: Option<String> }
    RollbackVolume { claim: String, kept_volume: Option<String>, backup_volume: Option<String>,
        volume: Option<String>, snapshot_time: Option<Time>, consistency: Option<Consistency>,
        bytes: Option<i64>, manifest: String }
    RestoreDrillSpec { schedule: Option<String>, time_zone: Option<String>, suspend: bool,
        sample: DrillSample, timeout_seconds: i64, data: bool, keep_seconds: Option<i64> }
    DrillSample { sites: i64, strategy: DrillStrategy, backup_refs: Option<Vec<ObjectRef>>,
        ids: Option<Vec<String>>, at_time: Option<Time> }
    RestoreDrillStatus { observed_generation: Option<i64>, state: Option<DrillState>,
        conditions: Vec<Condition>, run: Option<DrillRun>, runs: Vec<DrillRun>,
        scratch_namespaces: Vec<NamespaceRef>, keep_until_time: Option<Time>,
        last_schedule_time: Option<Time>, last_run_now: Option<String>,
        last_success_time: Option<Time>, next_run_time: Option<Time> }
    DrillRun { name: String, trigger: DrillTrigger, stage: DrillStage, seed: i64, start_time: Time,
        completion_time: Option<Time>, outcome: Option<DrillOutcome>, reason: Option<String>,
        message: Option<String>, sites: i64, verified: i64, objects: i64,
        recovery_seconds: Option<i64>, objects_per_second: Option<i64>,
        create_milliseconds: Option<i64>, verify_milliseconds: Option<i64>,
        slowest_site_milliseconds: Option<i64>, not_proved: Vec<NotProved>,
        failures: Vec<RestoreFailure>, evidence: Option<String> }
    ReportOptions { type_: ReportType, from_backup: Option<String>, to_backup: Option<String>,
        to_time: Option<Time> }
    DryRunReport { counts: Vec<OutcomeCount>, objects: Vec<ReportedObject>,
        backups: Vec<ReportedBackup>, older_backups: i64 }
    OutcomeCount { kind: String, outcome: ObjectOutcome, count: i64 }
    ReportedObject { object: String, outcome: ObjectOutcome, message: String, warning: bool }
    ReportedBackup { name: String, site: String, time: Time, objects: i64, data_bytes: i64,
        loss: Option<String>, keep_until_time: Option<Time>, held: bool }
    RestoreSpec { source: RestoreSource, parallelism: i32, on_conflict: OnConflict,
        include: Option<Vec<ObjectSelector>>, exclude: Option<Vec<ObjectSelector>>, revert: bool,
        dry_run: bool, report: Option<ReportOptions>, include_purged: bool, accept_data_loss: bool,
        run_hooks: Option<bool>, data: Option<RestoreData>, rollback: Option<Rollback>, cancel: bool }
    ObjectSelector { group: Option<String>, kind: Option<String>, namespace: Option<String>,
        name: Option<String> }
    RestoreSource { deletion_request_ref: Option<ObjectRef>, backup_refs: Option<Vec<ObjectRef>>,
        sites: Option<RestoreIds>, apps: Option<RestoreIds>, store: Option<RestoreStore>,
        drill: Option<DrillSource> }
    DrillSource { drill_ref: ObjectRef, drill_uid: String, archives: Vec<DrilledArchive> }
    DrilledArchive { site: String, site_uid: String, site_id: String, backup: String,
        location: String, digest: String, objects: i64 }
    RestoreIds { ids: Vec<String>, at_time: Option<Time> }
    RestoreStatus { observed_generation: Option<i64>, conditions: Vec<Condition>,
        sites: Option<SiteCounts>, objects: Option<ObjectCounts>, failures: Vec<RestoreFailure>,
        notices: Vec<RestoreFailure>, verified_sites: Vec<VerifiedSite>,
        drill_hooks: BTreeMap<String, RestoreHooks>, report: Option<DryRunReport>,
        rollback: Option<RollbackStatus>, start_time: Option<Time>,
        estimated_completion_time: Option<Time>, no_later_than_time: Option<Time>,
        estimate_basis: Option<EstimateBasis>, stages: Vec<StageEstimate>,
        completion_time: Option<Time> }
    EstimateBasis { sites_of_this_run: i64, sites_of_earlier_runs: i64, message: String }
    StageEstimate { stage: String, estimated_completion_time: Time, no_later_than_time: Time }
    VerifiedSite { name: String, uid: String, namespaces: Vec<NamespaceRef>, objects: i64,
        left_out: i64, drill: Option<SiteDrill> }
    SiteDrill { create_milliseconds: i64, verify_milliseconds: i64, not_proved: Vec<NotProved> }
    NotProved { what: String, objects: i64, why: String }
    SiteCounts { total: i64, queued: i64, restoring: i64, verified: i64, failed: i64,
        incomplete: i64 }
    ObjectCounts { total: i64, done: i64 }
    RestoreFailure { site: String, object: Option<String>, reason: String, message: String }
    SiteSpec { id: String, tenant: Tenant, priority: i32, namespaces: Option<Vec<String>>,
        policy_ref: ObjectRef, backup: Option<BackupSchedule>, hooks: Option<Hooks>,
        restore_status: Vec<StatusRule>, claims: Vec<ClaimRule>, data: Option<SiteData>,
        legal_hold: Option<LegalHold> }
    StatusRule { group: String, kind: String, restore: bool }
    BackupSchedule { schedule: String, time_zone: Option<String>, suspend: bool, keep_seconds: i64 }
    Tenant { name: String, contacts: Vec<String> }
    SiteStatus { observed_generation: Option<i64>, state: Option<SiteState>,
        conditions: Vec<Condition>, namespaces: Vec<NamespaceRef>, deletion: Option<Deletion>,
        legal_hold: Option<LegalHoldStatus>, unexpected_delete: Option<UnexpectedDelete>,
        restore: Option<SiteRestore>, last_restore: Option<LastRestore>,
        missing_volumes: Vec<RestoredVolume>, held_backups: Vec<HeldBackup>,
        restore_hooks: Option<RestoreHooks>, inventory: Option<Inventory>,
        last_backup: Option<LastBackup>, stored_volumes: Vec<StoredVolume>,
        last_drill: Option<LastDrill>, last_schedule_time: Option<Time>,
        next_backup_time: Option<Time>, started_empty: bool }
    Deletion { request_ref: ObjectRef, request_uid: String, phase: DeletionPhase,
        retention_end_time: Option<Time> }
    UnexpectedDelete { request_ref: Option<ObjectRef>, observed_time: Time }
    SiteRestore { restore_ref: ObjectRef, stage: String, place: Option<i64>, places: Option<i64>,
        backup: Option<String>, message: Option<String>, objects_done: i64, objects_total: i64,
        estimated_completion_time: Option<Time>, no_later_than_time: Option<Time>,
        estimate_basis: Option<EstimateBasis>, stages: Vec<StageEstimate>,
        before: Option<Vec<NamespaceRef>> }
    LastRestore { restore_ref: ObjectRef, restore_uid: String, objects: i64, left_out: i64,
        backup: Option<PlanBackup>, verified_time: Time }
    Inventory { apps: i64, apps_ready: i64, objects: i64, bytes: i64, counted_time: Time }
    LastBackup { name: String, verified_time: Time, objects: i64 }
    LastDrill { name: String, backup: String, time: Time, outcome: DrillOutcome }
    SiteData { snapshots: bool, snapshot_timeout_seconds: Option<i64>, store: bool,
        without_snapshot: Option<WithoutSnapshot>, copy_timeout_seconds: Option<i64>,
        exclude: Vec<String> }
    SnapshotStatus { claim: String, volume: String, volume_handle: String, class_name: String,
        state: SnapshotState, consistency: Option<Consistency>, start_time: Option<Time>,
        content: Option<String>, handle: Option<String>, message: Option<String> }
    ClaimRule { name: String, namespace: Option<String>, content: ClaimContent }
    RestoredVolume { claim: String, volume: String, source: VolumeSource }
    Site { metadata: ObjectMeta, spec: SiteSpec, status: Option<SiteStatus> }
    App { metadata: ObjectMeta, spec: AppSpec, status: Option<AppStatus> }
    DeletionRequest { metadata: ObjectMeta, spec: DeletionRequestSpec,
        status: Option<DeletionRequestStatus> }
    DeletionPolicy { metadata: ObjectMeta, spec: DeletionPolicySpec,
        status: Option<DeletionPolicyStatus> }
    Backup { metadata: ObjectMeta, spec: BackupSpec, status: Option<BackupStatus> }
    Restore { metadata: ObjectMeta, spec: RestoreSpec, status: Option<RestoreStatus> }
    RestoreDrill { metadata: ObjectMeta, spec: RestoreDrillSpec, status: Option<RestoreDrillStatus> }
    Notifier { metadata: ObjectMeta, spec: NotifierSpec, status: Option<NotifierStatus> }
    Slack { }
}

enums! {
    MessageEvent { ApprovalNeeded, RequestRefused, RequestApproved, HoldBegan, RequestCancelled,
        WavePurged, GuardMissing, DrillFailing, BackupsFailing, DeliveryFailing, DeletionScheduled,
        DeletionReminder, DeletionCancelled, SitePurged, RestoreBegan, RestoreUpdate,
        EstimateChanged, SiteRestored, BackupsOverdue, BackupsUnscheduled, LossDetected,
        AppDeletionScheduled, AppDeletionReminder, AppDeletionCancelled, AppPurged }
    AppState { Active, PendingDeletion, Purging, Restoring, Degraded }
    BackupPurpose { Scheduled, BeforeDeletion, Manual, Drill }
    Protection { RetainedDisk, Snapshot, None }
    ConditionStatus { True, False, Unknown }
    ConditionType { Ready, Reconciling, Stalled, Succeeded, ScopeValid, WithinBlastRadius,
        GuardInPlace, Approved, BackedUp, RetentionElapsed, AlertsClear, Verified, Drilled,
        Encrypted, BackupScheduled, HooksValid, ContactsValid, BackupCurrent, LossDetected,
        DataRestored, SnapshotsReady, DataStored, Quarantined }
    CopyState { Pending, Stored, Skipped, Failed }
    TargetKind { Site, App }
    EntityPhase { Planned, Held, Purging, Purged, Released }
    RequestAction { Delete, Release, Erase }
    Quarantine { ScaleDown, None }
    Environment { Production, Development }
    RequestState { Planning, AwaitingApproval, Approved, Held, Purging, Completed, Refused, Expired,
        Cancelled }
    OnHookError { Fail, Continue }
    HookState { Running, Succeeded, Failed, TimedOut, Refused, Lost, Skipped }
    Audience { Operators, Approvers, Tenants }
    DataSource { Best, Volume, Snapshot, Store }
    RollbackStage { Planned, Preparing, Replacing, Reverting, Starting, Finished }
    DrillStrategy { Random, Oldest, Largest }
    DrillState { Scheduled, Waiting, Running, Suspended, Idle, Invalid }
    DrillTrigger { Schedule, Asked, Created }
    DrillStage { Choosing, Restoring, CleaningUp, Recording, Ended }
    DrillOutcome { Succeeded, Failed }
    ReportType { Backups, Diff }
    ObjectOutcome { Refuse, Create, Revert, Run, Skip, Missing, Changed, New, Unchanged }
    OnConflict { Fail, Skip }
    RestoreStore { All }
    SiteState { Active, AwaitingRestore, PendingDeletion, Purging, Restoring, Degraded }
    DeletionPhase { Held, Purging, Releasing }
    WithoutSnapshot { Fail, Live }
    SnapshotState { Pending, Taken, Ready, Failed }
    Consistency { Stopped, Quiesced, Snapshot, Live }
    ClaimContent { Data, Scratch, FilledByHook }
    VolumeSource { Original, Snapshot, Supplied, Empty, Unknown }
    Reason { Ready, Progressing, ObjectsNotReady, Stalled, DuplicateId, NamespaceNotAdoptable,
        NamespaceTerminating, NamespaceLost, BackupCurrent, BackupOverdue, NoSchedule, ObjectsLost,
        VolumeLost, RestoreIncomplete, BackupReleased, FullerBackup, FromEarlierBackup,
        ExternalData, ReferenceMissing, StatusRestoredLate, PodRefused, SnapshotMissing,
        NotRecreated, AccountRestored, AccountChanged, AccountMissing, NoSite, InvalidManifest,
        ApplyFailed, Forbidden, NotOwned, DriftCorrected, FieldContested, TooLarge, Orphaned,
        PolicyNotFound, PendingDeletion, Restoring, UnexpectedDelete, Unparsable, Recreating,
        Recreated, OwnerGone, AwaitingRestore, ScopeValid, EntityTypeMismatch, UnknownId,
        AmbiguousId, InOtherRequest, SeveralPolicies, PlanTooLarge, EntityNotActive, LegalHold,
        LegalHoldLifted, InvalidDate, NotPurged, InvalidNamespace, ReleasedFromReprieve, Erased,
        WithinLimits, BlastRadiusExceeded, OverrideRequired, OverrideNotNeeded,
        RetentionOutOfBounds, RollingLimitReached, LedgerUnavailable, GuardInPlace, GuardMissing,
        GuardChanged, QuorumReached, NotConfirmed, AwaitingApprovals, Rejected, Expired,
        PlanChanged, BackupsVerified, BackingUp, BackupFailed, BackupOutdated, ComparisonFailed,
        BackupUnreadable, ExternalNotRetained, VolumeNotRetained, WindowPassed, WindowNotBegun,
        WindowRunning, ClocksDisagree, NotConfigured, AlertsClear, UnexpectedAlert, AlertSourceDown,
        AlertSourceInvalid, AlertSourceRestarted, WatchdogMissing, InvalidMatcher,
        WaitingForEarlierGate, Purged, Purging, CancelledByUser, CancelledByAlert, RequestDeleted,
        Released, Held, WorkloadsStopped, PodsRunning, WorkloadsStarted, QuarantineContested,
        ChangedWhileHeld, WriteRefused, WaveBegun, Planned, ApprovalIgnored, Approved,
        ContactsValid, InvalidContact, InvalidNotifier, InvalidTemplate, InvalidSecret,
        DeliveryFailed, Written, Verified, VerifyFailed, Scheduled, InvalidSchedule, Suspended,
        Encrypted, NotEncrypted, DiskMissing, BackupExpired, DiskReleaseAnnounced,
        DiskReleaseWithdrawn, DiskReleased, SiteNotFound, StoreOwned, StoreNotOwned,
        StoreUnavailable, PurgedBefore, DiscoveryFailed, ArchiveInvalid, NothingToRestore,
        BackupNotFound, BackupNotVerified, SeveralBackups, RequestStillOpen, NoBackupSoEarly,
        TimeNotCome, CatalogueEntryRefused, NameTaken, PurgedOnPurpose, Restored, PolicyNotRestored,
        AppLives, SiteLives, Reverted, DryRun, DryRunFailed, Conflict, CreateFailed, KindMissing,
        WaitingForReady, StillTerminating, OwnerMissing, Reassigned, ChangedSince, FieldOwnersLost,
        NotRunAgain, StatusNotRestored, NotReadyBefore, WasBeingDeleted, Excluded, PartiallyFailed,
        RestoreStopped, HooksValid, InvalidHook, HookRunning, HookSucceeded, HookFailed,
        HookTimedOut, HookRefused, HookLost, HookSkipped, DataStored, CopyingData, DataUnsupported,
        DataIncomplete, DataDamaged, DataNotStored, VolumeShrank, FillingVolumes, DumpNotLoaded,
        SnapshotsReady, WaitingForSnapshots, SnapshotLimitReached, SnapshotUnsupported,
        SnapshotFailed, SnapshotDeleted, AwaitingConfirmation, RollbackRefused, RollingBack,
        RolledBack, RollbackReverted, DrillStarted, Drilled, DrillFailed, DrillTimeout,
        DrillStopped, OtherDrillRuns, NotDrilled, DrillPending, DrillOverdue }
}
