//! Rules for the CSI snapshots that the operator takes.

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;

/// Limits the operator's permission to delete snapshots to its own, and keeps others from making a
/// snapshot look like one of those.
pub(super) fn snapshots() -> GuardPolicy {
    Policy {
        name: policy::SNAPSHOTS,
        matches: &[Match {
            group: "snapshot.storage.k8s.io",
            resources: &["volumesnapshots", "volumesnapshotcontents"],
            operations: &["CREATE", "UPDATE", "DELETE"],
        }],
        variables: &[
            IS_OPERATOR,
            ("before", "oldObject == null ? {} : oldObject.metadata.?labels.orValue({})"),
            ("after", "object == null ? {} : object.metadata.?labels.orValue({})"),
            ("what", "request.kind.kind + ' ' + request.name"),
        ],
        checks: &[
            Check {
                what: "DELETE of a VolumeSnapshot or VolumeSnapshotContent by the operator's \
                     ServiceAccount",
                who: "the operator, only with the label `reprieve.dev/snapshot-for`; other users, \
                     subject to RBAC",
                allow: "request.operation != 'DELETE' || !variables.isOperator
                    || '$LABEL_SNAPSHOT_FOR' in variables.before",
                message: "the operator can delete only the snapshots that it has created",
                explain: "'the operator can delete only the snapshots that it has created, and ' + \
                     variables.what + ' is not one of them. Send the request as your own user. To \
                     check your identity: kubectl auth whoami'",
            },
            Check {
                what: "Setting, changing or removing the labels `reprieve.dev/snapshot-for` and \
                     `reprieve.dev/expired` on a VolumeSnapshot or VolumeSnapshotContent",
                who: "the operator",
                allow: "variables.isOperator || request.operation == 'DELETE'
                    || ['$LABEL_SNAPSHOT_FOR', '$LABEL_EXPIRED'].all(label,
                        variables.before[?label] == variables.after[?label])",
                message: "only the operator can change the labels that mark a snapshot as its own or \
                     as expired",
                explain: "'the labels $LABEL_SNAPSHOT_FOR and $LABEL_EXPIRED of ' + variables.what + \
                     ' can be changed only by the operator, which deletes such snapshots. To keep \
                     one: kubectl annotate volumesnapshotcontent <name> \
                     reprieve.dev/keep-disk=<reason>'",
            },
            Check {
                what: "CREATE of a VolumeSnapshot whose name starts with `reprieve-snapshot-`",
                who: "the operator",
                allow: "variables.isOperator || request.operation != 'CREATE'
                    || request.resource.resource != 'volumesnapshots'
                    || !object.metadata.name.startsWith('$SNAPSHOT_PREFIX')",
                message: "this VolumeSnapshot name is reserved for the operator",
                explain: "'the name of ' + variables.what + ' starts with $SNAPSHOT_PREFIX, which is \
                     reserved for snapshots that the operator deletes. Choose another name. To see \
                     the names in use: kubectl get volumesnapshots -n ' + request.namespace",
            },
        ],
    }
    .build()
}
