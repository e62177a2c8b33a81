//! Reasons: the CamelCase words that conditions, events and metric labels share. Each has what it means
//! and what to do about it, which `docs/reference/reasons.md` shows.

use std::fmt;

macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $name:ident: $remedy:expr,)+) => {
        /// Why something is as it is, as one word that programs can match.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason { $($(#[doc = $doc])+ $name,)+ }

        impl Reason {
            /// Every reason, for documents and metrics.
            pub const ALL: &[Reason] = &[$(Reason::$name,)+];

            /// The word.
            pub fn as_str(self) -> &'static str {
                match self { $(Reason::$name => stringify!($name),)+ }
            }

            /// What it means.
            pub fn meaning(self) -> &'static str {
                match self { $(Reason::$name => concat!($($doc),+).trim_ascii(),)+ }
            }

            /// What to do about it; none where nothing is to be done. Files of the documentation are
            /// named as in the sources.
            pub fn remedy(self) -> Option<&'static str> {
                match self { $(Reason::$name => $remedy,)+ }
            }
        }
    };
}

reasons! {
    // Sites and Apps.
    /// Everything is as the spec says.
    Ready: None,
    /// The operator is at work.
    Progressing: None,
    /// Applied, and waiting for the objects to become ready.
    ObjectsNotReady: Some(
        "Look at the object that the message names: `kubectl describe` says what it waits for."
    ),
    /// The operator cannot go on without help.
    Stalled: Some(
        "Do what the message says: it names what holds the purge. To keep what is not gone yet, cancel the \
         request."
    ),
    /// Two entities have the same id.
    DuplicateId: Some(
        "Delete the one that owns nothing yet: the guard allows it. If it is the other that was made by \
         mistake, ask for its deletion then, and create this one again."
    ),
    /// A namespace belongs to another site, to the system, or did not consent.
    NamespaceNotAdoptable: Some(
        "If the namespace is the site's, let it consent by the command in the message. One of another Site \
         is free only when that Site was purged."
    ),
    /// A namespace is being deleted.
    NamespaceTerminating: Some(
        "Wait until the namespace is gone, and follow the message of `Ready` then. What holds it is in its \
         conditions: `kubectl get namespace NAME -o yaml`."
    ),
    /// A namespace of the site was deleted past the gates, and with it what it held.
    NamespaceLost: Some("Run the command in the message: it restores the site."),
    /// The Site has a backup schedule, and its newest verified backup is recent enough.
    BackupCurrent: None,
    /// The Site's newest verified backup is too old, or the Site has none.
    BackupOverdue: Some(
        "Read the Site's condition `BackupScheduled`, and its newest Backup. See \
         docs/runbooks/backups-overdue.md."
    ),
    /// The Site has no valid backup schedule.
    NoSchedule: Some("Set `spec.backup.schedule` of the Site, for example to `0 3 * * *`."),
    /// A backup lacks more than a quarter of the objects of an earlier one. That one is held: it does not expire.
    ObjectsLost: Some(
        "If the loss was an accident, restore from the held backup. Then, or if it was intended, release it: \
         `kubectl reprieve backup release NAME`."
    ),
    /// A backup lacks a PVC of the previous one, or the PVC has another volume. The previous backup is held.
    VolumeLost: Some(
        "Check whether the old PersistentVolume still exists and is needed. See \
         docs/runbooks/loss-detected.md."
    ),
    /// A backup was taken after an incomplete restore. The backup that the restore used is held.
    RestoreIncomplete: Some(
        "Fix what the Restore reported, and restore again. Then release the held backup: \
         `kubectl reprieve backup release NAME`."
    ),
    /// A person released a held backup. It expires like any other.
    BackupReleased: None,
    /// An older backup of the site has more than the one that the Restore used.
    FullerBackup: Some("If you need what it has, run the command in the message."),
    /// The object is missing from the newest backup, and was taken from an earlier one.
    FromEarlierBackup: Some("Delete the object if it was removed on purpose."),
    /// The restored object manages data outside the cluster, which no backup contains.
    ExternalData: Some("Check that the external resource still exists, and that its controller has adopted it."),
    /// The content of a VolumeSnapshot is gone or unusable, so the VolumeSnapshot was not restored.
    SnapshotMissing: Some("Take a new snapshot under another name."),
    /// The object is a controller's to create, and no controller re-created it.
    NotRecreated: Some(
        "Nothing, if it is history such as an old revision. Otherwise check that its controller is running."
    ),
    /// The account for Apps, or its binding, was removed and made again.
    AccountRestored: Some(
        "Nothing, once. If it comes again, the API server's audit log says who removes the account."
    ),
    /// The binding of the account for Apps names other rights.
    AccountChanged: Some(
        "Run the command in the message. Rights beyond the account's own are given by a ClusterRole with \
         the label `reprieve.dev/aggregate-to-app: \"true\"`."
    ),
    /// The App's service account does not exist.
    AccountMissing: Some(
        "Create the ServiceAccount that `spec.serviceAccountName` names, and bind it to what the manifests \
         need."
    ),
    /// The App's namespace belongs to no Site.
    NoSite: Some(
        "Create a Site that has the namespace in `spec.namespaces`, or create the App in a namespace of its \
         Site."
    ),
    /// A manifest cannot be applied.
    InvalidManifest: Some(
        "Correct the manifest: `status.failures` has its index, and what is wrong with it."
    ),
    /// The API server refused to apply a manifest.
    ApplyFailed: Some(
        "Correct what the API server complains of: `status.failures` has its words. It is tried again every \
         15 s."
    ),
    /// The App's account may not do what a manifest asks for.
    Forbidden: Some(
        "Give the App's account the right. For `reprieve-app`: by a ClusterRole with the label \
         `reprieve.dev/aggregate-to-app: \"true\"`."
    ),
    /// An object of that name lives and is not this App's.
    NotOwned: Some(
        "Give the object in the manifests another name; or annotate the one that lives with \
         `reprieve.dev/adopt: <App>`, and the App takes it over."
    ),
    /// Somebody changed or deleted an object of the App; it was put back.
    DriftCorrected: Some(
        "Change `spec.manifests` of the App, and not the object: the event says who did."
    ),
    /// Somebody changes a field again and again; it is left alone for a while.
    FieldContested: Some(
        "Leave the field out of `spec.manifests` if somebody else decides on it, an autoscaler for example; \
         otherwise stop who changes it."
    ),
    /// The object is so large that nothing can be added to it, not even a condition.
    TooLarge: Some("Split the App into several."),
    /// An object left the manifests; it is left alone.
    Orphaned: Some("Delete the object by hand if nobody needs it."),
    /// The Site names a policy that does not exist.
    PolicyNotFound: Some(
        "Create the DeletionPolicy that the message names. A Site can name another one in `spec.policyRef`; \
         an open request stays with the one of its plan."
    ),
    /// Held or purged: reconciliation stands still.
    PendingDeletion: Some(
        "Nothing, if it is to go. To keep it, cancel the DeletionRequest that the message names."
    ),
    /// Being restored: reconciliation stands still.
    Restoring: None,
    /// The entity is being deleted past the gates; the finalizer holds it.
    UnexpectedDelete: Some(
        "Put the guard back, and delete the DeletionRequest that asks about the entity, which keeps it: \
         docs/runbooks/unexpected-delete.md."
    ),
    /// The operator cannot read the object, and skips it.
    Unparsable: Some(
        "Correct the field that the event names, or apply the CRDs of the version that runs."
    ),
    /// Deleted past the gates and let go: it is being created anew. Reconciliation stands still.
    Recreating: None,
    /// Created anew after a delete past the gates.
    Recreated: None,
    /// The owner of a namespace of the site is gone: the garbage collector tries to delete the namespace.
    OwnerGone: Some("Take the owner reference off the namespace, by the command in the message."),

    /// The store has backups of the id: a Restore must name it, or it must be told to begin anew.
    AwaitingRestore: Some(
        "Run one of the two commands in the message: restore the site, or begin anew with an empty one."
    ),

    // Gate 1, scope.
    /// Every id is known and of the declared kind.
    ScopeValid: None,
    /// An id names an entity of the other kind.
    EntityTypeMismatch: Some(
        "Doubt the whole list: the message says what the ids really are. Then name them under their own \
         kind, or take the right ids."
    ),
    /// An id names nothing.
    UnknownId: Some(
        "Look the id up: `kubectl get sites,apps -A` shows those that live. To be restored, an id must have \
         a verified backup in the store."
    ),
    /// An id names more than one entity.
    AmbiguousId: Some(
        "In a DeletionRequest: settle whose id it is, see `DuplicateId`. In a Restore: the newest backup \
         was taken; if you want another, name it in `source.backupRefs`."
    ),
    /// An entity is in another open request.
    InOtherRequest: Some(
        "Wait until the other DeletionRequest has ended, or cancel it; then make this one again."
    ),
    /// The entities are under different policies.
    SeveralPolicies: Some("Make a request for each policy."),
    /// The plan of so many entities does not fit the status of a request.
    PlanTooLarge: Some(
        "Split the request: the message says how many fit. Of a single Site with too many Apps, delete Apps \
         first."
    ),
    /// The entity is being deleted, restored or is not Active.
    EntityNotActive: Some(
        "Settle what the message names (a hold, a restore, a namespace that is missing). What was asked for \
         by a schedule is made up for; anything else, ask for again."
    ),

    // Gate 2, blast radius.
    /// Within every limit.
    WithinLimits: None,
    /// More entities than a hard limit allows.
    BlastRadiusExceeded: Some(
        "Split the request. If only its own `spec.maxEntities` is in the way, make it again with a larger \
         one."
    ),
    /// More entities than the default limit, a disk that nothing protects, external data that cannot be
    /// retained, or a server that the whole cluster needs, and no `override`.
    OverrideRequired: Some(
        "Split the request, or protect what the message names; or make it again with \
         `spec.override.justification`, which more people must approve."
    ),
    /// An `override` where nothing needs one.
    OverrideNotNeeded: Some("Make the request again without `spec.override`."),
    /// The window asked for is outside the policy's bounds.
    RetentionOutOfBounds: Some(
        "Make the request again with a `spec.retentionSeconds` that the policy allows, or without: then the \
         policy's default counts."
    ),
    /// As many entities went lately, over all requests, as the rolling limit allows.
    RollingLimitReached: Some(
        "Nothing: the purge goes on by itself, and the message says when there is a place again."
    ),
    /// The ledger of the rolling limit is missing or cannot be read.
    LedgerUnavailable: Some(
        "If the message names a time, purges go on then. If it names a line that is no entry, correct that \
         in the ConfigMap `reprieve-purges`, which takes two people: docs/break-glass.md."
    ),

    // Gate 3, guard.
    /// Every admission policy is in force, unchanged.
    GuardInPlace: None,
    /// An admission policy or binding is absent, changed, or does not bite.
    GuardMissing: Some(
        "`kubectl apply --server-side --force-conflicts -f deploy/admission/`, of the version that runs; \
         then find out who took it away: docs/runbooks/guard-missing.md."
    ),
    /// The guard was changed while the request was open: approvals are void.
    GuardChanged: Some(
        "Find out who changed the guard and why. Then read the plan again, and approve its new digest."
    ),

    // Gate 4, approval.
    /// Enough people approved the digest.
    QuorumReached: None,
    /// The request is a draft and cannot be approved yet.
    NotConfirmed: Some(
        "If you are the requester, read the plan and set `spec.draft` to false. Otherwise the draft expires."
    ),
    /// Not enough people approved the digest yet.
    AwaitingApprovals: Some(
        "Read the plan. Who agrees, and may approve, runs the command in the message."
    ),
    /// Somebody said no.
    Rejected: Some(
        "Ask who rejected it: the message names them. If it is to go all the same, make another request."
    ),
    /// Not approved in time.
    Expired: Some(
        "Make the request again, and tell the approvers. How long a plan waits is \
         `quorum.expiresAfterSeconds` of the policy."
    ),
    /// What the digest covers has changed.
    PlanChanged: Some(
        "Before the quorum: read the new plan, and approve that. Later the request has ended, and \
         everything that still exists was released: see what changed, and make another one."
    ),

    // Gate 5, backup.
    /// Every entity has a verified backup that shows what lives.
    BackupsVerified: None,
    /// Backups are being made.
    BackingUp: None,
    /// A backup failed.
    BackupFailed: Some(
        "Mend what the message says of the Backup: docs/runbooks/backups-failing.md. After a hook that \
         failed, cancel the request and make another one."
    ),
    /// What lives has changed since the backup; another one is made.
    BackupOutdated: Some(
        "Nothing, at first: it is backed up anew. If it goes on changing, stop what writes into the site, \
         or cancel."
    ),
    /// What lives cannot be compared with its backup: something of it, or the store, cannot be read.
    ComparisonFailed: Some(
        "Bring back what the message names: a kind that is no longer served, the server behind an API, or \
         the store."
    ),
    /// The archive of the request's backup cannot be restored, so a new backup is created.
    BackupUnreadable: Some(
        "Wait for the new backup. Then find out why the archive was lost: a lifecycle rule, another store, \
         or a changed key. Other backups may be affected too."
    ),
    /// A custom resource that owns data outside the cluster is not marked to be retained yet.
    ExternalNotRetained: Some(
        "Wait for the operator to set the mark. If that fails, the condition `Stalled` or \
         `WithinBlastRadius` gives the cause."
    ),
    /// A volume would go with its claim.
    VolumeNotRetained: Some(
        "Nothing: the operator sets the disk to `Retain`. If that is refused, the condition `Stalled` says \
         by whom."
    ),

    // Gate 6, retention.
    /// The window has passed.
    WindowPassed: None,
    /// The window has not begun.
    WindowNotBegun: Some(
        "Look at `BackedUp`: the window begins when every entity is backed up and held."
    ),
    /// The window is running.
    WindowRunning: Some(
        "Nothing, if it is to go. To keep it, cancel: the message has the command."
    ),
    /// The operator's clock and the API server's disagree.
    ClocksDisagree: Some(
        "Set the clocks right, of the operator's node and of the API server's: they may differ by a minute."
    ),

    // Gate 7, alerts.
    /// No source of alerts is configured.
    NotConfigured: Some(
        "Name an Alertmanager in `spec.alerts` of the DeletionPolicy: docs/operating.md. Where the message \
         says so, make the request anew."
    ),
    /// No unexpected alert fires, and the source of alerts is alive.
    AlertsClear: None,
    /// An alert fires that nobody expected.
    UnexpectedAlert: Some(
        "Look into the alert first. If the deletion itself sets it off, make the request again with its \
         name in `spec.expectedAlerts`."
    ),
    /// The source of alerts gives no answer.
    AlertSourceDown: Some(
        "Mend the Alertmanager or the way to it; the request waits: docs/runbooks/alert-source-down.md."
    ),
    /// What the source of alerts answers cannot be read.
    AlertSourceInvalid: Some(
        "See what answers at the URL in the policy: it must be an Alertmanager, with a clock that is right: \
         docs/runbooks/alert-source-down.md."
    ),
    /// The source of alerts was started lately: it may not have been told of all of them yet.
    AlertSourceRestarted: Some(
        "Nothing: the request goes on by itself, at the time that the message says."
    ),
    /// The alert that always fires is not there, or is old.
    WatchdogMissing: Some(
        "Mend the way from Prometheus to the Alertmanager; or name the alert that always fires in \
         `alerts.watchdog` of the policy."
    ),
    /// A matcher of the policy cannot be read.
    InvalidMatcher: Some(
        "Correct `spec.alerts.matchers` of the DeletionPolicy: the message says which, and why."
    ),

    // The end of a request.
    /// It waits for an earlier gate.
    WaitingForEarlierGate: Some(
        "Look at the gates before it: the first that is `False` says what is missing."
    ),
    /// Every entity is gone.
    Purged: None,
    /// The entities go one by one.
    Purging: None,
    /// A user cancelled the request.
    CancelledByUser: Some(
        "Nothing, if that was meant. A cancel cannot be taken back: make another request; or another \
         Restore, which goes on with what is there."
    ),
    /// An alert that nobody expected cancelled the request.
    CancelledByAlert: Some(
        "Find out whether the deletion has hit what it should not: a Restore brings back what was purged. \
         If the alert was to be expected, make the request again with its name in `spec.expectedAlerts`."
    ),
    /// The request itself was deleted, which cancels it.
    RequestDeleted: Some(
        "Nothing, if that was meant: what still exists was released. Otherwise make the request again."
    ),
    /// The entity was released, as it was.
    Released: None,
    /// The entity is held.
    Held: None,
    /// Somebody puts back into service what is held.
    QuarantineContested: Some(
        "Tell whoever the event names, a GitOps tool or an autoscaler, to leave the workload alone. The \
         hold does not depend on it."
    ),
    /// A user has changed what a hold had changed; their change wins.
    ChangedWhileHeld: Some(
        "See that the object is as you want it: what was changed during the hold was not put back."
    ),
    /// What is held cannot be changed, or an object of a purge cannot be deleted.
    WriteRefused: Some(
        "Let the write pass: the message has the answer of whoever refuses it, a policy, a webhook or the \
         store. It is tried again every 10 s."
    ),
    /// A wave of the purge began.
    WaveBegun: None,
    /// The plan was made.
    Planned: Some("Read the plan, and what the events warn of; then approve or reject it."),
    /// An approval does not count.
    ApprovalIgnored: Some(
        "Approve the digest that the plan has now, as a person who did not ask for the deletion, and while \
         the guard is in force."
    ),
    /// An approval counts.
    Approved: None,

    // Notifiers and contacts.
    /// Every contact of the site's tenant can be told.
    ContactsValid: None,
    /// A contact of the site's tenant is no address, or cannot be used.
    InvalidContact: Some(
        "Correct the entry of `spec.tenant.contacts` that the message names: until then nobody is told there."
    ),
    /// A field of a Notifier cannot be used.
    InvalidNotifier: Some("Correct the field that the message names: nobody is told anything until then."),
    /// A text of a Notifier is no template, or names what its event does not have.
    InvalidTemplate: Some(
        "Correct the template that the message names: until then the built-in text is sent. What each event \
         has is in docs/notifications.md."
    ),
    /// The Secret of a Notifier is missing, of another type, or lacks something.
    InvalidSecret: Some("Run the command in the message, or correct what it names."),
    /// Messages cannot be delivered.
    DeliveryFailed: Some(
        "Mend what the message names: docs/runbooks/messages-failing.md. What waits is sent by itself then."
    ),

    // Backup and Restore.
    /// Written to the store.
    Written: None,
    /// Read back, and every digest and count matched.
    Verified: None,
    /// What was read back differs.
    VerifyFailed: Some(
        "Of a Backup: do not trust the store before you know why, see docs/runbooks/backups-failing.md. Of \
         a Restore: the message names object and field; mend that, and make another one."
    ),
    /// Backups are made by the schedule.
    Scheduled: None,
    /// The schedule or its time zone cannot be understood.
    InvalidSchedule: Some(
        "Correct `schedule` (five fields, or `@daily` and the like) or `timeZone` (a name of the IANA list, \
         as `Europe/Berlin`)."
    ),
    /// The schedule is suspended.
    Suspended: Some("Set `suspend` to false when it is to run again."),
    /// The archive is encrypted.
    Encrypted: None,
    /// The archive is not encrypted: Secrets lie readable in the store.
    NotEncrypted: Some(
        "Give the operator `--age-recipient` and `--age-identity-file`: docs/install.md. What was written \
         before stays readable until it expires."
    ),
    /// The volume that a claim names is gone, or is another claim's.
    DiskMissing: Some(
        "Bring the data back from a copy of the storage system before the site is used. If nobody needs it, \
         delete the claim."
    ),
    /// The backup has expired, and its archive was deleted.
    BackupExpired: None,
    /// A kept disk or snapshot gets its former policy back at a certain time: nothing needs it any more.
    DiskReleaseAnnounced: Some(
        "Nothing, if the data may go. To keep a disk: `kubectl annotate pv NAME \
         reprieve.dev/keep-disk=\"why\"`, see docs/runbooks/disks-to-be-released.md."
    ),
    /// What was announced of a kept disk or snapshot does not happen: something needs it again.
    DiskReleaseWithdrawn: None,
    /// A kept disk or snapshot got its former policy back, as was announced.
    DiskReleased: None,
    /// There is no such Site, or it is another one.
    SiteNotFound: Some(
        "Name a Site that lives. To restore an App, or a part of a site, restore the site first."
    ),
    /// This cluster has become the owner of the store.
    StoreOwned: None,
    /// Another cluster owns the store, or it is read-only. This cluster only restores.
    StoreNotOwned: Some(
        "Give this cluster its own store, or take over with the command in the message: \
         docs/runbooks/store-ownership.md."
    ),
    /// The object store cannot be written or read.
    StoreUnavailable: Some(
        "Mend the store, or the way to it: credentials, bucket, network, space. It is tried again by \
         itself."
    ),
    /// The store's ledger has it as purged, and it lives: the cluster was set back.
    PurgedBefore: Some(
        "The cluster's etcd was set back. Decide for each entity whether it shall live: \
         docs/runbooks/purged-yet-alive.md."
    ),
    /// Objects of the site could not be listed.
    DiscoveryFailed: Some(
        "Bring back the API that the message names: mostly the server behind an aggregated one (`kubectl \
         get apiservices`), or a conversion webhook."
    ),
    /// The archive is damaged or not what it says it is.
    ArchiveInvalid: Some(
        "Restore from another Backup of the site. Then find out whether a key is missing \
         (`--trusted-key-file`, `--age-identity-file`), or who has written to the store."
    ),
    /// The DeletionRequest is not there, or purged nothing.
    NothingToRestore: Some(
        "Correct the source: the message says why it has nothing. `kubectl explain restore.spec.source` has \
         the others."
    ),
    /// There is no Backup of that name.
    BackupNotFound: Some(
        "`kubectl get backups` has those that there are. What is in the store alone is restored by id: \
         `source.sites.ids`."
    ),
    /// The Backup was not read back whole.
    BackupNotVerified: Some("Name another Backup: `kubectl get backups` shows which are verified."),
    /// Several Backups of one site are named: which one counts is not for the operator to guess.
    SeveralBackups: Some("Make another Restore that names one Backup for each site."),
    /// The request is still deleting.
    RequestStillOpen: Some(
        "Wait until the DeletionRequest has ended, or cancel it: the Restore begins then."
    ),
    /// No backup of the id is as old as was asked for.
    NoBackupSoEarly: Some(
        "Make another Restore with a later `atTime`: the message says which backup is the oldest."
    ),
    /// The time that was asked for has not come yet.
    TimeNotCome: Some("Make another Restore with an `atTime` that has passed. It is in UTC."),
    /// An entry of the store's catalogue cannot be taken: damaged, unsigned or somebody else's.
    CatalogueEntryRefused: Some(
        "If another key has signed it, give the operator the public half as `--trusted-key-file`. If it is \
         damaged, find out who has written to the store."
    ),
    /// Another site of that name has a newer backup.
    NameTaken: Some(
        "Only one site can have the name. If you want this one, make a Restore of its id alone, while the \
         name is free."
    ),
    /// It was purged for a DeletionRequest, and is left out.
    PurgedOnPurpose: Some(
        "Nothing, if it is to stay gone. To bring it back, restore it by its DeletionRequest \
         (`source.deletionRequestRef`), or with `includePurged: true`."
    ),
    /// It was brought back.
    Restored: None,
    /// A DeletionPolicy could not be brought back, or another one of its name lives.
    PolicyNotRestored: Some(
        "Compare the two policies. Where the message has a command, somebody with the verb `weaken` can \
         make the former one."
    ),
    /// The App lives; nothing of it is touched.
    AppLives: Some(
        "Nothing, if the App is as it should be: a Restore overwrites nothing that lives."
    ),
    /// The site lives; nothing is overwritten.
    SiteLives: Some(
        "Nothing, if the site is as it should be: a Restore overwrites nothing that lives. To have an \
         object as it was, delete it, and name it in `spec.include` of another one."
    ),
    /// An object of that name lives and is different; nothing is overwritten.
    Conflict: Some(
        "Compare what lives with the backup. Delete it if nobody needs it, or set `onConflict: Skip` to \
         leave it; then make another Restore."
    ),
    /// The API server refused to create the object.
    CreateFailed: Some(
        "Mend what the message names, a quota, a policy or a webhook, and make another Restore, which \
         brings what is missing. What nobody needs can be named in `spec.exclude`."
    ),
    /// A kind of the archive is not known to this cluster.
    KindMissing: Some(
        "Install the CustomResourceDefinition that the message names, and make another Restore."
    ),
    /// Waiting for workloads to become ready again.
    WaitingForReady: Some(
        "Look at the workload that the message names: `kubectl describe`. After 10 minutes the site goes \
         into service without it."
    ),
    /// The old object of that name is still being deleted.
    StillTerminating: Some(
        "See what holds the object that is being deleted, mostly a finalizer: `kubectl get … -o yaml`. \
         After 10 minutes make another Restore."
    ),
    /// An owner is in no backup: the reference to it was dropped.
    OwnerMissing: Some(
        "See whether the object is still needed: it no longer goes with its owner. Where a right was \
         missing, the message says how to give it."
    ),
    /// The cluster gave another address or volume, because the old one is taken or gone.
    Reassigned: Some("Change what points to the former address, such as DNS or a firewall."),
    /// Another manager has written a field since it was restored.
    ChangedSince: Some(
        "Nothing, if the newer value is wanted: it was left. Otherwise set it to that of the backup."
    ),
    /// The field owners of an object could not be put back.
    FieldOwnersLost: Some(
        "If the next server-side apply of the object meets a conflict, repeat it with `--force-conflicts`."
    ),
    /// It had run to its end, and was not run again.
    NotRunAgain: Some("Create it anew if it shall run again."),
    /// Its last status could not be written back.
    StatusNotRestored: Some(
        "See what the object's controller makes of it: without its former status it may begin anew. A Job \
         is left suspended until you let it run."
    ),
    /// A workload was not ready, or in the middle of a rollout, when the backup was made.
    NotReadyBefore: Some("Look at the workload: it was in trouble before the loss."),
    /// It was being deleted when the backup was made, and lives again.
    WasBeingDeleted: Some("Delete the object again, if it is to go."),
    /// What the spec of the Restore leaves out.
    Excluded: None,
    /// Some sites could not be restored.
    PartiallyFailed: Some(
        "Mend what `status.failures` names, and make another Restore: it goes on with what is there."
    ),
    /// The Restore has ended before the site was whole.
    RestoreStopped: Some(
        "Make another Restore, by the command in the message: it goes on with what is there."
    ),

    // Hooks.
    /// The Jobs of every hook can be created.
    HooksValid: None,
    /// The API server does not take the Job of a hook.
    InvalidHook: Some(
        "Correct `spec.hooks` of the Site: the message has the API server's words. It is tried again each \
         minute."
    ),
    /// A hook is under way.
    HookRunning: Some(
        "Nothing, unless it takes too long: `kubectl describe job` says what it waits for."
    ),
    /// The Job of a hook completed.
    HookSucceeded: None,
    /// The Job of a hook failed.
    HookFailed: Some(
        "Read `kubectl logs job/NAME`, within a day, and correct the hook; then make another backup or \
         Restore."
    ),
    /// A hook took longer than it may, and was stopped.
    HookTimedOut: Some(
        "Give it a longer `timeoutSeconds`, or room for its Pod: the message says what it waited for."
    ),
    /// The Job of a hook could not be created, or not be let run.
    HookRefused: Some(
        "Correct what the message names: the template, a quota, a policy, or a right that `reprieve-app` \
         lacks."
    ),
    /// The Job of a hook was deleted before it had ended; it is not run again.
    HookLost: Some(
        "The API server's audit log says who deleted the Job. Then make another backup or Restore."
    ),
    /// A hook was not to be run: the Site is held for a deletion.
    HookSkipped: None,

    // Drills.
    /// A run of a drill has begun.
    DrillStarted: None,
    /// Every site of the drill was restored, read back and is equal.
    Drilled: None,
    /// A site of the drill could not be restored, or is not equal.
    DrillFailed: Some(
        "`status.runs[0].failures` of the RestoreDrill names object and reason; a restore would fail in the \
         same way: docs/runbooks/drills.md."
    ),
    /// The drill took longer than it may.
    DrillTimeout: Some(
        "Give it more time (`timeoutSeconds`), or a smaller sample; the message says what it waited for."
    ),
    /// The drill was stopped before it had ended: it, or its Restore, was deleted or cancelled.
    DrillStopped: Some(
        "Run it again: `kubectl annotate drill NAME --overwrite reprieve.dev/run-now=\"$(date)\"`."
    ),
    /// Another drill runs; this one begins when that one has ended.
    OtherDrillRuns: None,
    /// No run of the drill has ended yet.
    NotDrilled: Some(
        "Nothing, if it has a schedule. For a run now: `kubectl annotate drill NAME --overwrite \
         reprieve.dev/run-now=\"$(date)\"`."
    ),
    /// The policy asks for a drill of the backup, and it has not ended yet.
    DrillPending: Some(
        "Nothing, while the drill runs. If its last run was stopped, or none was asked for, the message has \
         the command."
    ),
    /// The policy asks for a drill that succeeded lately, and none has.
    DrillOverdue: Some(
        "Run a drill, by the command in the message; if there is no run at all, see \
         docs/runbooks/drills.md."
    ),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
