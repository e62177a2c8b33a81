//! API Priority and Fairness configuration for the operator.
//!
//! The operator has a dedicated priority level, so a large restore cannot starve tenants' clients.
//! Its Lease requests use the `leader-election` level, so they never queue behind a restore.

use serde_json::{Value, json};

use crate::kinds::names;

const NAME: &str = "reprieve";
const LEASE: &str = "reprieve-lease";
/// Nominal concurrency shares. For comparison, `workload-low` has 100 and `workload-high` has 40.
const SHARES: i64 = 30;
/// The percentage of the operator's seats that other levels can borrow while they are unused.
const LENDABLE: i64 = 90;
/// The most that the operator can borrow from other levels, as a percentage of its own seats.
const BORROWING: i64 = 100;

/// Returns the priority level and the flow schemas, in the order in which to apply them.
pub fn operator_flow() -> Vec<Value> {
    let api_version = "flowcontrol.apiserver.k8s.io/v1";
    let subject = json!({
        "kind": "ServiceAccount",
        "serviceAccount": { "name": names::OPERATOR_ACCOUNT, "namespace": names::OPERATOR_NAMESPACE },
    });
    let schema = |name: &str, level: &str, precedence: i64, rule: Value| {
        let mut rule = rule;
        rule["subjects"] = json!([subject]);
        json!({
            "apiVersion": api_version, "kind": "FlowSchema", "metadata": { "name": name },
            "spec": {
                "priorityLevelConfiguration": { "name": level },
                "matchingPrecedence": precedence,
                // Queue by namespace, so that a large site does not delay a small one.
                "distinguisherMethod": { "type": "ByNamespace" },
                "rules": [rule],
            },
        })
    };
    let lease = json!({ "resourceRules": [{
        "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["*"],
        "namespaces": [names::OPERATOR_NAMESPACE],
    }]});
    let all = json!({
        "resourceRules": [{
            "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"], "namespaces": ["*"],
            "clusterScope": true,
        }],
        "nonResourceRules": [{ "nonResourceURLs": ["*"], "verbs": ["*"] }],
    });
    let level = json!({
        "apiVersion": api_version, "kind": "PriorityLevelConfiguration",
        "metadata": { "name": NAME },
        "spec": {
            "type": "Limited",
            "limited": {
                "nominalConcurrencyShares": SHARES,
                "lendablePercent": LENDABLE,
                "borrowingLimitPercent": BORROWING,
                "limitResponse": {
                    "type": "Queue",
                    "queuing": { "queues": 32, "handSize": 4, "queueLengthLimit": 50 },
                },
            },
        },
    });
    // Match before `service-accounts` (precedence 9000), which all ServiceAccounts share.
    vec![level, schema(NAME, NAME, 900, all), schema(LEASE, "leader-election", 150, lease)]
}
