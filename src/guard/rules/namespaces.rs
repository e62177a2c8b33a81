//! Rules for site namespaces. They must allow the work of the namespace controller, which writes
//! `namespaces/status`, deletes the contents and then calls `namespaces/finalize`.

use super::definition::{Check, HOW_TO_KEEP, IS_CONFIRMED, IS_OPERATOR, Match, Policy};
use crate::guard::mode::Mode;
use crate::guard::object::GuardPolicy;
use crate::guard::policy;

const ONLY_A_PURGE: Check = Check {
    what: "DELETE of a site namespace",
    who: "the operator, if the namespace has the annotation `reprieve.dev/purge`",
    allow: "!('$LABEL_SITE' in variables.labels)
    || (variables.isOperator && variables.purge != '')",
    message: "only the operator can delete a site namespace, when it purges the Site",
    explain: "'namespace ' + oldObject.metadata.name + ' belongs to Site ' + \
         variables.labels['$LABEL_SITE'] + ' and can be deleted only by the operator, \
         when a DeletionRequest purges that Site. ' + variables.keep + \
         'To delete it with its data, request that: kubectl \
         reprieve request --reason TEXT site/' + \
         variables.labels['$LABEL_SITE']",
};

/// The operator still needs the purge annotation, so that its probe works in both modes.
const UNLESS_FROZEN: Check = Check {
    what: "DELETE of a site namespace",
    who: "everyone but the operator, unless deletions are frozen",
    allow: "!('$LABEL_SITE' in variables.labels) || (variables.isOperator ? variables.purge != ''
        : !$FREEZES.name('all').check('create').allowed()
            || $FREEZES.name('except:' + request.userInfo.username).check('create').allowed())",
    message: "the circuit breaker has frozen deletions in all Sites",
    explain: "'namespace ' + oldObject.metadata.name + ' cannot be deleted' + (variables.isOperator
        ? ' by the operator outside a purge'
        : ', because deletions in all Sites are frozen. For the undo command: kubectl reprieve \
           status. To lift the freeze: kubectl reprieve unfreeze --reason TEXT')",
};

pub(super) fn warn_namespaces() -> GuardPolicy {
    Policy {
        name: policy::WARN_NAMESPACES,
        matches: &[Match { group: "", resources: &["namespaces"], operations: &["DELETE"] }],
        variables: &[IS_OPERATOR, ("site", "oldObject.metadata.?labels[?'$LABEL_SITE'].orValue('')")],
        checks: &[Check {
            what: "DELETE of a site namespace",
            who: "everyone, with a warning",
            allow: "variables.isOperator || variables.site == ''",
            message: "the namespace belongs to a Site",
            explain: "'namespace ' + oldObject.metadata.name + ' belongs to Site ' + variables.site + \
                 '. If the recycle bin is on, you can get it back until its window ends. For the \
                 command: kubectl reprieve undo --site site/' + variables.site",
        }],
    }
    .build_warning()
}

