//! Rules for lifting a legal hold. The policies for deleting entities and namespaces enforce it.

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// RBAC cannot limit `patch` to one field. A user who has the verb `lift-hold` but not `update` is
/// therefore limited here, so that the role for legal holds cannot edit Sites.
pub(super) fn legal_hold() -> GuardPolicy {
    Policy {
        name: policy::LEGAL_HOLD,
        matches: &[Match { group: names::GROUP, resources: &["sites"], operations: &["UPDATE"] }],
        variables: &[
            IS_OPERATOR,
            ("before", "dyn(oldObject.spec)"),
            ("after", "dyn(object.spec)"),
            ("reason", "variables.before.?legalHold.?reason.orValue('')"),
            ("holds", "variables.after.?legalHold.?reason.orValue('').split('$HOLD_SEPARATOR')"),
            ("notesBefore", "oldObject.metadata.?annotations.orValue({})"),
            ("notes", "object.metadata.?annotations.orValue({})"),
            ("site", "authorizer.group('$GROUP').resource('sites').name(request.name)"),
            ("mayLift", "variables.site.check('$VERB_LIFT_HOLD').allowed()"),
            (
                "onlyHoldChanges",
                "variables.before.all(k, k == 'legalHold' || k in variables.after)
                    && variables.after.all(k, k == 'legalHold'
                        || (k in variables.before && variables.before[k] == variables.after[k]))
                    && object.metadata.?labels == oldObject.metadata.?labels
                    && variables.notesBefore.all(k, k == '$ANNOTATION_LIFT_HOLD' || k in variables.notes)
                    && variables.notes.all(k, k == '$ANNOTATION_LIFT_HOLD'
                        || variables.notesBefore[?k] == variables.notes[?k])
                    && object.metadata.?finalizers == oldObject.metadata.?finalizers",
            ),
        ],
        checks: &[
            Check {
                what: "Removing a hold from `spec.legalHold` of a Site, or setting `reprieve.dev/lift-hold`",
                who: "users with the RBAC verb `lift-hold` on the Site",
                allow: "(variables.reason == ''
                        || variables.reason.split('$HOLD_SEPARATOR').all(it, it in variables.holds))
                    && (!('$ANNOTATION_LIFT_HOLD' in variables.notes)
                        || variables.notesBefore[?'$ANNOTATION_LIFT_HOLD'] == variables.notes[?'$ANNOTATION_LIFT_HOLD'])
                    || variables.mayLift",
                message: "lifting a legal hold needs the RBAC verb lift-hold on the Site",
                explain: "request.userInfo.username + ' cannot lift or change the legal hold of Site ' \
                     + request.name + '. This needs the RBAC verb $VERB_LIFT_HOLD on sites.$GROUP. \
                     Keep spec.legalHold as it is, or ask an administrator to run: kubectl create \
                     clusterrolebinding <name> --clusterrole=reprieve-legal --user=' + \
                     request.userInfo.username",
            },
            Check {
                what: "Changing anything else in a Site, as a user with the RBAC verb `lift-hold`",
                who: "users who also have the RBAC verb `update` on the Site",
                allow: "variables.isOperator || variables.onlyHoldChanges || !variables.mayLift
                    || variables.site.check('update').allowed()",
                message: "your role allows changes only to spec.legalHold of a Site",
                explain: "request.userInfo.username + ' can change only spec.legalHold of Site ' + \
                     request.name + '. For other changes, ask an administrator to run: kubectl \
                     create clusterrolebinding <name> --clusterrole=reprieve-site-admin --user=' \
                     + request.userInfo.username",
            },
        ],
    }
    .build()
}
