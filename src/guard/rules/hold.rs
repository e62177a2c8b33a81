//! The rule that refuses deletions in a Site that a DeletionRequest holds, so that a cancellation finds the whole tenant.
//! `hold::fence` writes its annotations.

use serde_json::json;

use super::churn::{IS_APP, IS_CHURN, IS_CONTROLLER, IS_TEMPORARY, IS_TOKEN, RESOURCE};
use super::definition::{Check, Match, Policy};
use crate::guard::object::{GuardObject, GuardPolicy};
use crate::guard::policy;
use crate::kinds::names;

pub(super) fn hold() -> GuardPolicy {
    let mut built = Policy {
        name: policy::HOLD,
        matches: &[Match { group: "*", resources: &["*"], operations: &["DELETE"] }],
        variables: &[
            RESOURCE,
            IS_CHURN,
            IS_APP,
            IS_CONTROLLER,
            IS_TEMPORARY,
            IS_TOKEN,
            ("annotations", "namespaceObject.metadata.?annotations.orValue({})"),
            (
                "holds",
                "variables.annotations.filter(key, key.startsWith('$FENCE_PREFIX'))
                    .map(key, variables.annotations[key].split(' ')).filter(words, '$FENCE_ALL' in words)",
            ),
            // An operator removes its objects when it pauses, and recreates them. No sync prunes those.
            (
                "isOwned",
                "request.userInfo.username.startsWith('$SERVICE_ACCOUNT_PREFIX')
                 && oldObject.metadata.?ownerReferences.orValue([]).exists(it, it.?controller.orValue(false))",
            ),
        ],
        checks: &[Check {
            what: "DELETE of a lasting object in a Site that a DeletionRequest [holds](deletion.md#the-hold)",
            who: "Reprieve, the garbage collector, a ServiceAccount if the object has a controller, and \
                 everyone once the namespace is terminating",
            allow: "variables.isChurn || variables.isController || variables.isApp || size(variables.holds) == 0
                 || variables.isTemporary || variables.isOwned || variables.isToken
                 || has(namespaceObject.metadata.deletionTimestamp)",
            message: "a DeletionRequest holds the Site",
            explain: "variables.holds[0][0] + ' holds the Site of namespace ' + request.namespace + \
                ', and keeps its objects so that a cancellation returns the whole tenant. The purge deletes \
                them, so keep their files in Git until then, also if you cancel. For its date: kubectl get ' + \
                variables.holds[0][0].lowerAscii()",
        }],
    }
    .build();

    // The policy matches every kind, so it must not be able to fail anywhere else.
    let mut spec = built.policy.spec;
    spec["matchConstraints"]["namespaceSelector"] =
        json!({ "matchLabels": { (names::LABEL_FENCED): "true" } });
    spec["matchConstraints"]["resourceRules"][0]["scope"] = json!("Namespaced");
    built.policy = GuardObject::new(built.policy.kind, policy::HOLD, spec);
    built
}
