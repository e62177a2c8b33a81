//! The rule that keeps Pods away from the PVCs of a rollback or a hold. `hold::fence` writes its annotations.

use serde_json::json;

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::{GuardObject, GuardPolicy};
use crate::guard::policy;
use crate::kinds::names;

pub(super) fn fence() -> GuardPolicy {
    let mut built = Policy {
        name: policy::FENCE,
        matches: &[Match { group: "", resources: &["pods", "persistentvolumeclaims"], operations: &["CREATE"] }],
        variables: &[
            IS_OPERATOR,
            ("isPod", "request.resource.resource == 'pods'"),
            (
                "claims",
                "variables.isPod
                    ? dyn(object.spec).?volumes.orValue([]).filter(it, has(it.persistentVolumeClaim))
                        .map(it, string(it.persistentVolumeClaim.claimName))
                    : [string(object.metadata.name)]",
            ),
            ("annotations", "namespaceObject.metadata.?annotations.orValue({})"),
            (
                "fences",
                "variables.annotations.filter(key, key.startsWith('$FENCE_PREFIX'))
                    .map(key, variables.annotations[key].split(' '))
                    .filter(words, variables.claims.exists(it, it in words))",
            ),
        ],
        checks: &[Check {
            what: "CREATE of a [fenced](rollback.md#the-fence) PVC, or of a Pod that mounts one",
            who: "the operator for the PVC, and nobody for the Pod",
            allow: "variables.isOperator && !variables.isPod || size(variables.fences) == 0",
            message: "a Restore or a DeletionRequest has fenced the PVC",
            explain: "'PVC ' + variables.claims.filter(it, it in variables.fences[0])[0] + ' is fenced by ' + \
                variables.fences[0][0] + ', and cannot be created or mounted until that ends. For its progress: \
                kubectl describe ' + variables.fences[0][0].replace('/', '.$GROUP/').lowerAscii()",
        }],
    }
    .build();

    // The policy matches all Pods, so it must not be able to fail anywhere else.
    let mut spec = built.policy.spec;
    spec["matchConstraints"]["namespaceSelector"] =
        json!({ "matchLabels": { (names::LABEL_FENCED): "true" } });
    built.policy = GuardObject::new(built.policy.kind, policy::FENCE, spec);
    built
}
