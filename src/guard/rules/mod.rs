//! The policies, those of one subject in one file.
//!
//! To add a rule, add a [`Policy`](definition::Policy) to one of them, a line to [`policies`], and
//! lines to `tests/e2e/guard/table.rs`.

mod accounts;
mod cel;
mod crds;
mod defaults;
mod definition;
mod drills;
mod entities;
mod kept;
mod literal;
mod namespaces;
mod requests;
mod weaken;
mod weaker;

use super::object::{GuardObject, GuardPolicy};

/// Every policy with its binding, in the order in which they are written to files and installed.
pub fn policies() -> Vec<GuardPolicy> {
    vec![
        entities::delete_entities(),
        crds::delete_crds(),
        crds::change_crds(),
        entities::finalizers(),
        entities::owner_references(),
        entities::status(),
        entities::restore_mark(),
        namespaces::delete_namespaces(),
        namespaces::marks(),
        kept::delete_backups(),
        kept::kept_volumes(),
        kept::purge_ledger(),
        kept::delete_keys(),
        drills::restores(),
        requests::approvals(),
        requests::requested_by(),
        requests::set_requested_by(),
        defaults::set_defaults(),
        weaken::weaken(),
        weaken::policy_refs(),
        accounts::operator_tokens(),
        accounts::operator_secrets(),
        accounts::operator_pods(),
        accounts::operator_limits(),
        accounts::app_accounts(),
    ]
}

/// Policies that a platform may add, where its cluster allows: not installed by default, and not
/// asked for by the operator.
pub fn optional_policies() -> Vec<GuardPolicy> {
    vec![accounts::operator_credential()]
}

/// Every object of the guard: what the operator compares with what is live.
pub fn objects() -> Vec<GuardObject> {
    policies().into_iter().flat_map(|policy| [policy.policy, policy.binding]).collect()
}
