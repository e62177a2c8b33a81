//! Rules for Sites and Apps, their finalizer and annotations, and the status of all Reprieve kinds.

use super::definition::{
    ANNOTATIONS_AFTER, ANNOTATIONS_BEFORE, Check, HOW_TO_KEEP, IS_OPERATOR, Match, Policy,
};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

const CREATE_UPDATE: &[&str] = &["CREATE", "UPDATE"];

/// Only the operator can delete a Site or App, and only in the phase `Purging` or `Releasing`.
///
/// The namespace controller can delete an App in a terminating namespace once the operator has
/// removed the App's finalizer. Otherwise a namespace whose deletion bypassed the gates would stay
/// in `Terminating` forever.
pub(super) fn delete_entities() -> GuardPolicy {
    Policy {
        name: policy::DELETE_ENTITIES,
        matches: &[Match {
            group: names::GROUP,
            resources: &["sites", "apps"],
            operations: &["DELETE"],
        }],
        variables: &[
            IS_OPERATOR,
            HOW_TO_KEEP,
            ("phase", "oldObject.?status.?deletion.?phase.orValue('')"),
            ("request", "oldObject.?status.?deletion.?requestRef.?name.orValue('')"),
            (
                "what",
                "request.kind.kind + ' ' + (request.?namespace.orValue('') == ''
                    ? oldObject.metadata.name
                    : request.namespace + '/' + oldObject.metadata.name)",
            ),
            (
                "letGo",
                "request.kind.kind == 'App'
                    && request.userInfo.username in ['$NAMESPACE_CONTROLLER', '$CONTROLLER_MANAGER']
                    && has(namespaceObject.metadata.deletionTimestamp)
                    && !('$FINALIZER' in oldObject.metadata.?finalizers.orValue([]))",
            ),
            (
                // A duplicate, or a purged Site that a sync has recreated, is safe to delete, because the
                // operator adds its finalizer to every entity that owns objects or has backups to wait for.
                "isEmpty",
                "!('$FINALIZER' in oldObject.metadata.?finalizers.orValue([]))
                    && !('$ANNOTATION_RESTORE' in oldObject.metadata.?annotations.orValue({}))
                    && oldObject.?status.?conditions.orValue([]).exists(c, c.type == 'Ready'
                        && (c.reason == 'DuplicateId' || c.reason == 'AwaitingRestore' && request.kind.kind == 'Site'
                            && dyn(oldObject.spec).?legalHold.?reason.orValue('') == ''))
                    && oldObject.?status.?namespaces.orValue([]).size() == 0
                    && oldObject.?status.?objects.orValue([]).size() == 0",
            ),
        ],
        checks: &[Check {
            what: "DELETE of a Site under a legal hold, or of one of its Apps, by the operator",
            who: "nobody",
            allow: "!variables.isOperator || (request.kind.kind == 'Site'
                ? dyn(oldObject.spec).?legalHold.?reason.orValue('') == ''
                : !('$ANNOTATION_LEGAL_HOLD' in namespaceObject.metadata.?annotations.orValue({})))",
            message: "the Site is under a legal hold",
            explain: "variables.what + ' cannot be deleted, because of a legal hold. To list the holds: \
                 kubectl reprieve legal-hold'",
        }, Check {
            what: "DELETE of a Site or an App",
            who: "the operator, in the phase `Purging` or `Releasing`; the namespace controller, for an App \
                 without the finalizer in a terminating namespace; any user, if the object never owned \
                 anything, and has a duplicate ID or that of a purged Site",
            allow: "(variables.isOperator && variables.phase in ['Purging', 'Releasing'])
                || variables.letGo || variables.isEmpty",
            message: "Sites and Apps can be deleted only through a DeletionRequest",
            explain: r#"variables.request != ''
                ? variables.what + ' can be deleted only by the operator, after DeletionRequest '
                    + variables.request + ' passes every gate (current deletion phase: '
                    + variables.phase + '). To cancel the deletion of ' + variables.what
                    + ': kubectl patch dreq '
                    + variables.request + ''' --type=merge -p '{"spec":{"cancel":true}}' '''
                : variables.what + ' can be deleted only through an approved DeletionRequest. '
                    + variables.keep
                    + '''To create a request: echo '{"apiVersion":"$API_VERSION","kind":"DeletionRequest",'''
                    + '''"metadata":{"generateName":"delete-","annotations":{"$ANNOTATION_REQUESTED_BY":'''
                    + strings.quote(request.userInfo.username).replace("'", '\\u0027')
                    + '''}},"spec":{"target":{"kind":"'''
                    + request.kind.kind + '''","ids":['''
                  + strings.quote(oldObject.?spec.?id.orValue('<id>')).replace("'", '\\u0027')
                  + ''']},"reason":"<why>"}}' | kubectl create -f -'''"#,
        }],
    }
    .build()
}

