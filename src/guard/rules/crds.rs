//! Rules for Reprieve's CustomResourceDefinitions, and those that Sites use.

use super::definition::{Check, HOW_TO_KEEP, IS_CONFIRMED, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;

const CRDS: &[&str] = &["customresourcedefinitions"];

/// Forbids deleting a CRD, which would delete its objects and bypass all other policies.
pub(super) fn delete_crds() -> GuardPolicy {
    Policy {
        name: policy::DELETE_CRDS,
        matches: &[Match {
            group: "apiextensions.k8s.io",
            resources: CRDS,
            operations: &["DELETE"],
        }],
        variables: &[HOW_TO_KEEP, IS_CONFIRMED],
        checks: &[Check {
            what: "DELETE of a CustomResourceDefinition in `reprieve.dev`",
            who: "nobody; see [Uninstall](../uninstall.md)",
            allow: "oldObject.spec.group != '$GROUP'",
            message: "CustomResourceDefinitions in reprieve.dev cannot be deleted, because that would \
                 delete all their objects. To uninstall, follow docs/uninstall.md",
            explain: "'CustomResourceDefinition ' + oldObject.metadata.name + ' cannot be deleted, \
                 because that would delete all its objects and bypass the other admission \
                 policies. ' + variables.keep + 'To uninstall, follow docs/uninstall.md, which first removes the policy \
                 bindings: kubectl delete validatingadmissionpolicybindings -l \
                 app.kubernetes.io/part-of=reprieve'",
        }, Check {
            what: "DELETE of a CustomResourceDefinition with the label `reprieve.dev/in-use`",
            who: "everyone, once it has the annotation `reprieve.dev/allow-deletion: \"true\"`",
            allow: "!('$LABEL_IN_USE' in oldObject.metadata.?labels.orValue({}))
                || variables.isConfirmed",
            message: "a CustomResourceDefinition with objects in Sites cannot be deleted",
            explain: "'CustomResourceDefinition ' + oldObject.metadata.name + ' cannot be deleted, \
                 because that would delete its objects in all Sites. ' + variables.keep + \
                 'To list its objects: kubectl get ' + \
                 oldObject.metadata.name + ' -A. To delete it on purpose, first run: kubectl \
                 annotate crd ' + oldObject.metadata.name + ' $GROUP/allow-deletion=true'",
        }],
    }
    .build()
}

/// Restricts CRD changes. A schema change can prune stored fields, and new versions or conversions
/// can hide objects from the rules. Other changes, such as labels and status, are allowed.
pub(super) fn change_crds() -> GuardPolicy {
    Policy {
        name: policy::CHANGE_CRDS,
        matches: &[Match {
            group: "apiextensions.k8s.io",
            resources: CRDS,
            operations: &["UPDATE"],
        }],
        variables: &[
            (
                "same",
                "oldObject.spec.versions == object.spec.versions
                    && oldObject.spec.?conversion == object.spec.?conversion
                    && oldObject.spec.scope == object.spec.scope
                    && oldObject.spec.?preserveUnknownFields == object.spec.?preserveUnknownFields",
            ),
            (
                "mayUpgrade",
                "authorizer.group('apiextensions.k8s.io').resource('customresourcedefinitions')
                    .name(oldObject.metadata.name).check('$VERB_UPGRADE').allowed()",
            ),
        ],
        checks: &[Check {
            what: "UPDATE of the versions, conversion or scope of a CustomResourceDefinition in \
                 `reprieve.dev`",
            who: "users with the RBAC verb `upgrade` on it",
            allow: "oldObject.spec.group != '$GROUP' || variables.same || variables.mayUpgrade",
            message: "changing a CustomResourceDefinition in reprieve.dev needs the RBAC verb upgrade \
                 on it",
            explain: "request.userInfo.username + ' cannot change CustomResourceDefinition ' + \
                 oldObject.metadata.name + ', because stored fields could be lost. This needs the \
                 RBAC verb $VERB_UPGRADE on customresourcedefinitions.apiextensions.k8s.io. Ask \
                 an administrator to run: kubectl create clusterrole <role> --verb=$VERB_UPGRADE \
                 --resource=customresourcedefinitions.apiextensions.k8s.io --resource-name=' + \
                 oldObject.metadata.name + ' && kubectl create clusterrolebinding <role> \
                 --clusterrole=<role> --user=' + request.userInfo.username",
        }],
    }
    .build()
}
