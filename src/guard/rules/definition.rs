//! Types for declaring policies, and their conversion to Kubernetes objects.

use serde_json::{Value, json};

use super::cel::cel;
use crate::guard::object::{GuardKind, GuardObject, GuardPolicy, GuardRule};

pub(super) struct Match {
    pub group: &'static str,
    pub resources: &'static [&'static str],
    pub operations: &'static [&'static str],
}

/// One validation of a policy. `allow` and `explain` are CEL, with the `$NAME` constants of
/// [`cel`].
pub(super) struct Check {
    /// The request, as described in the docs.
    pub what: &'static str,
    /// The users who can send the request, as described in the docs.
    pub who: &'static str,
    /// Evaluates to true if the request is allowed.
    pub allow: &'static str,
    /// A one-line denial message. The API server uses it if `explain` cannot be evaluated.
    pub message: &'static str,
    /// The full denial message: the object, the cause and a command to use instead.
    pub explain: &'static str,
}

/// A variable that several policies share, as its name and CEL expression.
pub(super) const IS_OPERATOR: (&str, &str) =
    ("isOperator", "request.userInfo.username == '$OPERATOR_USER'");
pub(super) const ANNOTATIONS_BEFORE: (&str, &str) =
    ("before", "oldObject == null ? {} : oldObject.metadata.?annotations.orValue({})");
pub(super) const ANNOTATIONS_AFTER: (&str, &str) =
    ("after", "object.metadata.?annotations.orValue({})");

/// Whether a user has confirmed the deletion of the object.
pub(super) const IS_CONFIRMED: (&str, &str) = (
    "isConfirmed",
    "oldObject.metadata.?annotations[?'$GROUP/allow-deletion'].orValue('') == 'true'",
);
/// The advice that comes first when a deletion is refused, because most come from a chart that has dropped the object.
pub(super) const HOW_TO_KEEP: (&str, &str) = (
    "keep",
    "'If a Helm chart has dropped it, keep it and upgrade again: kubectl annotate ' \
     + (request.kind.kind == 'CustomResourceDefinition' ? 'crd' : request.kind.kind.lowerAscii()) \
     + ' ' + oldObject.metadata.name + (request.kind.kind == 'Namespace' \
     || request.?namespace.orValue('') == '' ? '' : ' -n ' + request.namespace) \
     + ' helm.sh/resource-policy=keep (for Argo CD and Flux, see docs/adopt.md). '",
);

/// The declaration of a validating policy. The API server reports the first check that fails, so
/// the order of the checks determines the message.
pub(super) struct Policy<'a> {
    pub name: &'static str,
    pub matches: &'static [Match],
    /// Evaluated lazily, when a check or message first uses them.
    pub variables: &'a [(&'static str, &'static str)],
    pub checks: &'a [Check],
}

impl Policy<'_> {
    pub fn build(&self) -> GuardPolicy {
        // With `Audit`, the audit log names the policy and the check of every denial.
        self.with_actions(&["Deny", "Audit"])
    }

    /// Builds a policy that allows every request, and returns its messages as warnings.
    pub fn build_warning(&self) -> GuardPolicy {
        self.with_actions(&["Warn"])
    }

    fn with_actions(&self, actions: &[&str]) -> GuardPolicy {
        let mut spec = spec(self.matches, self.variables);
        spec["validations"] = self.checks.iter().map(Check::build).collect();
        let binding = json!({ "policyName": self.name, "validationActions": actions });
        GuardPolicy {
            policy: GuardObject::new(GuardKind::ValidatingAdmissionPolicy, self.name, spec),
            binding: GuardObject::new(
                GuardKind::ValidatingAdmissionPolicyBinding,
                self.name,
                binding,
            ),
            rules: self.checks.iter().map(Check::rule).collect(),
        }
    }
}

impl Check {
    fn rule(&self) -> GuardRule {
        GuardRule {
            request: self.what.to_owned(),
            allowed_for: self.who.to_owned(),
            message: self.message.to_owned(),
        }
    }

    fn build(&self) -> Value {
        json!({
            "expression": cel(self.allow),
            "message": self.message,
            "messageExpression": cel(self.explain),
            // The default reason gives status 422, which suggests a malformed request.
            "reason": "Forbidden",
        })
    }
}

/// The declaration of a mutating policy.
pub(super) struct Mutator {
    pub name: &'static str,
    pub matches: &'static [Match],
    /// Names and CEL expressions. A variable can use the variables before it.
    pub variables: &'static [(&'static str, &'static str)],
    /// CEL that evaluates to a list of JSON Patch operations.
    pub patch: String,
}

impl Mutator {
    pub fn build(&self) -> GuardPolicy {
        let mut spec = spec(self.matches, self.variables);
        let patch = json!({ "expression": cel(&self.patch) });
        spec["mutations"] = json!([{ "patchType": "JSONPatch", "jsonPatch": patch }]);
        spec["reinvocationPolicy"] = json!("Never");
        let binding = json!({ "policyName": self.name });
        GuardPolicy {
            policy: GuardObject::new(GuardKind::MutatingAdmissionPolicy, self.name, spec),
            binding: GuardObject::new(
                GuardKind::MutatingAdmissionPolicyBinding,
                self.name,
                binding,
            ),
            rules: vec![],
        }
    }
}

/// Builds the fields that validating and mutating policies share. Server-side defaults are
/// explicit, because the live object is compared with this one.
fn spec(matches: &[Match], variables: &[(&str, &str)]) -> Value {
    let rule = |m: &Match| {
        json!({
            "apiGroups": [m.group],
            // Match all versions. `Equivalent` finds other versions only while the named version is
            // served.
            "apiVersions": ["*"],
            "operations": m.operations,
            "resources": m.resources,
            "scope": "*",
        })
    };
    let mut spec = json!({
        "failurePolicy": "Fail",
        "matchConstraints": {
            "matchPolicy": "Equivalent",
            "namespaceSelector": {},
            "objectSelector": {},
            "resourceRules": matches.iter().map(rule).collect::<Vec<_>>(),
        },
    });
    // The API server drops empty lists, so the live object would never match.
    if !variables.is_empty() {
        let variable =
            |(name, text): &(&str, &str)| json!({ "name": name, "expression": cel(text) });
        spec["variables"] = variables.iter().map(variable).collect();
    }
    spec
}