/// Only the operator can add or remove the Reprieve finalizer.
pub(super) fn finalizers() -> GuardPolicy {
    Policy {
        name: policy::FINALIZERS,
        matches: &[Match {
            group: names::GROUP,
            resources: &[
                "sites",
                "sites/*",
                "apps",
                "apps/*",
                "deletionrequests",
                "deletionrequests/*",
                "restoredrills",
                "restoredrills/*",
            ],
            operations: CREATE_UPDATE,
        }],
        variables: &[
            IS_OPERATOR,
            (
                "before",
                "oldObject != null && '$FINALIZER' in oldObject.metadata.?finalizers.orValue([])",
            ),
            ("after", "'$FINALIZER' in object.metadata.?finalizers.orValue([])"),
        ],
        checks: &[Check {
            what: "Adding or removing the finalizer `reprieve.dev/retention` on a Site, App, \
                 DeletionRequest or RestoreDrill",
            who: "the operator",
            allow: "variables.isOperator || variables.before == variables.after",
            message: "only the operator can add or remove the finalizer",
            explain: "'the finalizer $FINALIZER of ' + request.kind.kind + ' ' + request.name + ' can be '
                + (variables.before ? 'removed' : 'added') + ' only by the operator. '
                + (request.kind.kind == 'DeletionRequest'
                    ? 'It is removed after the hold has ended. To cancel the request: kubectl \
                       delete dreq ' + request.name + ' --wait=false'
                    : request.kind.kind == 'RestoreDrill'
                    ? 'It is present during a run and is removed after the cleanup. To check the \
                       run: kubectl get drill ' + request.name + ' -o wide'
                    : (variables.before
                        ? 'It is removed when an approved DeletionRequest purges the object. '
                            + 'To write one, see: kubectl explain deletionrequest.spec'
                        : 'Omit it, because the operator adds it automatically. To check: kubectl \
                           get ' + request.resource.resource + ' ' + request.name + ' -o yaml'))",
        }],
    }
    .build()
}

/// Forbids owner references, because the garbage collector deletes an object whose owner is missing
/// or deleted.
pub(super) fn owner_references() -> GuardPolicy {
    Policy {
        name: policy::OWNER_REFERENCES,
        matches: &[Match {
            group: names::GROUP,
            resources: &["sites", "apps", "backups"],
            operations: CREATE_UPDATE,
        }],
        variables: &[],
        checks: &[Check {
            what: "Owner references on a Site, App or Backup",
            who: "nobody",
            allow: "object.metadata.?ownerReferences.orValue([]).size() == 0",
            message: "Sites, Apps and Backups cannot have owner references, because the garbage \
                 collector would delete them with their owner. Remove metadata.ownerReferences",
            explain: "request.kind.kind + ' ' + request.name + ' cannot have owner references, because \
                 the garbage collector would delete it with its owner. Remove \
                 metadata.ownerReferences. To group objects, use a label: kubectl label ' + \
                 request.resource.resource + ' ' + request.name + ' <key>=<value>'",
        }],
    }
    .build()
}

/// Only the operator can write status, because the gates rely on it. The policy matches the whole
/// API group, so it also covers future kinds.
pub(super) fn status() -> GuardPolicy {
    Policy {
        name: policy::STATUS,
        matches: &[Match {
            group: names::GROUP,
            // Match the main resources too. If the status subresource is removed from a CRD, an
            // ordinary update can write the status.
            resources: &["*", "*/status"],
            operations: CREATE_UPDATE,
        }],
        variables: &[
            IS_OPERATOR,
            ("before", "oldObject == null ? optional.none() : oldObject.?status"),
        ],
        checks: &[Check {
            what: "Writing the `status` of any object in `reprieve.dev`",
            who: "the operator",
            allow: "variables.isOperator || (request.?subResource.orValue('') != 'status'
                && object.?status == variables.before)",
            message: "only the operator can write the status",
            explain: "'the status of ' + request.kind.kind + ' ' + request.name
                + ' can be written only by the operator, which derives it from the cluster state. '
                + (request.kind.kind == 'DeletionRequest'
                    ? 'To approve the request: kubectl annotate dreq ' + request.name
                        + ' \"$APPROVAL_PREFIX<you>=<digest> <your user name>\"'
                    : 'Edit the spec instead: kubectl edit '
                        + request.resource.resource + ' ' + request.name)",
        }],
    }
    .build()
}

/// Protects the annotation that pauses the reconciliation of a Site or App during a restore.
pub(super) fn restore_mark() -> GuardPolicy {
    Policy {
        name: policy::RESTORE_MARK,
        matches: &[Match {
            group: names::GROUP,
            resources: &["sites", "sites/*", "apps", "apps/*"],
            operations: CREATE_UPDATE,
        }],
        variables: &[
            IS_OPERATOR,
            ANNOTATIONS_BEFORE,
            ANNOTATIONS_AFTER,
        ],
        checks: &[Check {
            what: "Setting, changing or removing the annotation `reprieve.dev/restore` on a Site or \
                 App",
            who: "the operator",
            allow: "variables.isOperator
                || variables.before[?'$ANNOTATION_RESTORE'] == variables.after[?'$ANNOTATION_RESTORE']",
            message: "only the operator can change the annotation that marks a Site or App as being \
                 restored",
            explain: "'the annotation $ANNOTATION_RESTORE of ' + request.kind.kind + ' ' + \
                 request.name + ' can be changed only by the operator, which sets it while a \
                 Restore runs. To restore the object, create a Restore: kubectl explain \
                 restore.spec'",
        }],
    }
    .build()
}
