//! Names shared by the operator, the guard and the docs: the API group, finalizer, labels,
//! annotations and ServiceAccounts.

/// The API group of every kind.
pub const GROUP: &str = "reprieve.dev";
/// The API version of every kind.
pub const VERSION: &str = "v1alpha1";
/// The `apiVersion` of every kind.
pub const API_VERSION: &str = "reprieve.dev/v1alpha1";

/// The finalizer on Sites, Apps and open DeletionRequests. It is the last protection if a DELETE
/// bypasses the guard.
pub const FINALIZER: &str = "reprieve.dev/retention";

/// Label on a namespace: the name of the Site that owns it. The guard identifies Site namespaces by
/// this label, so only the operator may set, change or remove it.
pub const LABEL_SITE: &str = "reprieve.dev/site";
/// Label on the objects that an App has applied: the App's name. It is informational. The UIDs in
/// the App's status determine ownership.
pub const LABEL_APP: &str = "reprieve.dev/app";
/// On the rollback that a rollback of several Sites has started. Its value is the name of the Site.
pub const LABEL_ROLLBACK_OF: &str = "reprieve.dev/rollback-of";
/// Label on a CRD of which a Site has objects. The guard denies its deletion.
pub const LABEL_IN_USE: &str = "reprieve.dev/in-use";
/// The ClusterRole that has the state of the circuit breaker.
pub const BREAKER: &str = "reprieve-breaker";
/// Annotation on the DeletionPolicy `default` that resets the circuit breaker. The operator removes it.
pub const ANNOTATION_UNFREEZE: &str = "reprieve.dev/unfreeze";
/// Label on a retained PersistentVolume: the Site that it is retained for. Only the operator may
/// set, change or remove the label, delete the volume, or change its reclaim policy.
pub const LABEL_KEPT: &str = "reprieve.dev/kept";
/// Label on the VolumeSnapshots and VolumeSnapshotContents that the operator creates: the UID of the
/// Backup or Restore. Only the operator may set it, and it may delete no other snapshots.
pub const LABEL_SNAPSHOT_FOR: &str = "reprieve.dev/snapshot-for";
/// Label on the VolumeSnapshotContent of an expired or failed backup. Only the operator may set it.
/// The operator deletes the snapshot as soon as nothing uses it.
pub const LABEL_EXPIRED: &str = "reprieve.dev/expired";
/// Annotation on the VolumeSnapshotContent of an expired backup: the Site's ID. A legal hold on that ID keeps the snapshot.
pub const ANNOTATION_EXPIRED_FOR: &str = "reprieve.dev/expired-for";
/// Annotation on a Site that says that the removal of a legal hold is intended: the time at which that hold was recorded.
pub const ANNOTATION_LIFT_HOLD: &str = "reprieve.dev/lift-hold";
/// The ConfigMap in the operator's namespace for the legal holds of IDs that have no Site.
pub const LEGAL_HOLDS: &str = "reprieve-legal-holds";
/// Prefix of the names of the operator's VolumeSnapshots. It is followed by 32 hexadecimal digits.
pub const SNAPSHOT_PREFIX: &str = "reprieve-snapshot-";
/// Label on the temporary objects that move volume data: the UID of the Backup or Restore. The
/// operator deletes them when that has ended. Only the operator may set it on a PersistentVolume or
/// VolumeSnapshotContent.
pub const LABEL_MOVER: &str = "reprieve.dev/mover";
/// Label on the snapshot of a copy that is kept, so that the PVC's next snapshot is incremental: the UID
/// of its Site.
pub const LABEL_BASE_FOR: &str = "reprieve.dev/base-for";
/// Label on a Backup that makes it copy volume data, whatever its Site says. Its value is `true`.
pub const LABEL_DATA_ASKED: &str = "reprieve.dev/data-asked";

