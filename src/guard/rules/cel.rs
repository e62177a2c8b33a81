//! Expands `$NAME` placeholders in CEL expressions with constants from the Rust code.

use std::sync::LazyLock;

use serde_json::json;

use super::literal::literal;
use super::weaker::weaker;
use crate::guard::rbac::user_roles;
use crate::kinds::{DeletionPolicySpec, names};

/// Sorted longest name first, so that no name is replaced as the prefix of a longer one.
static CONSTANTS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let mut all = Vec::from(constants());
    all.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
    all
});

fn constants() -> [(&'static str, String); 53] {
    let text = |name, value: &str| (name, value.to_owned());
    [
        text("$API_VERSION", names::API_VERSION),
        text("$GROUP", names::GROUP),
        text("$FINALIZER", names::FINALIZER),
        text("$LABEL_SITE", names::LABEL_SITE),
        text("$LABEL_FENCED", names::LABEL_FENCED),
        text("$FENCE_PREFIX", names::FENCE_PREFIX),
        text("$FENCE_ALL", names::FENCE_ALL),
        text("$LABEL_IN_USE", names::LABEL_IN_USE),
        text("$LABEL_KEPT", names::LABEL_KEPT),
        text("$LABEL_SNAPSHOT_FOR", names::LABEL_SNAPSHOT_FOR),
        text("$LABEL_MOVER", names::LABEL_MOVER),
        text("$DATA_NAMESPACE", names::DATA_NAMESPACE),
        text("$LABEL_EXPIRED", names::LABEL_EXPIRED),
        text("$SNAPSHOT_PREFIX", names::SNAPSHOT_PREFIX),
        text("$LABEL_DRILL", names::LABEL_DRILL),
        text("$ANNOTATION_FORMER", names::ANNOTATION_FORMER),
        text("$ANNOTATION_PURGE", names::ANNOTATION_PURGE),
        text("$ANNOTATION_RECORD", names::ANNOTATION_RECORD),
        text("$ANNOTATION_RESTORE", names::ANNOTATION_RESTORE),
        text("$ANNOTATION_NOT_MOVED", names::ANNOTATION_NOT_MOVED),
        text("$ANNOTATION_REQUESTED_BY", names::ANNOTATION_REQUESTED_BY),
        text("$ANNOTATION_CANCELLED_BY", names::ANNOTATION_CANCELLED_BY),
        text("$ANNOTATION_LIFT_HOLD", names::ANNOTATION_LIFT_HOLD),
        text("$HOLD_SEPARATOR", crate::kinds::legal_hold::SEPARATOR),
        text("$ANNOTATION_DECIDED_CLAIMS", names::ANNOTATION_DECIDED_CLAIMS),
        text("$ANNOTATION_LEGAL_HOLD", names::ANNOTATION_LEGAL_HOLD),
        text("$VERB_LIFT_HOLD", names::VERB_LIFT_HOLD),
        text("$VERB_DELETE_TOMBSTONE", names::VERB_DELETE_TOMBSTONE),
        text("$APPROVAL_PREFIX", names::APPROVAL_PREFIX),
        text("$REJECTION_PREFIX", names::REJECTION_PREFIX),
        text("$ANNOTATION_REJECTION_REASON", names::ANNOTATION_REJECTION_REASON),
        text("$OPERATOR_USER", names::OPERATOR_USER),
        text("$OPERATOR_NAMESPACE", names::OPERATOR_NAMESPACE),
        text("$OPERATOR_ACCOUNT", names::OPERATOR_ACCOUNT),
        text("$SERVICE_ACCOUNT_PREFIX", names::SERVICE_ACCOUNT_PREFIX),
        text("$VERB_APPROVE", names::VERB_APPROVE),
        text("$VERB_WEAKEN", names::VERB_WEAKEN),
        text("$VERB_UPGRADE", names::VERB_UPGRADE),
        text("$APPROVER_ROLE", user_roles::APPROVER),
        text("$APP_ACCOUNT", names::APP_ACCOUNT),
        text("$DEFAULT_POLICY", names::DEFAULT_POLICY),
        text("$NODE_PREFIX", "system:node:"),
        text("$NODES", "system:nodes"),
        text("$TOKEN_SECRET", "kubernetes.io/service-account-token"),
        text("$TOKEN_ACCOUNT", "kubernetes.io/service-account.name"),
        text("$CREDENTIAL_ID", "authentication.kubernetes.io/credential-id"),
        text("$NAMESPACE_CONTROLLER", "system:serviceaccount:kube-system:namespace-controller"),
        // The namespace controller has this user name if kube-controller-manager runs without a
        // ServiceAccount per controller.
        text("$CONTROLLER_MANAGER", "system:kube-controller-manager"),
        ("$BUILT_IN_POLICY", literal(&json!(DeletionPolicySpec::built_in()))),
        ("$WEAKER", weaker().split_whitespace().collect::<Vec<_>>().join(" ")),
        text("$BREAKER", names::BREAKER),
        (
            "$FREEZES",
            format!(
                "authorizer.serviceAccount('{}', '{}').group('{}').resource('freezes')",
                names::OPERATOR_NAMESPACE,
                names::BREAKER,
                names::GROUP
            ),
        ),
        text("$LEDGER", names::LEDGER),
    ]
}

/// Expands the constants in a CEL expression and joins its lines.
pub(super) fn cel(text: &str) -> String {
    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for (name, value) in CONSTANTS.iter() {
        text = text.replace(name, value);
    }
    assert!(!text.contains('$'), "unknown constant in the guard's CEL: {text}");
    text
}