/// In the default mode, only the operator can delete a site namespace, and only if it has the purge annotation. Only the
/// operator can delete a drill's scratch namespace. The operator's namespace cannot be deleted.
pub(super) fn delete_namespaces(mode: Mode) -> GuardPolicy {
    Policy {
        name: policy::DELETE_NAMESPACES,
        matches: &[Match { group: "", resources: &["namespaces"], operations: &["DELETE"] }],
        variables: &[
            IS_OPERATOR,
            HOW_TO_KEEP,
            IS_CONFIRMED,
            // Check labels here instead of in an object selector, so that CEL makes the whole
            // decision.
            ("labels", "oldObject.metadata.?labels.orValue({})"),
            (
                "purge",
                "oldObject.metadata.?annotations.orValue({})[?'$ANNOTATION_PURGE'].orValue('')",
            ),
        ],
        checks: &[
            Check {
                what: "DELETE of the namespace `reprieve-system`",
                who: "nobody; see [Uninstall](../uninstall.md)",
                allow: "oldObject.metadata.name != '$OPERATOR_NAMESPACE'",
                message: "the operator's namespace cannot be deleted. To uninstall, follow \
                     docs/uninstall.md",
                explain: "'namespace ' + oldObject.metadata.name + ' cannot be deleted, because it \
                     contains the operator and the backup keys. To stop the operator: kubectl \
                     scale deployment reprieve -n $OPERATOR_NAMESPACE --replicas=0. To uninstall, \
                     follow docs/uninstall.md'",
            },
            Check {
                what: "DELETE of the namespace `reprieve-data`",
                who: "everyone, once it has the annotation `reprieve.dev/allow-deletion: \"true\"`",
                allow: "oldObject.metadata.name != '$DATA_NAMESPACE' || variables.isConfirmed",
                message: "the namespace of Reprieve's movers cannot be deleted",
                explain: "'namespace $DATA_NAMESPACE cannot be deleted, because backups and restores of \
                     volume data run in it. ' + variables.keep + 'If you have turned data.enabled \
                     off, first run: kubectl annotate namespace $DATA_NAMESPACE \
                     $GROUP/allow-deletion=true'",
            },
            Check {
                what: "DELETE of a namespace of a Site under a legal hold",
                who: "nobody",
                allow: "!('$ANNOTATION_LEGAL_HOLD' in oldObject.metadata.?annotations.orValue({}))",
                message: "the namespace is under a legal hold",
                explain: "'namespace ' + oldObject.metadata.name + ' cannot be deleted, because of a \
                     legal hold. ' + variables.keep + 'To list the holds: kubectl reprieve legal-hold'",
            },
            Check {
                what: "DELETE of a drill's scratch namespace",
                who: "the operator",
                allow: "'$LABEL_SITE' in variables.labels || !('$LABEL_DRILL' in variables.labels)
                    || variables.isOperator",
                message: "only the operator can delete a drill's scratch namespace",
                explain: "'namespace ' + oldObject.metadata.name + ' is a scratch namespace of a \
                     RestoreDrill and can be deleted only by the operator, which does so after \
                     the run. To stop the run, find the drill with kubectl get drill, then run: \
                     kubectl delete drill <name>'",
            },
            match mode {
                Mode::Enforce => ONLY_A_PURGE,
                Mode::Warn => UNLESS_FROZEN,
            },
        ],
    }
    .build()
}