/// Label on a drill's scratch namespace: the UID of the RestoreDrill. Only the operator may set it,
/// and only when it creates the namespace. It cannot be changed or removed.
pub const LABEL_DRILL: &str = "reprieve.dev/drill";
/// Informational annotation on a drill's scratch namespace: the original Site and namespace.
pub const ANNOTATION_DRILL_OF: &str = "reprieve.dev/drill-of";
/// Annotation on a scratch namespace: the ID of the Site that it is a copy of.
pub const ANNOTATION_DRILL_OF_ID: &str = "reprieve.dev/drill-of-id";
/// Label on a Backup that requests a dedicated RestoreDrill once the Backup is verified. Its value
/// is `true`.
pub const LABEL_DRILL_ASKED: &str = "reprieve.dev/drill-asked";
/// Annotation on a RestoreDrill. Setting it to a new value starts a run.
pub const ANNOTATION_RUN_NOW: &str = "reprieve.dev/run-now";
/// Label on a Backup taken for a DeletionRequest: the UID of the request.
pub const LABEL_REQUEST_UID: &str = "reprieve.dev/request-uid";
/// Label on a hook's Job: the name of the hook. Objects with this label are not backed up.
pub const LABEL_HOOK: &str = "reprieve.dev/hook";
/// Annotation on a hook's Job: the backup or restore that the hook runs for.
pub const ANNOTATION_HOOK_OF: &str = "reprieve.dev/hook-of";
/// Annotation on the workloads, PersistentVolumes and VolumeSnapshotContents that a hold has
/// changed. Its value is a JSON object with the previous field values and the UIDs of the
/// DeletionRequests that hold the object. See `docs/internals/deletion.md`.
pub const ANNOTATION_FORMER: &str = "reprieve.dev/former";
/// Annotation that retains a volume with the `reprieve.dev/kept` label indefinitely. Any value
/// works, and a reason is recommended. While it is set, the previous reclaim policy is not restored
/// when the backup expires.
pub const ANNOTATION_KEEP_DISK: &str = "reprieve.dev/keep-disk";
/// On a PersistentVolume: the mover that may have written only a part of a copy to it.
pub(crate) const ANNOTATION_HALF_FILLED: &str = "reprieve.dev/half-filled";
/// On a PersistentVolume: its PVC as JSON, from which that PVC can be created again.
pub(crate) const ANNOTATION_CLAIM: &str = "reprieve.dev/claim";
/// On a retained PersistentVolume: why the last sweep did not release it.
pub(crate) const ANNOTATION_KEPT_BECAUSE: &str = "reprieve.dev/kept-because";
/// On a PersistentVolume that a restore has created: why it has failed its mount test.
pub(crate) const ANNOTATION_UNMOUNTABLE: &str = "reprieve.dev/mount-test-failed";
/// On a rollback whose PVCs a program has chosen: what the user has agreed to, as JSON.
pub(crate) const ANNOTATION_CONSENT: &str = "reprieve.dev/consent";
/// On a rollback: its owner has already restored the password of the earlier volumes.
pub(crate) const ANNOTATION_PASSWORD_RESTORED: &str = "reprieve.dev/password-restored";
/// On a PersistentVolume: when it has last passed a mount test.
pub(crate) const ANNOTATION_MOUNTED: &str = "reprieve.dev/mount-test-passed";
/// On a Backup: the Restore that cannot wait for its snapshots. The Backup then fails.
pub(crate) const ANNOTATION_STOPPED_FOR: &str = "reprieve.dev/stopped-for";
/// On a DeletionPolicy, followed by the UID of a retained volume: the order to release it now. The value is the volume's name, a
/// slash and the UID in its `claimRef`. The operator removes it after one attempt.
pub(crate) const EMPTY_PREFIX: &str = "empty.reprieve.dev/";
/// On a Backup: the UID of the Restore that has asked for it.
pub(crate) const ANNOTATION_REPAIR: &str = "reprieve.dev/repair";
/// On the Backup that ends a repair, the name of the Restore.
pub(crate) const ANNOTATION_AFTER_RESTORE: &str = "reprieve.dev/after-restore";
/// On a StorageClass: `true` declares that its PVCs can get the same share or directory, and `false` that an
/// unknown parameter does not cause that.
pub(crate) const ANNOTATION_SHARED_STORAGE: &str = "reprieve.dev/shared-storage";

