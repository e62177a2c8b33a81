//! The rule for the objects that the operator needs, and that no `helm upgrade` would create again.

use super::definition::{Check, HOW_TO_KEEP, IS_CONFIRMED, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;

pub(super) fn own_objects() -> GuardPolicy {
    Policy {
        name: policy::OWN_OBJECTS,
        matches: &[
            Match {
                group: "",
                resources: &["configmaps", "persistentvolumeclaims", "secrets"],
                operations: &["DELETE"],
            },
            Match { group: "coordination.k8s.io", resources: &["leases"], operations: &["DELETE"] },
        ],
        variables: &[
            HOW_TO_KEEP,
            IS_CONFIRMED,
            ("what", "request.kind.kind + ' ' + oldObject.metadata.name"),
            // A PVC without an owner may have the backup store.
            (
                "isNeeded",
                "variables.what in ['Secret reprieve-store', 'Lease reprieve-store', 'ConfigMap reprieve-journal']
                    || request.kind.kind == 'PersistentVolumeClaim' && !has(oldObject.metadata.ownerReferences)",
            ),
        ],
        checks: &[Check {
            what: "DELETE of the Secret or Lease `reprieve-store`, the ConfigMap `reprieve-journal` \
                 or a PVC without an owner, in `reprieve-system`",
            who: "everyone, once it has the annotation `reprieve.dev/allow-deletion: \"true\"`",
            allow: "request.namespace != '$OPERATOR_NAMESPACE' || !variables.isNeeded
                || variables.isConfirmed",
            message: "an object that Reprieve needs cannot be deleted",
            explain: "variables.what + ' cannot be deleted, because Reprieve needs it for its backup \
                 store or journal. To change it, use kubectl apply. ' + variables.keep + 'To delete \
                 it on purpose, first run: kubectl annotate ' + variables.what.lowerAscii() + \
                 ' -n $OPERATOR_NAMESPACE $GROUP/allow-deletion=true'",
        }],
    }
    .build()
}
