//! The rule that refuses deletions inside Sites while the circuit breaker has frozen them.
//!
//! Its switch is a ClusterRole, because a policy on disk can have no parameter, and an edit of the guard voids approvals.

use serde_json::json;

use super::churn::{IS_APP, IS_CHURN, IS_CONTROLLER, IS_TEMPORARY, IS_TOKEN, RESOURCE};
use super::definition::{Check, Match, Policy};
use crate::guard::object::{GuardObject, GuardPolicy};
use crate::guard::policy;
use crate::kinds::names;

pub(super) fn freeze() -> GuardPolicy {
    let mut built = Policy {
        name: policy::FREEZE,
        matches: &[Match { group: "*", resources: &["*"], operations: &["DELETE"] }],
        variables: &[
            RESOURCE,
            IS_CHURN,
            IS_APP,
            ("isProbe", "variables.isApp && request.dryRun && request.resource.resource == 'serviceaccounts' && oldObject.metadata.name == '$APP_ACCOUNT'"),
            (
                "isFrozen",
                "(variables.isProbe ? ['all', 'probe'] : ['all']).exists(name,
                 $FREEZES.name(name).check('create').allowed())",
            ),
            // A wildcard grant to all ServiceAccounts also exempts everyone, so it cannot freeze the cluster.
            (
                "isExempt",
                "$FREEZES
                 .name('except:' + (variables.isProbe ? '' : request.userInfo.username)).check('create').allowed()",
            ),
            IS_CONTROLLER,
            IS_TEMPORARY,
            IS_TOKEN,
            // A controller stops reconciling at a refusal, which can prevent a failover. The kinds
            // are listed, because an unknown one may stand for data.
            (
                "isCleanUp",
                "request.userInfo.username.startsWith('$SERVICE_ACCOUNT_PREFIX') && (variables.resource == 'policy/poddisruptionbudgets'
                 || oldObject.metadata.?ownerReferences.orValue([]).exists(it, it.?controller.orValue(false)) && variables.resource in [
                 '/services', '/serviceaccounts', 'rbac.authorization.k8s.io/roles', 'autoscaling/horizontalpodautoscalers',
                 'networking.k8s.io/ingresses', 'networking.k8s.io/networkpolicies', 'gateway.networking.k8s.io/httproutes',
                 'monitoring.coreos.com/podmonitors', 'monitoring.coreos.com/servicemonitors',
                 'argoproj.io/analysisruns', 'argoproj.io/experiments', 'cert-manager.io/certificaterequests',
                 'acme.cert-manager.io/orders', 'acme.cert-manager.io/challenges'])",
            ),
            ("isRevocation", "variables.resource == 'rbac.authorization.k8s.io/rolebindings' || variables.isToken"),
        ],
        checks: &[Check {
            what: "DELETE of a lasting object in a site namespace, during a [freeze](circuit-breaker.md#freeze)",
            who: "Reprieve, the garbage collector, the namespace controller and `breaker.exemptUsers`",
            allow: "variables.isChurn || variables.isController || variables.isApp && !variables.isProbe
                 || !variables.isFrozen || variables.isTemporary
                 || variables.isCleanUp && !variables.isProbe || variables.isRevocation || variables.isExempt",
            message: "the circuit breaker has frozen deletions in all Sites",
            explain: "'deletions in all Sites are frozen, because too many Sites lost objects in a short time. \
                 To reverse the damage, run the kubectl reprieve undo command that kubectl reprieve status \
                 shows. If the removal is intended, announce it: kubectl reprieve unfreeze --reason TEXT --for 1h'",
        }],
    }
    .build();
    // The policy matches every kind, so it must not be able to fail outside Sites.
    let mut spec = built.policy.spec;
    spec["matchConstraints"]["namespaceSelector"] =
        json!({ "matchExpressions": [{ "key": names::LABEL_SITE, "operator": "Exists" }] });
    spec["matchConstraints"]["resourceRules"][0]["scope"] = json!("Namespaced");
    built.policy = GuardObject::new(built.policy.kind, policy::FREEZE, spec);
    built
}