/// Annotation on a restored VolumeSnapshot: the PVC that the snapshot was taken from. The source of
/// a restored snapshot refers to its VolumeSnapshotContent instead.
pub const ANNOTATION_SNAPSHOT_OF: &str = "reprieve.dev/snapshot-of";
/// Annotation that opts an existing object in to adoption. On a namespace, the value is the name of
/// the Site. On any other object, it is the name of the App.
pub const ANNOTATION_ADOPT: &str = "reprieve.dev/adopt";
/// Annotation on a namespace that is being purged: the UID of the DeletionRequest. Only the
/// operator may set it, and a Site's namespace cannot be deleted without it.
pub const ANNOTATION_PURGE: &str = "reprieve.dev/purge";
/// Annotation on a Site, or an individually restored App, during a restore: the name of the
/// Restore. It pauses reconciliation.
pub const ANNOTATION_RESTORE: &str = "reprieve.dev/restore";
/// Annotation on the namespaces of a Site whose deletion bypassed the guard: the record from which
/// the Site is recreated after its finalizer is removed. Only the operator may set it.
pub const ANNOTATION_RECORD: &str = "reprieve.dev/record";
/// Annotation on a Site or App that is being recreated after a deletion bypassed the guard: the UID
/// of the previous object. It pauses reconciliation.
pub const ANNOTATION_RECREATE: &str = "reprieve.dev/recreate";
/// Annotation on a Site that was lost or has lost a namespace. The value `true` makes the Site
/// continue without its previous contents instead of waiting for a restore. It applies once, so set
/// it again after a later loss.
pub const ANNOTATION_START_EMPTY: &str = "reprieve.dev/start-empty";
/// Annotation on a PVC: the names of the PersistentVolumes that its current volume replaces, separated
/// by commas. A restore accepts such a PVC in place of the one in the backup.
pub const ANNOTATION_REPLACES_VOLUME: &str = "reprieve.dev/replaces-volume";
/// Annotation on a restored PVC: the source and the time of its data, as JSON.
pub const ANNOTATION_RESTORED_FROM: &str = "reprieve.dev/restored-from";
/// Annotation on a PersistentVolume that a restore has created again: the backup that recorded it.
pub const ANNOTATION_RECREATED_FROM: &str = "reprieve.dev/recreated-from";
/// Annotation on a Site's namespace: the [`short_uid`] of each PVC on whose volume the recycle bin has decided,
/// separated by spaces.
pub const ANNOTATION_DECIDED_CLAIMS: &str = "reprieve.dev/decided-claims";

/// Returns the first group of digits of a UID.
pub fn short_uid(uid: &str) -> &str {
    uid.split('-').next().unwrap_or_default()
}

/// Annotation on a PersistentVolume that was created from the disk ledger: its times in the lost cluster, as JSON.
pub const ANNOTATION_TAKEN_OVER: &str = "reprieve.dev/taken-over";
/// Annotation on a PersistentVolume that a restore has passed over: the UID in its `claimRef` at that time.
/// Until it is bound again, a restore uses it only with `spec.data.from: Volume`.
pub const ANNOTATION_REPLACED_FOR: &str = "reprieve.dev/replaced-for";
/// Label on a Backup of a state that is being repaired. Its value is `true`. A Restore uses such a
/// backup only if you name it or its exact time.
pub const LABEL_SAFETY: &str = "reprieve.dev/safety-backup";
/// Annotation on a safety Backup that runs during a restore: the only PVCs whose data it saves, as
/// `namespace/name` and separated by commas.
pub const ANNOTATION_SAFETY_OF: &str = "reprieve.dev/safety-of";
/// Annotation on a Backup that releases held backups of the same site: their names, separated by
/// commas. The operator removes it afterwards.
pub const ANNOTATION_RELEASE: &str = "reprieve.dev/release";
/// Annotation on a Backup, with any value: read the archives of the site's Backups again, and update
/// `Verified`. The operator removes it afterwards.
pub const ANNOTATION_VERIFY: &str = "reprieve.dev/verify";
/// Annotation on a Notifier. Setting it to a new value sends a test message. If the audience is
/// tenants, the value is the e-mail address or webhook URL to send the message to.
pub const ANNOTATION_TEST: &str = "reprieve.dev/test";
/// Label on a DeletionRequest that the operator creates after a deletion bypassed the guard. Its
/// value is `true`.
pub const LABEL_UNEXPECTED_DELETE: &str = "reprieve.dev/unexpected-delete";
/// Prefix of the name of a DeletionRequest with which the operator holds restored Sites again, after their cluster
/// was lost during a hold.
pub const RESUMED_PREFIX: &str = "held-again-";
/// Annotation on a DeletionRequest: the authenticated user who created it.
pub const ANNOTATION_REQUESTED_BY: &str = "reprieve.dev/requested-by";
/// Annotation on a DeletionRequest: the reason for its rejection, as free text.
pub const ANNOTATION_REJECTION_REASON: &str = "reprieve.dev/rejection-reason";
/// Annotation on a DeletionRequest: the authenticated user who cancelled it.
pub const ANNOTATION_CANCELLED_BY: &str = "reprieve.dev/cancelled-by";
/// Annotation on the DeletionRequest of a move: the tenant runs in no other cluster, so it may start here again.
pub const ANNOTATION_NOT_MOVED: &str = "reprieve.dev/not-moved";
/// Annotation on a DeletionRequest: the reason for its cancellation, as free text.
pub const ANNOTATION_CANCEL_REASON: &str = "reprieve.dev/cancel-reason";
/// Annotation on the namespaces of a Site under a legal hold. Only the operator may set it. The guard
/// then denies the deletion of the namespace and of its Apps.
pub const ANNOTATION_LEGAL_HOLD: &str = "reprieve.dev/legal-hold";
/// Prefix of approval annotations: `approval.reprieve.dev/<any-name>: "<digest> <user name>"`.
pub const APPROVAL_PREFIX: &str = "approval.reprieve.dev/";
/// Prefix of rejection annotations, which have the same format as approvals.
pub const REJECTION_PREFIX: &str = "rejection.reprieve.dev/";

