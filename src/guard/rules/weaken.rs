//! Rules that restrict who can weaken a DeletionPolicy.

use super::definition::{Check, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// Restricts weakening or deleting a DeletionPolicy. Any change to a field that `weaker` does not
/// list is treated as weakening, so new fields are protected by default.
pub(super) fn weaken() -> GuardPolicy {
    Policy {
        name: policy::WEAKEN,
        matches: &[Match {
            group: names::GROUP,
            resources: &["deletionpolicies"],
            operations: &["CREATE", "UPDATE", "DELETE"],
        }],
        variables: &[
            (
                "name",
                "oldObject == null ? object.metadata.?name.orValue('') : oldObject.metadata.name",
            ),
            // Use `dyn`, so that fields added to the CRD later are also compared. A new policy is
            // compared with the built-in one, which applies while `default` does not exist.
            ("before", "oldObject == null ? dyn($BUILT_IN_POLICY) : dyn(oldObject.spec)"),
            ("after", "object == null ? dyn({}) : dyn(object.spec)"),
            ("weaker", "$WEAKER"),
            (
                "mayWeaken",
                "authorizer.group('$GROUP').resource('deletionpolicies').name(variables.name)
                    .check('$VERB_WEAKEN').allowed()",
            ),
            // The operator creates a missing policy from the chart's values or from the store, where a person has
            // chosen its protections.
            (
                "isInstalled",
                "request.userInfo.username == '$OPERATOR_USER' && variables.weaker.all(field, field.split('.')[0]
                    in ['recycleBin', 'protectCrds', 'copyVolumes', 'backupOnChange', 'breaker'])",
            ),
            (
                "how",
                "'This needs the RBAC verb $VERB_WEAKEN on deletionpolicies.$GROUP ' + \
                 variables.name + '. Ask an administrator to run: kubectl create clusterrole \
                 <role> --verb=$VERB_WEAKEN --resource=deletionpolicies.$GROUP --resource-name=' \
                 + variables.name + ' && kubectl create clusterrolebinding <role> \
                 --clusterrole=<role> --user=' + request.userInfo.username",
            ),
        ],
        checks: &[
            Check {
                what: "DELETE of a DeletionPolicy",
                who: "users with the RBAC verb `weaken` on it",
                allow: "request.operation != 'DELETE' || variables.mayWeaken",
                message: "deleting a DeletionPolicy needs the RBAC verb weaken on it",
                explain: "request.userInfo.username + ' cannot delete DeletionPolicy ' + \
                     variables.name + ', because Sites may depend on it. ' + variables.how",
            },
            Check {
                what: "UPDATE that weakens a DeletionPolicy: a shorter retention window, higher \
                     limits, a smaller quorum, shorter backup retention, a higher or removed \
                     maximum backup age, a protection that is turned off, a smaller recycle bin, a removed entry of `externalKinds` or `adoption`, or any change to \
                     `alerts` or to another requirement",
                who: "users with the RBAC verb `weaken` on it",
                allow: "request.operation != 'UPDATE' || variables.weaker.size() == 0
                    || variables.mayWeaken",
                message: "weakening a DeletionPolicy needs the RBAC verb weaken on it",
                explain: "request.userInfo.username + ' cannot make DeletionPolicy ' + variables.name \
                     + ' weaker (' + variables.weaker.join(', ') + '). ' + variables.how",
            },
            Check {
                what: "CREATE of a DeletionPolicy `default` that is weaker than the built-in policy \
                     (Production with default values)",
                who: "users with the RBAC verb `weaken` on it, and the operator if only the recycle bin, CRD protection, \
                     copies, backups on change or the circuit breaker are weaker",
                allow: "request.operation != 'CREATE' || variables.name != '$DEFAULT_POLICY'
                    || variables.weaker.size() == 0 || variables.isInstalled || variables.mayWeaken",
                message: "creating a default DeletionPolicy that is weaker than the built-in policy \
                     needs the RBAC verb weaken on it",
                explain: "request.userInfo.username + ' cannot create DeletionPolicy $DEFAULT_POLICY, \
                     because it is weaker (' + variables.weaker.join(', ') + ') than the built-in \
                     policy that it replaces. ' + variables.how",
            },
            Check {
                what: "Setting the annotation `reprieve.dev/unfreeze` on a DeletionPolicy, which resets the circuit breaker",
                who: "users with the RBAC verb `weaken` on it",
                allow: "object == null || !('$GROUP/unfreeze' in object.metadata.?annotations.orValue({}))
                    || (oldObject != null && oldObject.metadata.?annotations[?'$GROUP/unfreeze'] == object.metadata.?annotations[?'$GROUP/unfreeze'])
                    || variables.mayWeaken",
                message: "resetting the circuit breaker needs the RBAC verb weaken on the DeletionPolicy",
                explain: "request.userInfo.username + ' cannot reset the circuit breaker. ' + variables.how",
            },
            Check {
                what: "Setting an annotation `empty.reprieve.dev/…` on a DeletionPolicy, which frees a retained volume",
                who: "users with the RBAC verb `weaken` on it",
                allow: "object == null || object.metadata.?annotations.orValue({}).all(k, !k.startsWith('empty.$GROUP/')
                        || (oldObject != null && oldObject.metadata.?annotations[?k].orValue('') == object.metadata.annotations[k]))
                        || variables.mayWeaken",
                message: "emptying the recycle bin needs the RBAC verb weaken on the DeletionPolicy",
                explain: "request.userInfo.username + ' cannot empty the recycle bin of DeletionPolicy ' + variables.name \
                          + '. ' + variables.how",
            },
        ],
    }
    .build()
}

/// Restricts changes to a Site's `policyRef`, because the new DeletionPolicy could be weaker.
pub(super) fn policy_refs() -> GuardPolicy {
    Policy {
        name: policy::POLICY_REFS,
        matches: &[Match { group: names::GROUP, resources: &["sites"], operations: &["UPDATE"] }],
        variables: &[
            ("before", "oldObject.spec.?policyRef.?name.orValue('$DEFAULT_POLICY')"),
            ("after", "object.spec.?policyRef.?name.orValue('$DEFAULT_POLICY')"),
            (
                "mayWeaken",
                "authorizer.group('$GROUP').resource('deletionpolicies').name(variables.before)
                    .check('$VERB_WEAKEN').allowed()",
            ),
        ],
        checks: &[Check {
            what: "UPDATE of a Site's `policyRef`",
            who: "users with the RBAC verb `weaken` on the Site's current DeletionPolicy",
            allow: "variables.before == variables.after || variables.mayWeaken",
            message: "changing the DeletionPolicy of a Site needs the RBAC verb weaken on its current \
                 DeletionPolicy",
            explain: "request.userInfo.username + ' cannot move Site ' + request.name + ' from \
                 DeletionPolicy ' + variables.before + ' to ' + variables.after + '. This needs \
                 the RBAC verb $VERB_WEAKEN on deletionpolicies.$GROUP ' + variables.before + '. \
                 Ask an administrator to run: kubectl create clusterrole <role> \
                 --verb=$VERB_WEAKEN --resource=deletionpolicies.$GROUP --resource-name=' + \
                 variables.before + ' && kubectl create clusterrolebinding <role> \
                 --clusterrole=<role> --user=' + request.userInfo.username",
        }],
    }
    .build()
}
