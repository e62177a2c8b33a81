//! The guard: admission policies that require a DeletionRequest for every deletion of a Site or
//! App, even from cluster administrators. The policies are built from the same constants as the API
//! types.
//!
//! This module only builds manifests and must not contact a cluster. Every policy fails closed and
//! takes no parameters, so the API server can also load it from disk. No user or group is exempt,
//! not even the operator.
//!
//! - `rules`: the policies, grouped by subject.
//! - `rbac`: roles for the operator and for users, and the operator's API Priority and Fairness
//!   configuration.

mod compare;
mod docs;
mod mode;
mod object;
pub mod policy;
mod probe;
mod rbac;
mod rules;
mod static_form;

pub use compare::{Difference, difference};
pub use docs::docs_page;
pub use mode::Mode;
pub use object::{GuardKind, GuardObject, GuardPolicy, GuardRule, cascade_protection};
pub use probe::{Probe, ProbeRequest, forbidden_site, is_denied_by, probes};
pub use rbac::flow::operator_flow;
pub use rbac::operator::{
    RequiredPermission, explained_permissions, operator_permissions, operator_rbac,
};
pub use rbac::user_roles::user_roles;
pub use rules::{objects, objects_in, optional_policies, policies, warn_policies};
pub use static_form::{STATIC_SUFFIX, admission_configuration, static_objects};

#[cfg(test)]
mod tests;