/// The operator's namespace.
pub const OPERATOR_NAMESPACE: &str = "reprieve-system";
/// The namespace of the Jobs that move volume data.
pub const DATA_NAMESPACE: &str = "reprieve-data";
/// The Service of the gateway and the Secret with its ticket key, both in the operator's namespace.
pub const GATEWAY: &str = "reprieve-gateway";
/// The operator's ServiceAccount.
pub const OPERATOR_ACCOUNT: &str = "reprieve";
/// The operator's user name in admission requests.
pub const OPERATOR_USER: &str = "system:serviceaccount:reprieve-system:reprieve";
/// The directory in which the operator's Pod has the Secret with the keys.
pub const KEYS_MOUNT: &str = "/etc/reprieve/keys";
/// The entry of that Secret with the key that encrypts backups.
pub const IDENTITY: &str = "identity.txt";
/// The entry of that Secret with the key that signs backups.
pub const SIGNING_KEY: &str = "signing.pem";
/// The leader election Lease in the operator's namespace.
pub const LEASE: &str = "reprieve";
/// The Lease in the operator's namespace whose annotations show this cluster's role in the store.
pub const STORE_LEASE: &str = "reprieve-store";
/// Annotation on [`STORE_LEASE`]: `Owner`, `Waiting`, `Standby` or `ReadOnly`.
pub const ANNOTATION_STORE_ROLE: &str = "reprieve.dev/store-role";
/// The role of the cluster that writes to the store.
pub const STORE_ROLE_OWNER: &str = "Owner";
/// Annotation on [`STORE_LEASE`]: an explanation of the role, with the takeover command.
pub const ANNOTATION_STORE_MESSAGE: &str = "reprieve.dev/store-message";
/// Annotation on [`STORE_LEASE`]: the last cluster that was seen running as the owner of the store.
pub const ANNOTATION_STORE_SEEN_OWNER: &str = "reprieve.dev/store-seen-owner";
/// Annotation on [`STORE_LEASE`]: the store in which that owner was seen.
pub const ANNOTATION_STORE_URL: &str = "reprieve.dev/store-url";
/// Annotation on [`STORE_LEASE`] that requests a takeover. Its value is the owner to replace.
pub const ANNOTATION_TAKE_OVER_STORE: &str = "reprieve.dev/take-over-store";
/// Label on a Secret with keys in the operator's namespace. The guard refuses to delete such a Secret
/// unless the value is `retired`.
pub const LABEL_KEYS: &str = "reprieve.dev/keys";
/// Label on [`LEASE`]: the version of the current leader.
pub const LABEL_VERSION: &str = "app.kubernetes.io/version";
/// The ConfigMap in the operator's namespace that records recent purges across all requests, for
/// the rolling limit. Only the operator may write it, and it cannot be deleted.
pub const LEDGER: &str = "reprieve-purges";
/// Prefix of ServiceAccount user names. A ServiceAccount does not count as a person.
pub const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// Prefix of the user names that Kubernetes reserves, such as those of nodes, controllers and
/// anonymous requests.
pub const SYSTEM_PREFIX: &str = "system:";

