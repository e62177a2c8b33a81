//! Handles a Site's namespace that was deleted by bypassing the guard. Explains how to restore it,
//! and decides whether the user has accepted the loss. Pure functions.

use kube::ResourceExt;
use serde_json::{Value, json};

use super::awaiting_restore::starts_empty;
use super::decision::{Problem, restore_command};
use super::facts::{Facts, FailedRestore, NamespaceFacts, StoreLookup};
use crate::kinds::format::site_argument;
use crate::kinds::{NamespaceRef, Reason, Site, names};

/// Returns whether the loss is accepted, so that the namespace is set up like that of a new Site.
pub fn accepts_loss(facts: &Facts, namespace: &NamespaceFacts) -> bool {
    // The adopt annotation normally prepares a restore. It accepts the loss only if there is no
    // backup.
    starts_empty(&facts.site) || (recovery(facts) == Recovery::None && opts_in(facts, namespace))
}

/// Returns whether the namespace that replaced a lost one opts in to adoption by the Site.
fn opts_in(facts: &Facts, namespace: &NamespaceFacts) -> bool {
    let site = facts.site.name_any();
    namespace.live.as_ref().is_some_and(|live| {
        !live.terminating
            && live.adopt.as_ref() == Some(&site)
            && live.site.as_ref().is_none_or(|owner| *owner == site)
    })
}

#[derive(PartialEq)]
enum Recovery {
    /// A Restore with this source can recover the namespace.
    Source(Value),
    None,
    /// The store cannot be checked. Contains the error.
    Unknown(String),
}

fn recovery(facts: &Facts) -> Recovery {
    let newest = || Recovery::Source(json!({ "sites": { "ids": [facts.site.spec.id] } }));
    let Some(loss) = &facts.loss else { return newest() };
    match (&loss.backup, &loss.store) {
        (Some(backup), _) => Recovery::Source(json!({ "backupRefs": [{ "name": backup }] })),
        (None, StoreLookup::NoBackups | StoreLookup::Ended { .. }) => Recovery::None,
        (None, StoreLookup::Unreadable(why) | StoreLookup::Unavailable(why)) => {
            Recovery::Unknown(why.clone())
        }
        (None, StoreLookup::Backups { .. } | StoreLookup::Skipped) => newest(),
    }
}

/// Describes the loss of a recorded namespace, with the commands to restore it or to start empty.
pub fn lost(facts: &Facts, namespace: &NamespaceFacts, before: &NamespaceRef) -> Problem {
    let (site, name) = (facts.site.name_any(), &namespace.name);
    let failed = facts.loss.as_ref().and_then(|loss| loss.failed.as_ref());
    let deleted = format!("namespace {name} was deleted without a DeletionRequest");
    let (mut reason, mut adopt_command, mut when) = (Reason::NamespaceLost, None, "");
    let summary = match &namespace.live {
        None => deleted,
        Some(live) if live.uid == before.uid => {
            (reason, when) = (Reason::NamespaceTerminating, "after it is gone, ");
            format!("namespace {name} is being deleted without a DeletionRequest")
        }
        // Only the operator sets that label.
        Some(live) if live.site.as_ref() == Some(&site) => {
            let restore = failed.map_or_else(
                || "a Restore".to_owned(),
                |failed| format!("Restore {}", failed.name),
            );
            format!("{deleted}, and {restore} has partly restored it")
        }
        Some(_) if opts_in(facts, namespace) => {
            format!("{deleted}, and was replaced by a namespace that opts in to adoption")
        }
        Some(_) => {
            adopt_command = Some(format!(
                "kubectl annotate namespace {name} {}={site}",
                names::ANNOTATION_ADOPT
            ));
            format!(
                "{deleted}, and was replaced by another namespace, which Reprieve does not modify. \
                 If it belongs to another tenant, release this Site with `kubectl reprieve release \
                 site {} --reason=replaced`. Continue only if it belongs to the same tenant",
                site_argument(&facts.site.spec.id)
            )
        }
    };
    let recovery_plan = recovery(facts);
    let instead = match namespace.live.is_some() && when.is_empty() {
        true => "to continue with the existing namespace",
        false => "to continue with an empty namespace",
    };
    // Without a backup, the adopt annotation alone would continue the history, so it comes last.
    let start = how_to_start_empty(&facts.site)
        + &adopt_command.map(|it| format!(" && {it}")).unwrap_or_default();
    let advice = match recovery_plan {
        Recovery::Source(source) => {
            // The Restore checks whose namespace it is before it asks for the opt-in.
            let command = restore_command(&site, &json!({ "source": source }));
            let first = match failed {
                Some(failed) => describe_failure(failed),
                None => when.to_owned(),
            };
            format!("{first}restore the Site from its newest verified backup: {command}; or")
        }
        Recovery::None => {
            "the Site has no verified Backup in the cluster or the backup store;".to_owned()
        }
        Recovery::Unknown(why) => format!(
            "the Site has no verified Backup in the cluster, and the backup store cannot be \
             checked: {why};"
        ),
    };
    Problem { reason, message: format!("{summary}; {advice} {instead}: {start}") }
}

/// Describes the last failure, which would stop the next Restore too.
fn describe_failure(failed: &FailedRestore) -> String {
    let FailedRestore { name, object, why } = failed;
    let object = object.as_ref().map_or_else(String::new, |object| format!("{object}: "));
    let user = names::OPERATOR_USER;
    // The API server uses these phrases for admission policies and webhooks.
    let refused = why.contains("denied request") || why.contains("denied the request");
    let hint = match refused && !why.contains(user) {
        true => format!(" (the admission policy or webhook must allow the user {user})"),
        false => String::new(),
    };
    format!(
        "the last Restore of the Site, {name}, failed: {object}{why}{hint}; after you fix that, "
    )
}

fn how_to_start_empty(site: &Site) -> String {
    let name = site.name_any();
    let annotation = format!("kubectl annotate site {name} {}", names::ANNOTATION_START_EMPTY);
    match site.status.as_ref().is_some_and(|status| status.started_empty) {
        // The annotation was used for an earlier loss. The operator must observe its removal first.
        true => format!("{annotation}- && sleep 5 && {annotation}=true"),
        false => format!("{annotation}=true"),
    }
}

#[cfg(test)]
#[path = "lost_namespace_tests.rs"]
mod tests;
