//! The admission policies, grouped by subject.
//!
//! To add one, declare a [`Policy`](definition::Policy) in a submodule, list it in [`policies`],
//! and add rows to the denial table of the guard's end-to-end tests.

mod accounts;
mod advice;
mod cel;
mod churn;
mod crds;
mod defaults;
mod definition;
mod drills;
mod entities;
mod fence;
mod freeze;
mod hold;
mod legal_hold;
mod literal;
mod namespaces;
mod own_objects;
mod requests;
mod retained;
mod snapshots;
mod weaken;
mod weaker;

use super::mode::Mode;
use super::object::{GuardObject, GuardPolicy};

/// Returns all policies with their bindings, in the order in which they are generated and
/// installed.
pub fn policies() -> Vec<GuardPolicy> {
    vec![
        entities::delete_entities(),
        crds::delete_crds(),
        crds::change_crds(),
        entities::finalizers(),
        entities::owner_references(),
        entities::status(),
        entities::restore_mark(),
        namespaces::delete_namespaces(Mode::Enforce),
        namespaces::marks(),
        retained::delete_backups(),
        retained::kept_volumes(),
        retained::keep_disk_advice(),
        snapshots::snapshots(),
        retained::purge_ledger(),
        retained::delete_keys(),
        own_objects::own_objects(),
        drills::restores(),
        requests::approvals(Mode::Enforce),
        requests::requested_by(),
        requests::tombstones(),
        legal_hold::legal_hold(),
        requests::set_requested_by(),
        defaults::set_defaults(),
        weaken::weaken(),
        weaken::policy_refs(),
        advice::advice(),
        accounts::operator_tokens(),
        accounts::operator_secrets(),
        accounts::operator_pods(),
        accounts::operator_limits(),
        accounts::app_accounts(),
        freeze::freeze(),
        hold::hold(),
        fence::fence(),
    ]
}

/// Returns the optional policies. They are not installed by default, and the operator does not
/// require them.
pub fn optional_policies() -> Vec<GuardPolicy> {
    vec![accounts::operator_credential()]
}

/// Returns the policies that the mode `Warn` replaces or adds.
pub fn warn_policies() -> Vec<GuardPolicy> {
    vec![
        namespaces::delete_namespaces(Mode::Warn),
        requests::approvals(Mode::Warn),
        namespaces::warn_namespaces(),
    ]
}

/// Returns the objects of the default mode.
pub fn objects() -> Vec<GuardObject> {
    objects_in(Mode::Enforce)
}

/// Returns all guard objects that the operator compares with the cluster.
pub fn objects_in(mode: Mode) -> Vec<GuardObject> {
    let mut all = policies();
    if mode == Mode::Warn {
        for changed in warn_policies() {
            all.retain(|it| it.policy.name != changed.policy.name);
            all.push(changed);
        }
    }
    all.into_iter().flat_map(|policy| [policy.policy, policy.binding]).collect()
}
