//! Rules for the data that outlives a Site: Backups, backup keys, retained volumes and the purge
//! ledger.

use super::definition::{ANNOTATIONS_AFTER, Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// Only the operator can delete a Backup.
pub(super) fn delete_backups() -> GuardPolicy {
    Policy {
        name: policy::DELETE_BACKUPS,
        matches: &[Match { group: names::GROUP, resources: &["backups"], operations: &["DELETE"] }],
        variables: &[IS_OPERATOR],
        checks: &[Check {
            what: "DELETE of a Backup",
            who: "the operator, which manages backup retention",
            allow: "variables.isOperator",
            message: "only the operator can delete a Backup",
            explain:
                "'Backup ' + oldObject.metadata.name + ' of Site ' + oldObject.spec.siteRef.name \
                 + ' can be deleted only by the operator, which manages backup retention. To see \
                 how long it is kept: kubectl get backup ' + oldObject.metadata.name + ' -o \
                 jsonpath={.spec.keepUntilTime}'",
        }],
    }
    .build()
}

/// Protects the Secret that holds the archive keys. Updates are allowed, for key rotation.
pub(super) fn delete_keys() -> GuardPolicy {
    Policy {
        name: policy::DELETE_KEYS,
        matches: &[Match { group: "", resources: &["secrets"], operations: &["DELETE"] }],
        variables: &[(
            "label",
            "oldObject.metadata.?labels.orValue({})[?'$GROUP/keys'].orValue('')",
        )],
        checks: &[Check {
            what: "DELETE of the Secret `reprieve-keys`, or of a Secret with the label \
                 `reprieve.dev/keys`, in `reprieve-system`",
            who: "nobody, unless that label is `retired`",
            // The name comes from the object, because a deletecollection request has none.
            allow: "request.namespace != '$OPERATOR_NAMESPACE' || variables.label == 'retired'
                || (oldObject.metadata.name != 'reprieve-keys' && variables.label == '')",
            message: "the Secret that holds the backup keys cannot be deleted",
            explain: "'Secret $OPERATOR_NAMESPACE/' + oldObject.metadata.name + ' cannot be deleted, \
                because encrypted backups are unreadable without its keys. To rotate a key, update the \
                Secret (docs/security.md). If you have a copy and no longer need the Secret: kubectl \
                label secret ' + oldObject.metadata.name
                + ' -n $OPERATOR_NAMESPACE --overwrite $GROUP/keys=retired'",
        }],
    }
    .build()
}

/// Protects retained PersistentVolumes and VolumeSnapshotContents, which hold the only copy of a
/// site's volume data.
pub(super) fn kept_volumes() -> GuardPolicy {
    Policy {
        name: policy::KEPT_VOLUMES,
        matches: &[
            Match {
                group: "",
                resources: &["persistentvolumes", "persistentvolumes/status"],
                operations: &["CREATE", "UPDATE", "DELETE"],
            },
            // The snapshot API is optional. One policy covers both kinds, because a policy for a
            // missing kind could not be tested.
            Match {
                group: "snapshot.storage.k8s.io",
                resources: &["volumesnapshotcontents", "volumesnapshotcontents/status"],
                operations: &["CREATE", "UPDATE", "DELETE"],
            },
            Match { group: "", resources: &["persistentvolumeclaims"], operations: &["UPDATE"] },
        ],
        variables: &[
            IS_OPERATOR,
            // Only the last check concerns a PVC. For the others, it has no labels and no annotations.
            ("isClaim", "request.resource.resource == 'persistentvolumeclaims'"),
            ("before", "oldObject == null || variables.isClaim ? {} : oldObject.metadata.?labels.orValue({})"),
            ("after", "object == null || variables.isClaim ? {} : object.metadata.?labels.orValue({})"),
            ("kept", "'$LABEL_KEPT' in variables.before"),
            ("isVolume", "request.resource.resource == 'persistentvolumes'"),
            (
                "what",
                "(variables.isVolume ? 'PersistentVolume ' : 'VolumeSnapshotContent ') + request.name",
            ),
            ("was", "oldObject == null || variables.isClaim ? {} : oldObject.metadata.?annotations.orValue({})"),
            ("is", "object == null || variables.isClaim ? {} : object.metadata.?annotations.orValue({})"),
            (
                "how",
                "'. To keep its data indefinitely: kubectl annotate ' + request.resource.resource + ' ' + \
                 request.name + ' $GROUP/keep-disk=<reason>. To see what it belongs to: kubectl get ' + request.resource.resource + ' ' + \
                 request.name + ' -o jsonpath={.spec.' + (variables.isVolume ? 'claimRef' : \
                 'volumeSnapshotRef') + '}'",
            ),
        ],
        checks: &[
            Check {
                what: "DELETE of a PersistentVolume or VolumeSnapshotContent with the label \
                     `reprieve.dev/kept`",
                who: "the operator",
                allow: "variables.isOperator || request.operation != 'DELETE' || !variables.kept",
                message: "a retained volume or snapshot cannot be deleted",
                explain: "variables.what + ' is retained for a Site and cannot be deleted until the \
                     last backup that needs it expires, and it has left the recycle bin. The operator then \
                     restores its original policy, which usually deletes its data' + variables.how + \
                     '. To see when: kubectl reprieve bin ls'",
            },
            Check {
                what: "Setting, changing or removing the label `reprieve.dev/kept` on a \
                     PersistentVolume or VolumeSnapshotContent",
                who: "the operator",
                allow: "variables.isOperator || request.operation == 'DELETE'
                    || variables.before[?'$LABEL_KEPT'] == variables.after[?'$LABEL_KEPT']",
                message: "only the operator can change the label that marks a volume or snapshot as \
                     retained",
                explain: "'the label $LABEL_KEPT of ' + variables.what + ' can be set, changed or \
                     removed only by the operator' + variables.how",
            },
            Check {
                what: "Changing the reclaim policy of a PersistentVolume, or the deletion policy of \
                     a VolumeSnapshotContent, with the label `reprieve.dev/kept`",
                who: "the operator",
                // Use `dyn`, because each field exists in the schema of only one of the two kinds.
                allow: "variables.isOperator || request.operation != 'UPDATE' || !variables.kept
                    || (dyn(oldObject).spec.?persistentVolumeReclaimPolicy
                            == dyn(object).spec.?persistentVolumeReclaimPolicy
                        && dyn(oldObject).spec.?deletionPolicy == dyn(object).spec.?deletionPolicy)",
                message: "only the operator can change the reclaim policy of a retained volume or the \
                     deletion policy of a retained snapshot",
                explain: "'the ' + (variables.isVolume ? 'reclaim policy' : 'deletion policy') + ' of \
                     ' + variables.what + ' can be changed only by the operator, because the \
                     object is retained for a Site' + variables.how",
            },
            // The volume has `Retain` already, so setting it is an update that changes nothing.
            Check {
                what: "Setting `Retain` on a retained PersistentVolume whose own policy is `Delete`, or \
                     any other UPDATE that changes nothing",
                who: "the operator and the controllers of Kubernetes, and everyone if it has `keep-disk`",
                allow: r#"variables.isOperator || request.operation != 'UPDATE' || !variables.isVolume
                    || request.?subResource.orValue('') != '' || !variables.kept
                    || !variables.is[?'$ANNOTATION_FORMER'].orValue('').contains('"reclaimPolicy":"Delete"')
                    || '$GROUP/keep-disk' in variables.is
                    || request.userInfo.username == 'system:kube-controller-manager'
                    || request.userInfo.username.startsWith('system:serviceaccount:kube-system:')
                    || dyn(object).spec != dyn(oldObject).spec || variables.before != variables.after
                    || object.metadata.?finalizers != oldObject.metadata.?finalizers
                    || object.metadata.?ownerReferences != oldObject.metadata.?ownerReferences
                    || variables.was.exists(key, !(key in variables.is))
                    || variables.is.exists(key, key != 'kubectl.kubernetes.io/last-applied-configuration'
                        && variables.was[?key] != variables.is[?key])"#,
                message: "the policy Retain is temporary; to keep the disk, set the annotation \
                     reprieve.dev/keep-disk",
                explain: "variables.what + ' has the policy Retain only until Reprieve releases it, and \
                     then gets Delete back, so setting Retain would not keep its disk' + variables.how",
            },
            Check {
                what: "Setting, changing or removing the annotation `reprieve.dev/former` on a \
                     PersistentVolume or VolumeSnapshotContent",
                who: "the operator",
                allow: "variables.isOperator || request.operation == 'DELETE'
                    || variables.was[?'$ANNOTATION_FORMER'] == variables.is[?'$ANNOTATION_FORMER']",
                message: "only the operator can change the annotation that records the original policy \
                     of a retained volume or snapshot",
                explain: "'the annotation $ANNOTATION_FORMER of ' + variables.what + ' can be changed \
                     only by the operator, which uses it to restore the original policy. To \
                     retain the object indefinitely: kubectl annotate ' + \
                     request.resource.resource + ' ' + request.name + ' \
                     reprieve.dev/keep-disk=<reason>'",
            },
            Check {
                what: "Setting, changing or removing the label `reprieve.dev/mover` on a \
                     PersistentVolume or VolumeSnapshotContent",
                who: "the operator",
                allow: "variables.isOperator || request.operation == 'DELETE'
                    || variables.before[?'$LABEL_MOVER'] == variables.after[?'$LABEL_MOVER']",
                message: "only the operator can change the label that marks a volume or snapshot as \
                     temporary",
                explain: "'the label $LABEL_MOVER of ' + variables.what + ' can be changed only by \
                     the operator, which cleans up such objects' + variables.how",
            },
            Check {
                what: "DELETE of a PersistentVolume by the operator's ServiceAccount",
                who: "the operator, only for a mover's volume with the reclaim policy `Retain`; other \
                     users, subject to RBAC",
                allow: "!variables.isOperator || request.operation != 'DELETE' || !variables.isVolume
                    || ('$LABEL_MOVER' in variables.before
                        && dyn(oldObject).spec.?claimRef.?namespace.orValue('') == '$DATA_NAMESPACE'
                        && dyn(oldObject).spec.persistentVolumeReclaimPolicy == 'Retain')",
                message: "the operator can delete only the PersistentVolumes that it has created for movers",
                explain: "'the operator can delete only the PersistentVolumes that it has created for \
                     movers, and ' + variables.what + ' is not one of them' + variables.how",
            },
            // Refusing the deletion itself would fail a script that deletes a PVC a moment after its binding.
            Check {
                what: "Removing the finalizer `kubernetes.io/pvc-protection` of a bound PVC in a Site, \
                     before the [recycle bin](retention.md#recycle-bin) has seen its volume",
                who: "everyone, if the PVC has the annotation `reprieve.dev/allow-deletion=true`",
                allow: "!variables.isClaim
                    || 'kubernetes.io/pvc-protection' in object.metadata.?finalizers.orValue([])
                    || !has(oldObject.metadata.deletionTimestamp)
                    || !('kubernetes.io/pvc-protection' in oldObject.metadata.?finalizers.orValue([]))
                    || dyn(oldObject).?status.?phase.orValue('') != 'Bound'
                    || !('$LABEL_SITE' in namespaceObject.metadata.?labels.orValue({}))
                    || dyn(oldObject).metadata.uid.split('-')[0] in
                        namespaceObject.metadata.?annotations[?'$ANNOTATION_DECIDED_CLAIMS'].orValue('').split(' ')
                    || object.metadata.?annotations[?'$GROUP/allow-deletion'].orValue('') == 'true'",
                message: "the PVC stays until the operator has retained its volume",
                explain: "'PVC ' + request.namespace + '/' + request.name + ' stays until the operator \
                     has retained its volume. Check the operator with kubectl reprieve doctor. To go on \
                     without it, which may delete the data: kubectl annotate pvc ' + request.name + ' -n ' \
                     + request.namespace + ' $GROUP/allow-deletion=true'",
            },
        ],
    }
    .build()
}

/// Warns a user who changes a volume that has `Retain` only until Reprieve releases it. The change may include that policy.
pub(super) fn keep_disk_advice() -> GuardPolicy {
    Policy {
        name: policy::KEEP_DISK_ADVICE,
        matches: &[Match { group: "", resources: &["persistentvolumes"], operations: &["UPDATE"] }],
        variables: &[
            IS_OPERATOR,
            ANNOTATIONS_AFTER,
            (
                "reverts",
                r#"variables.after[?'$ANNOTATION_FORMER'].orValue('').contains('"reclaimPolicy":"Delete"')
                    && !('$GROUP/keep-disk' in variables.after)"#,
            ),
            // Controllers bind volumes, resize them and change their finalizers.
            (
                "mayMeanToKeep",
                "object.metadata.?finalizers == oldObject.metadata.?finalizers
                    && (object.spec == oldObject.spec || object.spec.?claimRef.?uid.orValue('') == '')",
            ),
        ],
        checks: &[Check {
            what: "Changing the metadata of a retained PersistentVolume whose own policy is `Delete`, or \
                 removing its `claimRef`",
            who: "everyone, with a warning",
            allow: "variables.isOperator || !variables.reverts || !variables.mayMeanToKeep",
            message: "the policy Retain is temporary; to keep the disk, set the annotation \
                 reprieve.dev/keep-disk",
            explain: "'PersistentVolume ' + request.name + ' has the policy Retain only until Reprieve \
                 releases it, and then gets Delete back. To keep its disk: kubectl annotate pv ' + \
                 request.name + ' $GROUP/keep-disk=<reason>'",
        }],
    }
    .build_warning()
}

/// Protects the ConfigMap that records recent purges across all requests. Write access to it would
/// bypass the rolling limit.
pub(super) fn purge_ledger() -> GuardPolicy {
    Policy {
        name: policy::PURGE_LEDGER,
        matches: &[Match {
            group: "",
            resources: &["configmaps"],
            operations: &["CREATE", "UPDATE", "DELETE"],
        }],
        variables: &[
            IS_OPERATOR,
            (
                "isLedger",
                "request.?namespace.orValue('') == '$OPERATOR_NAMESPACE'
                    && (oldObject == null ? object.metadata.?name.orValue('')
                        : oldObject.metadata.name) == '$LEDGER'",
            ),
        ],
        checks: &[
            Check {
                what: "DELETE of the purge ledger, the ConfigMap `reprieve-purges` in \
                     `reprieve-system`",
                who: "nobody",
                allow: "request.operation != 'DELETE' || !variables.isLedger",
                message: "the purge ledger cannot be deleted, because the rolling limit depends on it",
                explain: "'ConfigMap $OPERATOR_NAMESPACE/$LEDGER cannot be deleted, because it records \
                     recent purges for the rolling limit. To read it: kubectl get configmap \
                     $LEDGER -n $OPERATOR_NAMESPACE -o yaml'",
            },
            Check {
                what: "CREATE or UPDATE of the purge ledger",
                who: "the operator",
                allow: "request.operation == 'DELETE' || !variables.isLedger || variables.isOperator",
                message: "only the operator can write the purge ledger",
                explain: "'ConfigMap $OPERATOR_NAMESPACE/$LEDGER can be written only by the operator, \
                     because it records recent purges for the rolling limit. To allow more \
                     purges, raise spec.blastRadius.rolling in the DeletionPolicy: kubectl edit \
                     dpol <name>'",
            },
        ],
    }
    .build()
}
