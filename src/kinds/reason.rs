//! The CamelCase reasons used in conditions, events and metric labels. Each has a meaning and an
//! optional fix, from which `docs/reference/reasons.md` is generated.

macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $name:ident: $remedy:expr,)+) => {
        /// A machine-readable reason for a condition, event or failure.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason { $($(#[doc = $doc])+ $name,)+ }

        impl Reason {
            /// Every reason, for docs and metrics.
            pub const ALL: &[Reason] = &[$(Reason::$name,)+];

            /// Returns the CamelCase name.
            pub fn as_str(self) -> &'static str {
                match self { $(Reason::$name => stringify!($name),)+ }
            }

            /// Returns the description of the reason.
            pub fn meaning(self) -> &'static str {
                match self { $(Reason::$name => concat!($($doc),+).trim_ascii(),)+ }
            }

            /// Returns the suggested fix, or `None` if no action is needed. Docs are cited by their
            /// path in the repository.
            pub fn remedy(self) -> Option<&'static str> {
                match self { $(Reason::$name => $remedy,)+ }
            }
        }

        impl std::fmt::Display for Reason {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

reasons! {
    // Sites and Apps.
    /// The object matches its spec.
    Ready: None,
    /// The operator is working on the object.
    Progressing: None,
    /// The tenant has ready Pods, and no known damage.
    TenantServing: None,
    /// The tenant answers, but has lost data or something that its Pods need, or its new Pods fail.
    TenantAtRisk: Some("Run the command in `status.serving.nextStep`."),
    /// A request for the tenant would not reach a ready Pod, or a critical alert fires for it.
    TenantDown: Some(
        "Run the command in `status.serving.nextStep`. If the tenant is switched off on purpose, set \
         `spec.asleep`."
    ),
    /// The tenant is declared asleep, or an autoscaler has scaled it to zero.
    TenantAsleep: None,
    /// The tenant has never run, is starting, or is being restored.
    TenantUnknown: None,
    /// The manifests are applied, but some objects are not ready.
    ObjectsNotReady: Some(
        "Run `kubectl describe` on the object named in the message to see why it is not ready."
    ),
    /// The operator cannot continue without intervention.
    Stalled: Some(
        "Remove the blocker named in the message. To keep the remaining Sites or Apps, \
         cancel the request."
    ),
    /// Two entities have the same ID.
    DuplicateId: Some(
        "Delete the duplicate that owns nothing yet, which the guard allows. If the other entity \
         is the mistake, then request its deletion and recreate this one afterwards."
    ),
    /// A namespace belongs to another Site, is a system namespace, or has not opted in to adoption.
    NamespaceNotAdoptable: Some(
        "If the namespace should belong to this Site, run the command in the message to opt it \
         in. A namespace of another Site becomes available only after that Site is purged."
    ),
    /// A namespace is being deleted.
    NamespaceTerminating: Some(
        "Wait until the namespace is deleted, then follow the message of the `Ready` condition. \
         To see what blocks the deletion, read the conditions in `kubectl get namespace NAME -o \
         yaml`."
    ),
    /// A namespace of the Site and its contents were deleted without a DeletionRequest.
    NamespaceLost: Some("Run the command in the message to restore the Site."),
    /// The Site has a backup schedule, and its newest verified backup is recent enough.
    BackupCurrent: None,
    /// The Site's newest verified backup is too old, or the Site has none.
    BackupOverdue: Some(
        "Check the Site's `BackupScheduled` condition and its newest Backup. See \
         docs/runbooks/backups-overdue.md."
    ),
    /// The Site has no verified backup yet. It gets one a minute after its first workloads or PVCs appear.
    AwaitingFirstBackup: Some("Wait, or create a Backup. If one has failed, see docs/runbooks/backups-failing.md."),
    /// The Site has no valid backup schedule.
    NoSchedule: Some("Set `spec.backup.schedule` on the Site, for example to `0 3 * * *`."),
    /// A backup lacks more than a quarter of the objects in an earlier backup, or all or most of one kind. The earlier backup
    /// is held and does not expire.
    ObjectsLost: Some(
        "If the loss was an accident, restore from the held backup. Afterwards, or if the loss \
         was intended, release the backup with `kubectl reprieve backup release NAME`."
    ),
    /// A backup lacks a PVC of the previous backup, its volume, its snapshot or copy, or many of its files. The previous
    /// backup is held.
    VolumeLost: Some(
        "If the loss was an accident, run the commands in the message. See \
         docs/runbooks/loss-detected.md."
    ),
    /// A backup was taken after an incomplete restore. The backup that the restore used is held.
    RestoreIncomplete: Some(
        "Fix the failures that the Restore reported, and restore again. Then release the held \
         backup with `kubectl reprieve backup release NAME`."
    ),
    /// A user released a held backup, so it expires normally.
    BackupReleased: None,
    /// An older backup of the Site has objects or files that the backup of the Restore lacks.
    FullerBackup: Some("If they were lost by accident, run the command in the message. The older backup lacks all later work."),
    /// The object is missing from the newest backup and was restored from an earlier one.
    FromEarlierBackup: Some("Delete the object if it was removed on purpose."),
    /// The restored object manages data outside the cluster, which no backup contains.
    ExternalData: Some("Check that the external resource still exists, and that its controller has adopted it."),
    /// A cluster-scoped object that the site depended on does not exist.
    ReferenceMissing: Some(
        "Create the object. `status.missing` of the Restore has the manifests of CRDs, ClusterRoles, their bindings and \
         classes. To include another object in the site's backups, give it the label `reprieve.dev/site`."
    ),
    /// A custom resource existed briefly without its status, so its controller may have treated it as new.
    StatusRestoredLate: Some(
        "Check what the controller generates, such as a password. To rule this out, stop the controller \
         during a restore."
    ),
    /// Admission control would refuse the Pods of a workload after a restore.
    PodRefused: Some("Fix the workload or the policy that the message names, then take a new backup."),
    /// A snapshot that the backup refers to is missing or unusable.
    SnapshotMissing: Some(
        "Take a new backup or snapshot. If the storage system was only unavailable, run `kubectl \
         annotate backup NAME reprieve.dev/verify=now`."
    ),
    /// The object is normally created by a controller, but no controller recreated it.
    NotRecreated: Some(
        "No action is needed for historical objects such as old revisions. Otherwise, check that \
         the controller is running."
    ),
    /// The ServiceAccount for Apps, or its RoleBinding, was deleted and has been recreated.
    AccountRestored: Some(
        "If this happens repeatedly, check the API server's audit log to see who deletes it."
    ),
    /// The RoleBinding of the ServiceAccount for Apps refers to another role, or its ClusterRole is
    /// missing.
    AccountChanged: Some(
        "Run the command in the message. To grant additional permissions, create a ClusterRole \
         with the label `reprieve.dev/aggregate-to-app: \"true\"`."
    ),
    /// The App's ServiceAccount does not exist.
    AccountMissing: Some(
        "Create the ServiceAccount named in `spec.serviceAccountName`, and grant it the \
         permissions that the manifests need."
    ),
    /// The App's namespace does not belong to a Site.
    NoSite: Some(
        "Create a Site that lists the namespace in `spec.namespaces`, or create the App in a \
         namespace of an existing Site."
    ),
    /// A manifest is invalid and cannot be applied.
    InvalidManifest: Some(
        "Correct the manifest. `status.failures` gives its index and the error."
    ),
    /// The API server rejected a manifest.
    ApplyFailed: Some(
        "Fix the error shown in `status.failures`. The operator retries every 15 seconds."
    ),
    /// The App's ServiceAccount lacks a permission that a manifest requires.
    Forbidden: Some(
        "Grant the permission to the ServiceAccount. For `reprieve-app`, create a ClusterRole \
         with the label `reprieve.dev/aggregate-to-app: \"true\"`."
    ),
    /// An object with the same name exists and does not belong to this App.
    NotOwned: Some(
        "Rename the object in the manifests, or annotate the existing object with \
         `reprieve.dev/adopt: <App>` so that the App adopts it."
    ),
    /// An object of the App was changed or deleted, and the operator reverted the change.
    DriftCorrected: Some(
        "Edit the App's `spec.manifests` instead of the object. The event shows who made the \
         change."
    ),
    /// Another client keeps changing a field, so the operator has temporarily stopped reverting it.
    FieldContested: Some(
        "If another controller such as an autoscaler should manage the field, remove it from \
         `spec.manifests`. Otherwise, stop the client that changes it."
    ),
    /// The object is too large to store any more data, even a condition.
    TooLarge: Some("Split the App into several smaller Apps."),
    /// An object was removed from the manifests. The operator does not delete it.
    Orphaned: Some("Delete the object if it is not needed."),
    /// The referenced DeletionPolicy does not exist.
    PolicyNotFound: Some(
        "Create the DeletionPolicy named in the message, or change the Site's `spec.policyRef`. \
         An open request keeps using the policy in its plan."
    ),
    /// The entity is held or being purged. Reconciliation is paused.
    PendingDeletion: Some(
        "No action is needed if the deletion is intended. To keep the entity, cancel the \
         DeletionRequest named in the message."
    ),
    /// The entity is being restored. Reconciliation is paused.
    Restoring: None,
    /// A DELETE of the entity bypassed the guard. The finalizer blocks its removal.
    UnexpectedDelete: Some(
        "Reinstall the guard. To keep the entity, delete the DeletionRequest that the operator \
         created for it. See docs/runbooks/unexpected-delete.md."
    ),
    /// The operator cannot parse the object and skips it.
    Unparsable: Some(
        "Correct the field named in the event, or apply the CRDs that match the operator's \
         version."
    ),
    /// The entity is being recreated after a DELETE bypassed the guard. Reconciliation is paused.
    Recreating: None,
    /// The entity was recreated after a DELETE bypassed the guard.
    Recreated: None,
    /// The owner of one of the Site's namespaces was deleted, so the garbage collector is trying to
    /// delete the namespace.
    OwnerGone: Some("Run the command in the message to remove the owner reference from the namespace."),

    /// The backup store has backups with this ID. The Site waits until it is restored or marked to
    /// start empty.
    AwaitingRestore: Some(
        "Run one of the two commands in the message, to restore the Site or to start it empty."
    ),

    // Gate 1, scope.
    /// Every ID exists and has the declared kind.
    ScopeValid: None,
    /// An ID belongs to the other kind of entity.
    EntityTypeMismatch: Some(
        "Check the whole list, because it may be the wrong one. The message says what the IDs \
         refer to. Then correct the kind or the IDs."
    ),
    /// An ID does not match any entity.
    UnknownId: Some(
        "Look up the ID with `kubectl get sites,apps -A`. It is not the same as the name. To be \
         restored, an ID must have a verified backup in the backup store."
    ),
    /// An ID matches more than one entity.
    AmbiguousId: Some(
        "For a DeletionRequest, resolve the duplicate as described for `DuplicateId`. A Restore \
         uses the newest backup. To choose another one, use `source.backupRefs` (`restore backup NAME`)."
    ),
    /// An entity is in another open request.
    InOtherRequest: Some(
        "Cancel the other DeletionRequest or wait until it ends. Then change this request, for example its \
         `spec.reason`, so that it starts anew."
    ),
    /// An adoption rule can never apply, because an earlier one matches all its namespaces.
    RuleShadowed: Some("Remove the earlier rule, or put the narrower one first. The rest of the policy is active."),
    /// The entities have different DeletionPolicies.
    SeveralPolicies: Some("Create a separate request for each policy."),
    /// The plan is too large for the status of a request.
    PlanTooLarge: Some(
        "Split the request. The message says how many entities fit. If a single Site has too many \
         Apps, delete some of its Apps first."
    ),
    /// The entity is being deleted, is being restored, or is otherwise not Active.
    EntityNotActive: Some(
        "Resolve the cause in the message, such as a hold, a restore or a missing namespace. A \
         missed scheduled backup runs afterwards. Anything else must be requested again."
    ),
    /// The Site is under a legal hold.
    LegalHold: Some(
        "Request the deletion again after the hold is lifted. A purge that has started resumes by \
         itself. See docs/compliance.md#legal-holds."
    ),
    /// The legal hold of the Site was lifted.
    LegalHoldLifted: None,
    /// `notBeforeTime` is in the past, or more than five years ahead.
    InvalidDate: Some("Create a new request with a correct date, or without one."),
    /// The backups of an ID cannot be erased, because it is not the ID of a purged Site.
    NotPurged: Some(
        "Check the ID with `kubectl reprieve history ID`. A Site that exists or was restored must be \
         deleted first."
    ),
    /// A namespace to release does not belong to the Site, or is its last one.
    InvalidNamespace: Some("Name some of the Site's namespaces, or none to release the whole Site."),
    /// The Sites or namespaces no longer belong to Reprieve. Their objects were not changed.
    ReleasedFromReprieve: None,
    /// The backups of a purged Site were destroyed.
    Erased: None,

    // Gate 2, blast radius.
    /// The request is within all limits.
    WithinLimits: None,
    /// The request has more entities than a hard limit allows.
    BlastRadiusExceeded: Some(
        "Split the request. If it exceeds only its own limit, create it again with a larger \
         `spec.maxEntities` (`--max-entities`)."
    ),
    /// The request needs an override. It has more entities than the default limit, an unprotected
    /// volume, external data that cannot be retained, or a server that the rest of the cluster
    /// depends on.
    OverrideRequired: Some(
        "Split the request, or protect the resource named in the message. Alternatively, create \
         the request again with `spec.override.justification` (`--override`), which requires more approvals."
    ),
    /// The request has an override that it does not need.
    OverrideNotNeeded: Some("Create the request again without `spec.override` (`--override`)."),
    /// The requested retention window is outside the policy's bounds.
    RetentionOutOfBounds: Some(
        "Create the request again with a `spec.retentionSeconds` (`--retention-seconds`) that the policy allows, or \
         omit it to use the policy's default."
    ),
    /// Recent purges across all requests have reached the rolling limit.
    RollingLimitReached: Some(
        "No action is needed. The purge resumes automatically, and the message says when."
    ),
    /// The ledger of the rolling limit is missing or cannot be read.
    LedgerUnavailable: Some(
        "If the message gives a time, purges resume then. If it reports an invalid entry, correct \
         it in the ConfigMap `reprieve-purges`, which requires two people. See \
         docs/break-glass.md."
    ),

    // Gate 3, guard.
    /// Every admission policy is enforced and unchanged.
    GuardInPlace: None,
    /// An admission policy or binding is missing, modified or not enforced.
    GuardMissing: Some(
        "Run `kubectl apply --server-side --force-conflicts -f deploy/admission/` with the files \
         of the operator's version. Then find out who removed or changed the guard. See \
         docs/runbooks/guard-missing.md."
    ),
    /// The guard changed while the request was open, which invalidated its approvals.
    GuardChanged: Some(
        "Find out who changed the guard and why. Then review the plan again and approve its new \
         digest."
    ),

    // Gate 4, approval.
    /// The digest has the required number of approvals.
    QuorumReached: None,
    /// The request is a draft and cannot be approved yet.
    NotConfirmed: Some(
        "If you are the requester, review the plan and confirm it. Answer the prompt of `kubectl \
         reprieve request`, or set `draft: false` in your manifest. Otherwise, the draft expires."
    ),
    /// The digest does not have enough approvals yet.
    AwaitingApprovals: Some(
        "If you are an approver, review and approve the plan with the command in the message."
    ),
    /// A user rejected the request.
    Rejected: Some(
        "Contact the user named in the message. If the deletion should still happen, create a new \
         request."
    ),
    /// The request was not approved in time.
    Expired: Some(
        "Create the request again and notify the approvers. The policy's \
         `quorum.expiresAfterSeconds` sets the time allowed."
    ),
    /// Something that the digest covers has changed.
    PlanChanged: Some(
        "Before the quorum is reached, review and approve the new plan. After that, the request \
         ends and releases every entity that still exists. Check what changed, then create a new \
         request. For a Restore, make a new dry run, and confirm its plan."
    ),

    // Gate 5, backup.
    /// Every entity has a verified backup that matches its live state.
    BackupsVerified: None,
    /// Backups are in progress.
    BackingUp: None,
    /// A backup failed.
    BackupFailed: Some(
        "Fix the error in the message. If a hook failed, cancel the request and create a new one. \
         See docs/runbooks/backups-failing.md."
    ),
    /// The entity has changed since its backup, so the operator takes a new one.
    BackupOutdated: Some(
        "Wait for the new backup. If the entity keeps changing, stop the client that writes to \
         it, or cancel the request."
    ),
    /// The entity cannot be compared with its backup, because some of its objects or the backup
    /// store cannot be read.
    ComparisonFailed: Some(
        "Make the dependency in the message available again: a kind that is no longer served, the \
         server behind an API, or the backup store."
    ),
    /// The archive of the request's backup cannot be restored, so a new backup is created.
    BackupUnreadable: Some(
        "Wait for the new backup. Then find out why the archive was lost: a lifecycle rule, \
         another store, or a changed key. Other backups may be affected too."
    ),
    /// A custom resource that owns data outside the cluster is not marked to be retained yet.
    ExternalNotRetained: Some(
        "Wait for the operator to set the mark. If that fails, the `Stalled` or \
         `WithinBlastRadius` condition gives the cause."
    ),
    /// A volume would be deleted with its PVC.
    VolumeNotRetained: Some(
        "Wait for the operator to set the reclaim policy to `Retain`. If the change is denied, \
         the request's condition `Stalled` or the Site's condition `Protected` shows what denied it."
    ),

    // Gate 6, retention.
    /// The retention window has elapsed.
    WindowPassed: None,
    /// The retention window has not started.
    WindowNotBegun: Some(
        "Check the conditions `BackedUp` and `Quarantined`. The window starts when every entity is \
         backed up and has stopped."
    ),
    /// The retention window has started and has not elapsed.
    WindowRunning: Some(
        "No action is needed if the deletion is intended. To stop the deletion, cancel the \
         request with the command in the message."
    ),
    /// The clocks of the operator and the API server differ too much.
    ClocksDisagree: Some(
        "Synchronize the clocks of the operator's node and the API server. They must be within \
         one minute of each other."
    ),

    // Gate 7, alerts.
    /// No Alertmanager is configured.
    NotConfigured: Some(
        "Set `spec.alerts` on the DeletionPolicy that the message names. See docs/deletion.md#connect-alertmanager."
    ),
    /// No unexpected alert is firing, and Alertmanager is healthy.
    AlertsClear: None,
    /// An unexpected alert is firing.
    UnexpectedAlert: Some(
        "Investigate the alert first. If the deletion itself triggers it, create the request \
         again and list the alert with `spec.expectedAlerts` (`--expect-alert`)."
    ),
    /// Alertmanager does not respond.
    AlertSourceDown: Some(
        "Fix Alertmanager or the connection to it. The request waits in the meantime. See \
         docs/runbooks/alert-source-down.md."
    ),
    /// The response from Alertmanager is invalid.
    AlertSourceInvalid: Some(
        "Check that the URL in the policy points to an Alertmanager and that its clock is \
         correct. See docs/runbooks/alert-source-down.md."
    ),
    /// Alertmanager started recently and may not have received all alerts yet.
    AlertSourceRestarted: Some(
        "No action is needed. The request continues at the time given in the message."
    ),
    /// The watchdog alert is missing or stale.
    WatchdogMissing: Some(
        "Fix the connection from Prometheus to Alertmanager, or set `alerts.watchdog` in the \
         policy to an alert that always fires."
    ),
    /// A matcher in the policy is invalid.
    InvalidMatcher: Some(
        "Correct the matcher under `spec.alerts` in the DeletionPolicy. The message gives the \
         matcher and the error."
    ),

    // Progress and outcome of a request.
    /// This gate is waiting for an earlier gate.
    WaitingForEarlierGate: Some(
        "Check the earlier gates. The first one that is `False` gives the cause."
    ),
    /// Every entity has been purged.
    Purged: None,
    /// The entities are being purged one at a time.
    Purging: None,
    /// A user cancelled the request or the Restore.
    CancelledByUser: Some(
        "No action is needed if this was intended. A cancellation cannot be undone, so create a \
         new request or Restore to continue. A new Restore keeps the objects that were already \
         restored."
    ),
    /// An unexpected alert cancelled the request.
    CancelledByAlert: Some(
        "Check whether the deletion affected something that it should not have. A Restore \
         recovers purged entities. If the alert is harmless, create the request again and list \
         the alert with `spec.expectedAlerts` (`--expect-alert`)."
    ),
    /// The request was deleted, which cancels it.
    RequestDeleted: Some(
        "No action is needed if this was intended. Every entity that still exists was released. \
         Otherwise, create the request again."
    ),
    /// Another cluster with the same backup store has ended this request, or has held its Sites.
    HandledElsewhere: Some("No action is needed. To repeat the request, give it another name."),
    /// The Site of a move has Pods that a hold cannot stop.
    CannotMove: Some("Delete those Pods or give them a Deployment, and request the move again."),
    /// The Site of a move stays stopped, because it may run in the other cluster.
    HandedOver: Some(
        "If an alert is the cause, the purge continues when it ends. If the tenant must run here again, stop it in \
         the other cluster, and run `kubectl reprieve cancel NAME --not-moved`."
    ),
    /// The entity was released and returned to its previous state.
    Released: None,
    /// The entity is held.
    Held: None,
    /// The hold has stopped every Pod.
    WorkloadsStopped: None,
    /// Pods keep running during the hold, so their users will not notice the coming deletion.
    PodsRunning: Some("Stop the owners that the message names. The retention window waits for those that the plan does not list in `runsOn`, and for unfinished rollouts."),
    /// The request has ended, and the workloads that its hold stopped are started again.
    WorkloadsStarted: None,
    /// Another client reactivated a held workload.
    QuarantineContested: Some(
        "Configure the client named in the event, such as a GitOps tool or an autoscaler, to \
         ignore the workload. The hold continues either way."
    ),
    /// A user changed a field that the hold had set. The user's change is kept.
    ChangedWhileHeld: Some(
        "Check that the object is in the state that you want. Changes made during the hold were \
         not reverted."
    ),
    /// A change to a held object, or a deletion during the purge, was denied.
    WriteRefused: Some(
        "Allow the write. The message has the response from the admission policy, webhook or \
         backup store that denied it. The operator retries every 10 seconds."
    ),
    /// A wave of the purge has started.
    WaveBegun: None,
    /// The plan is ready.
    Planned: Some("Review the plan and any warning events. Then approve or reject the request."),
    /// An approval is invalid and was ignored.
    ApprovalIgnored: Some(
        "Approve the plan's current digest while the guard is enforced. The approver must be a \
         person other than the requester."
    ),
    /// A valid approval was recorded.
    Approved: None,

    // Notifiers and contacts.
    /// Every contact of the Site's tenant is a usable address.
    ContactsValid: None,
    /// A contact of the Site's tenant is not a valid address or cannot be used.
    InvalidContact: Some(
        "Correct the `spec.tenant.contacts` entry named in the message. Until then, that contact \
         is not notified."
    ),
    /// A field of the Notifier is invalid.
    InvalidNotifier: Some("Correct the field named in the message. Until then, the Notifier sends nothing."),
    /// A template of the Notifier is invalid, or uses a variable that its event does not provide.
    InvalidTemplate: Some(
        "Correct the template named in the message. Until then, the built-in text is sent. For \
         the variables of each event, see docs/reference/messages.md."
    ),
    /// The Notifier's Secret is missing, has the wrong type, or lacks a required key.
    InvalidSecret: Some("Run the command in the message, or correct the Secret as the message describes."),
    /// Messages cannot be delivered.
    DeliveryFailed: Some(
        "Fix the error in the message. Pending messages are then sent automatically. See \
         docs/runbooks/messages-failing.md."
    ),

    // Backup and Restore.
    /// The archive was written to the backup store.
    Written: None,
    /// The data was read back, and every digest and count matched.
    Verified: None,
    /// The data that was read back differs from what was written.
    VerifyFailed: Some(
        "For a Backup, do not rely on the backup store until you know the cause. See \
         docs/runbooks/backups-failing.md. For a Restore, fix the object and field named in the \
         message, then create a new Restore."
    ),
    /// The schedule is active, or an approved request waits for its date.
    Scheduled: None,
    /// The schedule or its time zone is invalid.
    InvalidSchedule: Some(
        "Set `schedule` to five cron fields or a macro such as `@daily`. Set `timeZone` to an \
         IANA name such as `Europe/Berlin`."
    ),
    /// The schedule is suspended.
    Suspended: Some("Set `suspend` to false to resume the schedule."),
    /// The archive is encrypted.
    Encrypted: None,
    /// The archive is not encrypted, so anyone who can read the backup store can read its Secrets.
    NotEncrypted: Some(
        "Start the operator with `--age-recipient` and `--age-identity-file`. Existing archives \
         stay unencrypted until they expire. See docs/install.md."
    ),
    /// The volume of a PVC is missing or is bound to another PVC.
    DiskMissing: Some(
        "Recover the data from a copy in your storage system before the Site is used. If the data \
         is not needed, delete the PVC."
    ),
    /// The backup has expired, and its archive was deleted.
    BackupExpired: None,
    /// A retained volume or snapshot is not needed any more. Its previous reclaim or deletion
    /// policy will be restored at the announced time.
    DiskReleaseAnnounced: Some(
        "No action is needed if the data can be deleted. To keep a volume, run `kubectl annotate \
         pv NAME reprieve.dev/keep-disk=\"REASON\"`. See docs/runbooks/disks-to-be-released.md."
    ),
    /// The announced expiry of a retained volume or snapshot was withdrawn, because it is needed
    /// again.
    DiskReleaseWithdrawn: None,
    /// The previous policy of a retained volume or snapshot was restored, as announced.
    DiskReleased: None,
    /// The Site does not exist, or a different Site has its name.
    SiteNotFound: Some(
        "Refer to an existing Site. To restore an App or part of a Site, restore the Site first."
    ),
    /// This cluster has become the owner of the backup store.
    StoreOwned: None,
    /// Another cluster owns the backup store, or the store is read-only. This cluster can only
    /// restore.
    StoreNotOwned: Some(
        "Give this cluster its own backup store, or take over the store with the command in the \
         message. See docs/runbooks/store-ownership.md."
    ),
    /// The backup store cannot be read or written.
    StoreUnavailable: Some(
        "Check the credentials, bucket, network connection and free space of the backup store. \
         The operator retries automatically."
    ),
    /// The ledger records the entity as purged, but it exists. The cluster was rolled back.
    PurgedBefore: Some(
        "The cluster's etcd was restored from an older snapshot. Decide for each entity whether \
         to keep it. See docs/runbooks/purged-yet-alive.md."
    ),
    /// Some objects of the Site could not be listed.
    DiscoveryFailed: Some(
        "Fix the API named in the message. The usual cause is an unavailable aggregated API \
         server (`kubectl get apiservices`) or conversion webhook."
    ),
    /// The archive is corrupt or fails verification.
    ArchiveInvalid: Some(
        "Restore from another Backup of the Site. Then check whether a key is missing \
         (`--trusted-key-file`, `--age-identity-file`) or who has written to the backup store."
    ),
    /// The source has nothing to restore, for example because the DeletionRequest does not exist or
    /// purged nothing.
    NothingToRestore: Some(
        "Correct the source. The message says why it has nothing to restore. `kubectl reprieve \
         restore --help` lists the available sources."
    ),
    /// The Backup does not exist.
    BackupNotFound: Some(
        "List the Backups with `kubectl get backups`. To restore a backup that exists only in the \
         backup store, use `source.sites.ids` (`restore site ID`)."
    ),
    /// The Backup is not verified.
    BackupNotVerified: Some("Use another Backup. `kubectl get backups` shows which are verified."),
    /// The Restore refers to several Backups of the same Site.
    SeveralBackups: Some("Create a new Restore with one Backup per Site."),
    /// The DeletionRequest has not ended.
    RequestStillOpen: Some(
        "Cancel the DeletionRequest or wait until it ends. The Restore then starts."
    ),
    /// The Site of a move may still run in its old cluster.
    AwaitingHandover: Some(
        "In that cluster, run `kubectl reprieve request site ID --move`, and have it approved. The Restore then starts."
    ),
    /// The ID has no backup from the requested time or earlier.
    NoBackupSoEarly: Some(
        "Create a new Restore with a later `atTime` (`--at`). The message gives the oldest backup."
    ),
    /// The requested time is in the future.
    TimeNotCome: Some("Create a new Restore with an `atTime` (`--at`) or `sinceTime` (`--since`) in the past. Check the time zone: a time \
         that ends in `Z` is UTC."),
    /// A catalogue entry cannot be used, because it is corrupt, unsigned or signed with an
    /// untrusted key.
    CatalogueEntryRefused: Some(
        "If it was signed with another key, pass that public key to the operator with \
         `--trusted-key-file`. If it is corrupt, find out who has written to the backup store."
    ),
    /// Another Site with the same name has a newer backup.
    NameTaken: Some(
        "Only one Site can have the name. To restore this one, create a Restore for its ID alone \
         while the name is unused."
    ),
    /// A DeletionRequest purged the entity, so the Restore skipped it.
    PurgedOnPurpose: Some(
        "No action is needed if it should stay deleted. To restore it, use \
         `source.deletionRequestRef` (`restore request NAME`). If its ID is in use again, see docs/reference/recovery.md#reused-ids."
    ),
    /// The entity was restored.
    Restored: None,
    /// A DeletionPolicy could not be restored, or a different policy with the same name exists.
    PolicyNotRestored: Some(
        "Compare the two policies. If the message has a command, a user with the `weaken` verb \
         can run it to create the backed-up policy."
    ),
    /// The App already exists and was not changed.
    AppLives: Some(
        "No action is needed if the App is in the state that you want. To overwrite an \
         existing object, name it and add `--revert`."
    ),
    /// The Site already exists and was not overwritten.
    SiteLives: Some(
        "No action is needed if the Site is in the state that you want. To see what has changed, run \
         `kubectl reprieve diff ID`. To revert an object, see docs/recover.md#revert-an-object."
    ),
    /// An existing object was overwritten with its version in the backup or in the journal.
    Reverted: None,
    /// The dry run has finished. Nothing was changed.
    DryRun: None,
    /// The dry run has found that the Restore would fail. Nothing was changed.
    DryRunFailed: Some("Fix the causes in `status.failures` and `status.report`, then repeat it."),
    /// An object with the same name exists and differs from the backup. It was not overwritten.
    Conflict: Some(
        "Compare the existing object with the backup. If it is not needed, delete it and restore \
         again. To keep it, apply a Restore manifest with `onConflict: Skip`."
    ),
    /// The API server refused to create the object.
    CreateFailed: Some(
        "Fix the quota, admission policy or webhook named in the message. Then create a new \
         Restore, which restores the missing objects. To skip unneeded objects, apply a Restore \
         manifest with `spec.exclude`."
    ),
    /// The archive contains a kind that this cluster does not serve.
    KindMissing: Some(
        "Install the CustomResourceDefinition named in the message, and create a new Restore."
    ),
    /// The Restore is waiting for workloads to become ready.
    WaitingForReady: Some(
        "Run `kubectl describe` on the workload named in the message. After 10 minutes, the Site \
         is activated without waiting for it."
    ),
    /// The previous object with this name is still being deleted.
    StillTerminating: Some(
        "Find out what blocks the deletion with `kubectl get KIND NAME -o yaml`. It is usually a \
         finalizer. If it takes more than 10 minutes, create a new Restore."
    ),
    /// The owner of an object is not in any backup, so the owner reference was removed.
    OwnerMissing: Some(
        "Check whether the object is still needed, because it will not be garbage collected with \
         its owner. If a permission was missing, the message says how to grant it."
    ),
    /// The cluster assigned a different address or volume, because the previous one is in use or
    /// does not exist.
    Reassigned: Some("Update anything that refers to the previous address, such as DNS records or firewall \
         rules."),
    /// Another field manager changed a field after it was restored.
    ChangedSince: Some(
        "No action is needed if you want the newer value, which was kept. Otherwise, set the \
         field to its value in the backup."
    ),
    /// The `managedFields` of an object could not be restored.
    FieldOwnersLost: Some(
        "If the next server-side apply of the object reports a conflict, repeat it with \
         `--force-conflicts`."
    ),
    /// The object had run to completion and was not run again.
    NotRunAgain: Some("To run it again, recreate it."),
    /// The status of the object could not be restored.
    StatusNotRestored: Some(
        "Check how the object's controller reacts, because it may start over without the status. \
         A Job stays suspended until you resume it."
    ),
    /// A workload was not ready, or was in the middle of a rollout, when the backup was taken.
    NotReadyBefore: Some("Check the workload. The problem existed before the restore."),
    /// The object was being deleted when the backup was taken, and it has been restored.
    WasBeingDeleted: Some("Delete the object again if it is not needed."),
    /// The spec of the Restore excludes these objects.
    Excluded: None,
    /// Some Sites could not be restored.
    PartiallyFailed: Some(
        "Fix the errors in `status.failures`, and create a new Restore. It keeps the objects that \
         were already restored."
    ),
    /// The Restore ended before the Site was complete.
    RestoreStopped: Some(
        "Run the command in the message to resume. The new Restore keeps the objects that were \
         already restored."
    ),

    // Hooks.
    /// The Job of every hook can be created.
    HooksValid: None,
    /// The API server rejects the Job of a hook.
    InvalidHook: Some(
        "Correct the Site's `spec.hooks`. The message has the error from the API server. The \
         operator checks again every minute."
    ),
    /// A hook is running.
    HookRunning: Some(
        "If the hook takes too long, run `kubectl describe job` to see what it is waiting for."
    ),
    /// The Job of a hook completed.
    HookSucceeded: None,
    /// The Job of a hook failed.
    HookFailed: Some(
        "Read `kubectl logs job/NAME` within a day, and fix the hook. Then create a new Backup or \
         Restore."
    ),
    /// A hook exceeded its timeout and was stopped.
    HookTimedOut: Some(
        "Increase `timeoutSeconds`, or make sure that the hook's Pod can be scheduled. The \
         message says what the hook was waiting for."
    ),
    /// The Job of a hook could not be created or started.
    HookRefused: Some(
        "Fix the cause in the message: the template, a quota, an admission policy, or a \
         permission that `reprieve-app` lacks."
    ),
    /// The Job of a hook was deleted before it finished. It is not run again.
    HookLost: Some(
        "Check the API server's audit log to see who deleted the Job. Then create a new Backup or \
         Restore."
    ),
    /// A hook was skipped because the Site is held for deletion.
    HookSkipped: None,

    // Volume data in the backup store.
    /// Every PVC and dump of the Backup is in the backup store, and was checked there.
    DataStored: None,
    /// Data is being copied to the backup store, or is waiting for a free mover.
    CopyingData: Some(
        "Wait. To see the movers, run `kubectl get pods -n reprieve-data`. To run more at once, raise \
         the chart value `data.movers`."
    ),
    /// The data cannot be copied, because of its volume or the installation.
    DataUnsupported: Some(
        "Follow the message, or list the PVC in the Site's `spec.data.exclude`. See \
         docs/backups.md#volume-data."
    ),
    /// A PVC or dump could not be copied to the backup store.
    DataIncomplete: Some(
        "Fix the cause in the message, then create a new Backup. The operator's log has the last \
         lines of the mover."
    ),
    /// Data in the backup store is damaged or missing, or its key cannot be read.
    DataDamaged: Some(
        "Take a new backup, which starts a new repository. Find out what changed the files in the \
         backup store. A restore still tries the damaged backup, and fails if it needs a damaged file."
    ),
    /// The data of a PVC is not in the backup store.
    DataNotStored: Some(
        "Stop the Pods that use the PVC, or give its driver a VolumeSnapshotClass. To rely on the \
         retained volume instead, cancel the request and create one with `override`."
    ),
    /// A PVC has less than half of the data that it had in the previous backup.
    VolumeShrank: Some(
        "If that is unexpected, look at the earlier backup with `kubectl reprieve inspect` before it \
         expires."
    ),
    /// New volumes are being filled from the backup store.
    FillingVolumes: Some("Wait. To see the movers, run `kubectl get pods -n reprieve-data`."),
    /// A hook that loads a dump did not run, because the Restore did not ask for it.
    DumpNotLoaded: Some("If the database has lost its data, restore again with `--load-dumps`."),

    // Snapshots and rollbacks.
    /// Every CSI snapshot of the Backup is ready.
    SnapshotsReady: None,
    /// The operator is waiting for a CSI snapshot.
    WaitingForSnapshots: Some(
        "Wait. If the message has an error from the CSI driver, such as an exceeded quota, fix its \
         cause. The snapshot is retried until it times out."
    ),
    /// The Backup waits because the maximum number of snapshots is in progress.
    SnapshotLimitReached: Some("Wait, or raise the operator's `--max-snapshots`."),
    /// A PVC cannot have a CSI snapshot, because of its volume or the cluster's setup.
    SnapshotUnsupported: Some(
        "Follow the message, or list the PVC in the Site's `spec.data.exclude`. See \
         docs/reference/volumes.md#snapshots."
    ),
    /// A CSI snapshot timed out or was deleted.
    SnapshotFailed: Some("Fix the cause in the message, then create a new Backup. See docs/reference/volumes.md#snapshots."),
    /// A CSI snapshot was deleted, because its backup has expired or failed, or has copied it.
    SnapshotDeleted: None,
    /// The plan of a rollback is waiting for its confirmation.
    AwaitingConfirmation: Some("Review `status.rollback`, or `status.report` for several Sites, then run the command in the message."),
    /// A rollback cannot be planned, or its plan was not confirmed in time. Nothing was changed.
    RollbackRefused: Some("Fix the cause in the message, then run the rollback again."),
    /// A rollback is in progress.
    RollingBack: None,
    /// The PVCs have the data of the backup, and their previous volumes are kept.
    RolledBack: None,
    /// A rollback was stopped. The PVCs have the volumes that they had before.
    RollbackReverted: Some("Fix the cause in the message, then run the rollback again."),

    // Drills.
    /// A drill run has started.
    DrillStarted: None,
    /// Every Site in the drill was restored and verified.
    Drilled: None,
    /// A Site in the drill could not be restored or differs from its backup.
    DrillFailed: Some(
        "Check `status.runs[0].failures` of the RestoreDrill for the object and the reason. A \
         real restore would fail in the same way. See docs/runbooks/drills.md."
    ),
    /// The drill exceeded its timeout.
    DrillTimeout: Some(
        "Increase `timeoutSeconds` or reduce the sample. The message says what the drill was \
         waiting for."
    ),
    /// The run was stopped early, because the drill or its Restore was deleted or cancelled.
    DrillStopped: Some(
        "Start a new run with `kubectl annotate drill NAME --overwrite \
         reprieve.dev/run-now=\"$(date)\"`."
    ),
    /// Another drill is running. This one starts when it finishes.
    OtherDrillRuns: None,
    /// No run of the drill has finished yet.
    NotDrilled: Some(
        "No action is needed if the drill has a schedule. To start a run now, use `kubectl \
         annotate drill NAME --overwrite reprieve.dev/run-now=\"$(date)\"`."
    ),
    /// The policy requires a drill of the backup, and that drill has not finished.
    DrillPending: Some(
        "Wait for the drill. If its last run was stopped or no run was requested, run the command \
         in the message."
    ),
    /// The policy requires a recent successful drill, and there is none.
    DrillOverdue: Some(
        "Start a drill with the command in the message. If no run starts, see \
         docs/runbooks/drills.md."
    ),

    /// A PVC is being deleted. Its volume is retained, but its Pods cannot start again.
    ClaimTerminating: Some(
        "To keep the data, run the command in the message, which recreates the PVC with the same \
         volume. If the deletion is intended, stop the Pods that use the PVC."
    ),
    /// The data is not from one instant. A Pod had several PVCs that were saved in use, or wrote to a volume during its live copy.
    SavedSeparately: Some(
        "A database in these PVCs may not recover from this backup. Quiesce it with \
         `beforeBackup` and `afterSnapshot` hooks, or dump it. See docs/databases.md#hooks."
    ),
    /// A restored PVC has a volume that may have been written after the backup, so its data can be
    /// newer than the restored objects.
    VolumeNewer: Some(
        "No action is needed if you want the latest data. For the data of the backup, run `kubectl \
         reprieve rollback`."
    ),
    /// A controller would get a newer volume together with older objects, and no snapshot or copy of
    /// that volume could be taken first.
    NoSafetyBackup: Some(
        "Add a VolumeSnapshotClass or set the chart value `data.enabled`, then restore again. If you \
         have saved the data yourself, add `--skip-safety-backup`."
    ),
    /// It is not known which volume of a replicated database has the newest data. Starting the wrong
    /// one as the primary would destroy committed rows.
    PrimaryUnknown: Some(
        "Restore the data of the backup with `--from=snapshot` or `--from=store`. If you know that \
         the primary has not changed since the backup, add `--accept-data-loss`. See docs/databases.md."
    ),
    /// The members of a database have data from different moments.
ReplicasMayDiverge: Some("Rebuild one replica at a time with the printed commands. See docs/databases.md."),
    /// Pods still hold the value of a reverted Secret or ConfigMap, or the token of a deleted ServiceAccount.
    RestartNeeded: Some("Run the command of the entry. A recovery restarts only what has a rolling restart."),
    /// A workload was restarted, so that its Pods read the restored objects.
    Restarted: None,
    /// A name was deleted more than once in the period of an undo, which has chosen its first version, because the next one only replaced that loss.
    SeveralVersions: Some("If that version is a leaked key or revoked access, delete it and run the command in the message."),
    /// An undo has left changed objects as they are. The message says why.
    ChangesNotUndone: Some("Check these objects. See docs/reference/recovery.md#changed-objects."),
    /// An undo has saved and deleted an object that the undone events had added.
    Removed: None,
    /// Helm or a GitOps tool manages objects whose changes an undo reverses.
    MayBeAppliedAgain: Some("Run the `helm rollback` in the message, or fix the chart or the commit and suspend the sync until then."),
    /// A restored or reverted object grants access again.
    AccessGranted: Some("Check the subjects, and remove those whose access was revoked on purpose."),
    /// An undo has skipped deletions that belong to ordinary work, such as those of hooks or a scale-in.
    RoutineDeletion: Some("If one of them was a mistake, run the undo again with `--object KIND/NAMESPACE/NAME`."),
    /// A PVC was restored without the files that are damaged in the backup store.
    FilesLost: Some("The file `REPRIEVE-LOST-FILES.txt` on the volume lists them."),
    /// The backup lacks the current data of some PVCs or dumps.
    PartialBackup: Some("Check the time of each PVC's data in `status.volumes`."),
    /// A Job or Pod had not finished at the time of the backup, and runs again because the Restore names it.
    RunsAgain: None,
    /// A Job or Pod had not finished at the time of the backup. It is left out, because it may have finished since.
    JobLeftOut: Some("If it must run again, restore it by its name, with the command in the notice."),
    /// The journal shows that this permission was revoked after the backup, so it is left out.
    AccessRevoked: Some("If its deletion was an accident, restore it by its name, with the command in the notice."),
    /// A Secret has its value from the backup, although the journal shows a later one.
    RotatedKeyRestored: Some("If the earlier value has leaked, rotate the key again."),
    /// The data of a PVC was restored into a new PVC.
    VolumeRestored: None,
    /// A PVC was deleted, and its volume is in the recycle bin.
    VolumeInBin: Some(
        "To get the data back, run the command in the message. If the deletion was intended, let the \
         volume expire, or run `kubectl reprieve bin empty`."
    ),
    /// An update has removed a legal hold without saying that it lifts it. Backups and volumes stay for seven more days.
    LegalHoldOmitted: Some("Place the hold again, or confirm with `kubectl reprieve legal-hold SITE --lift`."),
    /// The backup store has an approved request that has not ended, and the cluster does not.
    ScheduledRequestLost: Some("Request the deletion again, unless the operator does. If it is no longer wanted, cancel the new request."),
    /// A write could not be taken back, because it would lose data, take another tenant's host, or stop what could not start again.
    WouldHarmTenant: Some("Check the ID or the time that you gave. The message names the way on."),
    /// An undo would change a tenant that shows no symptom, and its plan was not confirmed.
    ConsentNeeded: Some("Check the ID. To go on, pass the digest of a dry run with `--confirm`, or in `spec.confirmPlan`."),
    /// A recovery checks that the tenants that it has changed serve again, before it changes more.
    AwaitingWave: None,
    /// A tenant has stopped serving during a recovery. Unless its volumes were replaced, it has its saved values back.
    StoppedServing: Some("Check the ID or the time that you gave, and fix the cause in the message."),
    /// The recovery has left this tenant alone, because another one has stopped serving, or its rollback has failed.
    WaveStopped: Some("Fix the cause that the other Site's failure names, or repeat the command without that Site."),
    /// The circuit breaker is counting deletions, and has not tripped.
    Armed: None,
    /// The circuit breaker refuses deletions in all Sites, and pauses purges.
    Frozen: Some("Follow docs/runbooks/breaker.md, which ends with `kubectl reprieve unfreeze`."),
    /// The guard has not refused the dry run that tests a freeze.
    FreezeNotEnforced: Some("Reinstall the guard, and remove any RBAC rule that lets all ServiceAccounts create every resource."),
    /// The circuit breaker does not trip until the time in the message.
    BreakerPaused: None,
    /// Too many Sites have lost workloads, PVCs or Secrets within the window of the circuit breaker.
    TooManySitesHit: Some("Stop whatever is deleting, and run the command in the message. See docs/runbooks/breaker.md."),
    /// An adoption rule of a DeletionPolicy has added the namespace to a Site.
    Adopted: None,
    /// The guard is in the mode `Warn`, in which nothing is purged or erased.
    GuardInWarnMode: Some("Cancel the request, or set the chart value guard.mode to Enforce. See docs/deletion.md#the-mode-warn."),
    /// All namespaces of the Site were deleted, and the window of its recycle bin has not ended.
    NamespacesDeleted: Some("If that was a mistake, run `kubectl reprieve timeline`, and then the command of its entry. Otherwise, do nothing."),
    /// The window of the recycle bin has ended, so the operator releases the Site through a DeletionRequest.
    RetirementDue: Some("If the Site stays, check that request with `kubectl get deletionrequests`."),
    /// Some deletions were not recorded, so an undo relies on backups for them.
    JournalGap: Some("Check the objects that came from a backup. They may be out of date, or may have been deleted on purpose. If the recycle bin is off, turn it on for the next time."),
    /// The operator keeps failing with the error in the message, and retries at least once a minute.
    ReconcileFailed: Some("Fix the cause in the message. See docs/runbooks/objects-failing.md."),
    /// Deleted objects cannot be written to the backup store, so an undo cannot restore them yet.
    JournalStalled: Some("Repair the backup store before you restart the operator. See docs/runbooks/protection-failing.md."),
    /// A change to a DeletionPolicy has turned off the recycle bin, the circuit breaker, its freeze or `protectCrds`.
    ProtectionTurnedOff: Some("If that was not intended, set the fields in the message again."),
    /// Files have vanished from the backup store. Nothing expires until that is resolved.
    StoreEmptied: Some("Follow docs/runbooks/store-emptied.md."),
    /// A volume was attached again, but nothing has mounted it, so its disk may not exist.
    VolumeUnconfirmed: Some("Mount the PVC in a Pod. If that fails, run `kubectl reprieve rollback` for the PVC."),
    /// The store lacks files of a newer backup, so the Restore uses the newest complete one.
    BackupPassedOver: Some("If the store is a replica that is still catching up, roll back to the newer backup later."),
    /// An object that grants access was deleted or changed after the backup, and is restored as it was.
    RevokedAccessRestored: Some("Revoke the access again."),
    /// An undo takes a workload off a volume that it has written to since the accident.
    DataLeftBehind: Some("Copy what you need from the PVC or the volume in the message. See docs/recover.md#undo-an-accident."),
    /// A workload, a PVC or a custom resource was added after the Site's last backup, and is lost.
    AddedAfterBackup: Some("Deploy the tenant again. Then release its held backup."),
}
