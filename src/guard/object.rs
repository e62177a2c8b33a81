//! Types for the generated guard objects.

use std::fmt;

use serde_json::{Value, json};

/// The kind of a guard object. All are in `admissionregistration.k8s.io/v1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GuardKind {
    ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
    MutatingAdmissionPolicy,
    MutatingAdmissionPolicyBinding,
}

impl GuardKind {
    pub fn as_str(self) -> &'static str {
        match self {
            GuardKind::ValidatingAdmissionPolicy => "ValidatingAdmissionPolicy",
            GuardKind::ValidatingAdmissionPolicyBinding => "ValidatingAdmissionPolicyBinding",
            GuardKind::MutatingAdmissionPolicy => "MutatingAdmissionPolicy",
            GuardKind::MutatingAdmissionPolicyBinding => "MutatingAdmissionPolicyBinding",
        }
    }

    pub fn plural(self) -> &'static str {
        match self {
            GuardKind::ValidatingAdmissionPolicy => "validatingadmissionpolicies",
            GuardKind::ValidatingAdmissionPolicyBinding => "validatingadmissionpolicybindings",
            GuardKind::MutatingAdmissionPolicy => "mutatingadmissionpolicies",
            GuardKind::MutatingAdmissionPolicyBinding => "mutatingadmissionpolicybindings",
        }
    }

    /// Whether the guard is incomplete without objects of this kind. Mutating policies are
    /// optional, because clusters before 1.36 lack them and validating policies check the values
    /// that they set.
    pub fn required(self) -> bool {
        !self.mutates()
    }

    pub(super) fn mutates(self) -> bool {
        matches!(
            self,
            GuardKind::MutatingAdmissionPolicy | GuardKind::MutatingAdmissionPolicyBinding
        )
    }
}

impl fmt::Display for GuardKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct GuardObject {
    pub kind: GuardKind,
    pub name: String,
    /// The `spec`, including all server-side defaults, so that the live `spec` must equal it.
    pub spec: Value,
    pub object: Value,
}

impl GuardObject {
    pub(super) fn new(kind: GuardKind, name: &str, spec: Value) -> Self {
        let object = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": kind.as_str(),
            "metadata": {
                "name": name,
                "labels": { "app.kubernetes.io/part-of": "reprieve" },
                "annotations": cascade_protection(),
            },
            "spec": spec,
        });
        GuardObject { kind, name: name.to_owned(), spec, object }
    }
}

/// The annotations that make an object outlast its Argo CD Application or Flux Kustomization. `helm uninstall` still removes it.
pub fn cascade_protection() -> Value {
    json!({
        "argocd.argoproj.io/sync-options": "Delete=false",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    })
}

/// A policy and the binding that enforces it.
#[derive(Clone, Debug, PartialEq)]
pub struct GuardPolicy {
    pub policy: GuardObject,
    pub binding: GuardObject,
    pub rules: Vec<GuardRule>,
}

/// One rule of a policy, as a row of the table in `docs/reference/guard.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardRule {
    pub request: String,
    pub allowed_for: String,
    pub message: String,
}