/// Protects Reprieve's labels and annotations on namespaces, and the finalization of site
/// namespaces.
pub(super) fn marks() -> GuardPolicy {
    Policy {
        name: policy::NAMESPACE_MARKS,
        matches: &[Match {
            group: "",
            // Both subresources can also change metadata.
            resources: &["namespaces", "namespaces/status", "namespaces/finalize"],
            operations: &["CREATE", "UPDATE"],
        }],
        variables: &[
            IS_OPERATOR,
            ("labelsBefore", "oldObject == null ? {} : oldObject.metadata.?labels.orValue({})"),
            ("labels", "object.metadata.?labels.orValue({})"),
            (
                "annotationsBefore",
                "oldObject == null ? {} : oldObject.metadata.?annotations.orValue({})",
            ),
            ("annotations", "object.metadata.?annotations.orValue({})"),
            (
                "mayFinalize",
                "variables.isOperator || request.userInfo.username
                    in ['$NAMESPACE_CONTROLLER', '$CONTROLLER_MANAGER']",
            ),
        ],
        checks: &[
            Check {
                what: "Setting, changing or removing the label `reprieve.dev/site` on a namespace",
                who: "the operator",
                allow: "variables.isOperator
                    || variables.labelsBefore[?'$LABEL_SITE'] == variables.labels[?'$LABEL_SITE']",
                message: "only the operator can change the label that assigns a namespace to a Site",
                explain: "'the label $LABEL_SITE of namespace ' + object.metadata.name + ' can be set, \
                     changed or removed only by the operator. To add a namespace to a Site, list \
                     it in spec.namespaces: kubectl edit site <name>'",
            },
            Check {
                what: "Setting, changing or removing the label `reprieve.dev/drill` on a namespace",
                who: "the operator, only when it creates the namespace, and never together with \
                     `reprieve.dev/site`",
                allow: "(variables.labelsBefore[?'$LABEL_DRILL'] == variables.labels[?'$LABEL_DRILL']
                        || (variables.isOperator && request.operation == 'CREATE'))
                    && !('$LABEL_DRILL' in variables.labels && '$LABEL_SITE' in variables.labels)",
                message: "only the operator can set the drill label, when it creates a namespace, and \
                     the label is immutable",
                explain: "'the label $LABEL_DRILL of namespace ' + object.metadata.name + ' is \
                     immutable and can be set only by the operator when it creates a scratch \
                     namespace. Namespaces with this label are deleted when the drill ends. To \
                     test a restore, create a RestoreDrill: kubectl explain restoredrill.spec'",
            },
            Check {
                what: "Setting, changing or removing the annotation `reprieve.dev/purge` on a \
                     namespace",
                who: "the operator",
                allow: "variables.isOperator
                    || variables.annotationsBefore[?'$ANNOTATION_PURGE']
                        == variables.annotations[?'$ANNOTATION_PURGE']",
                message: "only the operator can change the annotation that allows a namespace to be \
                     purged",
                explain: "'the annotation $ANNOTATION_PURGE of namespace ' + object.metadata.name + ' \
                     can be changed only by the operator, which sets it after a DeletionRequest \
                     passes every gate. To write a request, see: kubectl explain \
                     deletionrequest.spec'",
            },
            Check {
                what: "Setting, changing or removing the annotation `reprieve.dev/record` on a \
                     namespace",
                who: "the operator",
                allow: "variables.isOperator
                    || variables.annotationsBefore[?'$ANNOTATION_RECORD']
                        == variables.annotations[?'$ANNOTATION_RECORD']",
                message: "only the operator can change the record of a Site whose deletion bypassed \
                     the guard",
                explain: "'the annotation $ANNOTATION_RECORD of namespace ' + object.metadata.name + ' \
                     can be changed only by the operator, which uses it to recreate a Site whose \
                     deletion bypassed the guard. To check the progress: kubectl describe site ' \
                     + variables.labels[?'$LABEL_SITE'].orValue('<name>') + '. See \
                     docs/runbooks/unexpected-delete.md'",
            },
            Check {
                what: "Setting, changing or removing the annotation `reprieve.dev/legal-hold` on a \
                     namespace",
                who: "the operator",
                allow: "variables.isOperator
                    || variables.annotationsBefore[?'$ANNOTATION_LEGAL_HOLD']
                        == variables.annotations[?'$ANNOTATION_LEGAL_HOLD']",
                message: "only the operator can change the annotation that marks a legal hold",
                explain: "'the annotation $ANNOTATION_LEGAL_HOLD of namespace ' + object.metadata.name \
                     + ' can be changed only by the operator. To place or lift a hold, see: kubectl \
                     reprieve legal-hold --help'",
            },
            Check {
                what: "Removing the label `reprieve.dev/site` from a namespace under a legal hold",
                who: "nobody",
                allow: "!('$ANNOTATION_LEGAL_HOLD' in variables.annotationsBefore)
                    || !('$LABEL_SITE' in variables.labelsBefore) || '$LABEL_SITE' in variables.labels",
                message: "a namespace under a legal hold cannot be released",
                explain: "'namespace ' + object.metadata.name + ' cannot be released, because of a \
                     legal hold. To list the holds: kubectl reprieve legal-hold'",
            },
            Check {
                what: "Setting, changing or removing the label `reprieve.dev/fenced` or an annotation \
                       `fence.reprieve.dev/*` on a namespace",
                who: "the operator; users with `weaken` on DeletionPolicies can \
                      [lift a fence](../break-glass.md#lift-a-fence)",
                allow: "variables.isOperator
                    || [variables.annotationsBefore, variables.annotations].all(side, side.all(key,
                        !key.startsWith('$FENCE_PREFIX')
                        || variables.annotationsBefore[?key] == variables.annotations[?key]))
                    && (variables.labelsBefore[?'$LABEL_FENCED'] == variables.labels[?'$LABEL_FENCED']
                        || '$LABEL_FENCED' in variables.labelsBefore
                        && variables.labels[?'$LABEL_FENCED'].orValue('') == 'false'
                        && authorizer.group('$GROUP').resource('deletionpolicies')
                            .check('$VERB_WEAKEN').allowed())",
                message: "only the operator can set or lift a fence",
                explain: "'a fence in namespace ' + object.metadata.name + ' can be set or lifted \
                    only by the operator. To lift one, cancel its operation: kubectl get \
                    restores,deletionrequests. If the operator is down, see docs/break-glass.md'",
            },
            Check {
                what: "`/finalize` of a site namespace",
                who: "the namespace controller and the operator, while the namespace is terminating",
                allow: "request.?subResource.orValue('') != 'finalize'
                    || !('$LABEL_SITE' in variables.labelsBefore || '$LABEL_SITE' in variables.labels)
                    || (variables.mayFinalize && has(oldObject.metadata.deletionTimestamp))",
                message: "only the namespace controller can finalize a site namespace",
                explain: "'namespace ' + object.metadata.name + ' belongs to a Site and can be \
                     finalized only by the namespace controller, once it is terminating and \
                     empty. To see what blocks it: kubectl get namespace ' + object.metadata.name \
                     + ' -o jsonpath={.status.conditions}'",
            },
        ],
    }
    .build()
}