/// The ServiceAccount that applies an App's manifests. It is created in each Site namespace. The
/// RoleBinding and ClusterRole that grant its permissions have the same name.
pub const APP_ACCOUNT: &str = "reprieve-app";
/// The name of the DeletionPolicy for a Site that does not set `spec.policyRef`.
pub const DEFAULT_POLICY: &str = "default";
/// The RBAC verb on `deletionrequests` that is required to approve a request.
pub const VERB_APPROVE: &str = "approve";
/// The RBAC verb on `deletionrequests` that is required to delete the record of a completed request.
pub const VERB_DELETE_TOMBSTONE: &str = "delete-tombstone";
/// The RBAC verb on `sites` that is required to lift or change a legal hold.
pub const VERB_LIFT_HOLD: &str = "lift-hold";
/// The RBAC verb on `deletionpolicies` that is required to weaken a policy.
pub const VERB_WEAKEN: &str = "weaken";
/// The RBAC verb on `customresourcedefinitions` that is required to change Reprieve's CRDs.
pub const VERB_UPGRADE: &str = "upgrade";

/// The operator's field manager for server-side apply.
pub const FIELD_MANAGER: &str = "reprieve";
/// The field manager for the changes that a hold makes to workloads, which keeps them identifiable.
pub const HOLD_MANAGER: &str = "reprieve-hold";
/// The field manager for an App's manifests. The fields that it owns belong to the App.
pub const APP_MANAGER: &str = "reprieve-app";

/// Returns whether a namespace belongs to Kubernetes or Reprieve, and so cannot be part of a Site.
pub fn is_system_namespace(name: &str) -> bool {
    ["default", OPERATOR_NAMESPACE, DATA_NAMESPACE].contains(&name) || name.starts_with("kube-")
}
/// In a backup's record of a PersistentVolume, and on a volume that was created from it: its own reclaim policy, which the
/// recycle bin had replaced with `Retain`.
pub const ANNOTATION_POLICY_BEFORE_BIN: &str = "reprieve.dev/policy-before-bin";
/// On the leader's Lease: what keeps failing in the operator, as a JSON list.
pub const ANNOTATION_FAILURES: &str = "reprieve.dev/failures";
/// On the store's Lease: when files were found to have vanished from the store. Nothing expires while it is set.
pub const ANNOTATION_STORE_EMPTIED: &str = "reprieve.dev/store-emptied";
/// On the store's Lease, with the value `true`: the store is on the chart's PVC, and is lost with the cluster.
pub const ANNOTATION_STORE_ON_PVC: &str = "reprieve.dev/store-on-pvc";
/// On the store's Lease, with the value `true`: the store does not enforce conditional writes.
pub const ANNOTATION_STORE_IGNORES_CONDITIONS: &str = "reprieve.dev/store-ignores-conditions";
/// The URL that the chart gives a store on its PVC.
pub(crate) const PVC_STORE_URL: &str = "file:///var/lib/reprieve/trial-store";
/// On a namespace that was released from its Site, with its UID as the value. No adoption rule takes such a namespace.
pub const ANNOTATION_RELEASED: &str = "reprieve.dev/released";
/// On a namespace: the DeletionPolicy whose adoption rule has made it opt in.
pub const ANNOTATION_ADOPTED_BY: &str = "reprieve.dev/adopted-by-policy";
/// On a Site: the digest of the contacts that it got from its namespaces. An adoption rule replaces no others.
pub const ANNOTATION_ADOPTED_CONTACTS: &str = "reprieve.dev/adopted-contacts";
/// On an adopted Site: the UID of a namespace. The first scheduled backup is due as soon as the Site
/// owns that namespace. A restored Site has other UIDs, so it waits for its schedule.
pub const ANNOTATION_FIRST_BACKUP: &str = "reprieve.dev/first-backup";

/// The variable that names the directory in which the store's Secret is mounted.
pub const CREDENTIALS_VARIABLE: &str = "REPRIEVE_CREDENTIALS_DIR";
/// That directory in the Pods of the operator and the gateway.
pub const CREDENTIALS_MOUNT: &str = "/etc/reprieve/store";
/// Label on a Backup that the operator has created because the Site had changed. Its value is `true`.
pub const LABEL_ON_CHANGE: &str = "reprieve.dev/on-change";

/// Label of a namespace that has a fence. The admission policy applies while its value is `true`.
pub const LABEL_FENCED: &str = "reprieve.dev/fenced";
/// Prefix of the annotation that records a fence on a namespace. The UID of its operation follows.
pub const FENCE_PREFIX: &str = "fence.reprieve.dev/";
/// The word in the annotation of a fence that forbids deletions in the namespace.
pub const FENCE_ALL: &str = "*";
/// Annotation that an object has for a moment after a fence, so that its controller tries again.
pub const ANNOTATION_WOKEN: &str = "reprieve.dev/woken";
