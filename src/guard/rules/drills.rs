//! Rules for drill Restores, which copy tenant objects into scratch namespaces.

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// Only the operator can create a drill Restore, and it cannot delete any other Restore.
pub(super) fn restores() -> GuardPolicy {
    Policy {
        name: policy::DRILL_RESTORES,
        matches: &[Match {
            group: names::GROUP,
            resources: &["restores"],
            operations: &["CREATE", "UPDATE", "DELETE"],
        }],
        variables: &[
            IS_OPERATOR,
            // Use `dyn`, because the field can be null.
            ("before", "oldObject == null ? null : dyn(oldObject).?spec.?source.?drill.orValue(null)"),
            ("after", "object == null ? null : dyn(object).?spec.?source.?drill.orValue(null)"),
        ],
        checks: &[
            Check {
                what: "Setting, changing or removing `spec.source.drill` of a Restore",
                who: "the operator",
                allow: "request.operation == 'DELETE' || variables.isOperator
                    || variables.before == variables.after",
                message: "only the operator can create a drill Restore",
                explain: "'only the operator can set spec.source.drill of Restore ' + request.name + \
                     '. To test a restore, create a RestoreDrill: kubectl explain \
                     restoredrill.spec. For a real restore, use another source: kubectl explain \
                     restore.spec.source'",
            },
            Check {
                what: "DELETE of a Restore by the operator's ServiceAccount",
                who: "the operator, for drill Restores only; other users, subject to RBAC",
                allow: "request.operation != 'DELETE' || !variables.isOperator
                    || variables.before != null",
                message: "the operator can delete only drill Restores",
                explain: "'the operator can delete only drill Restores, and Restore ' + request.name + \
                     ' does not belong to a drill. Send the request as your own user. To check \
                     your identity: kubectl auth whoami'",
            },
        ],
    }
    .build()
}
