//! Handles a new Site whose ID already has backups in the store. Pure functions.
//!
//! Such a Site was probably lost and then recreated by a GitOps tool. An empty namespace could be
//! mistaken for the lost one, so the Site waits for a Restore or for the start-empty annotation.

use std::time::Duration;

use kube::{Resource, ResourceExt};
use serde_json::json;

use super::decision::{Decision, Effect, restore_command};
use super::facts::{Facts, NamespaceFacts, StoreLookup};
use crate::cluster::EventRecord;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Reason, Site, SiteState, SiteStatus, Time, names,
};

/// Requeue interval while a Site is awaiting a restore.
const AWAITING_INTERVAL: Duration = Duration::from_secs(300);
/// Requeue interval while the store is unavailable.
const UNAVAILABLE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether a Site is new to this cluster: it has never recorded a namespace, and no other
/// controller is working on it.
pub fn is_new(site: &Site, namespaces: &[NamespaceFacts]) -> bool {
    let annotations = site.annotations();
    let marked = [names::ANNOTATION_RESTORE, names::ANNOTATION_RECREATE]
        .iter()
        .any(|mark| annotations.contains_key(*mark));
    let status = site.status.as_ref();
    let has_history = status.is_some_and(|s| !s.namespaces.is_empty() || s.deletion.is_some());
    // If all its namespaces exist and have the operator's label, nothing was lost. Only the Site
    // object was deleted, bypassing the guard.
    let own =
        |n: &NamespaceFacts| n.live.as_ref().is_some_and(|live| live.is_owned_by(&site.name_any()));
    !marked
        && !has_history
        && site.meta().deletion_timestamp.is_none()
        && !starts_empty(site)
        && !namespaces.iter().all(own)
}

/// Returns whether the start-empty annotation accepts the current loss. An annotation that was
/// already acted on does not apply to a later loss, because users rarely remove it.
pub fn starts_empty(site: &Site) -> bool {
    has_start_empty_annotation(site)
        && !site.status.as_ref().is_some_and(|status| status.started_empty)
}

pub fn has_start_empty_annotation(site: &Site) -> bool {
    site.annotations().get(names::ANNOTATION_START_EMPTY).is_some_and(|value| value == "true")
}

impl StoreLookup {
    /// Whether a sync may have recreated a purged Site. Such a Site gets no finalizer, so the guard allows its deletion.
    pub fn may_be_leftover(&self) -> bool {
        self.is_leftover() || matches!(self, Self::Unavailable(_))
    }

    pub fn is_leftover(&self) -> bool {
        matches!(self, Self::Ended { request: Some(_) })
    }

    pub fn wait_reason(&self, site: &Site) -> Option<(Reason, String)> {
        let name = site.name_any();
        let start_empty = format!(
            "start with an empty Site instead, which no longer uses the ID's earlier backups: kubectl annotate site {name} {}=true",
            names::ANNOTATION_START_EMPTY
        );
        match self {
            Self::Skipped | Self::NoBackups => None,
            Self::Unavailable(why) => Some((
                Reason::StoreUnavailable,
                format!(
                    "the Site is not set up because the backup store cannot be checked for \
                     backups of ID {:?}: {why}. To {start_empty}",
                    site.spec.id
                ),
            )),
            Self::Unreadable(why) => Some((
                Reason::AwaitingRestore,
                format!(
                    "the Site is not set up because a catalogue entry for ID {:?} is unreadable: \
                     {why}. To {start_empty}",
                    site.spec.id
                ),
            )),
            // Only a person knows whether this is the same tenant, so no restore is offered.
            Self::Ended { request } => {
                let purged =
                    request.as_ref().map(|it| format!(", which DeletionRequest {it} purged. If this Site is left over, remove its files from Git or delete it, which needs no request"));
                let message = format!(
                    "the Site is not set up because the backups of ID {:?} belong to an earlier Site{}. \
                     If that Site should come back, see docs/reference/recovery.md#reused-ids. To {start_empty}",
                    site.spec.id,
                    purged.unwrap_or_default()
                );
                Some((Reason::AwaitingRestore, message))
            }
            Self::Backups { name: old, backup, time, objects } => {
                let restore = json!({ "source": { "sites": { "ids": [site.spec.id] } } });
                let renamed = if *old == name {
                    String::new()
                } else {
                    format!(
                        " (the backup is of Site {old}, which is restored under that name only \
                         when no other Site has the ID)"
                    )
                };
                Some((
                    Reason::AwaitingRestore,
                    format!(
                        "the Site is not set up because the backup store has backups of ID {:?}; \
                         the newest is Backup {backup} from {time} with {objects} \
                         objects{renamed}. To restore it: {}; to {start_empty}",
                        site.spec.id,
                        restore_command(&name, &restore)
                    ),
                ))
            }
        }
    }
}

/// Returns the decision for a new Site that has or may have backups. No namespace is created or
/// adopted.
pub fn await_restore(
    facts: &Facts,
    effects: Vec<Effect>,
    mut status: SiteStatus,
    (reason, message): (Reason, String),
    now: Time,
) -> Decision {
    let generation = facts.site.metadata.generation;
    let needs_user = reason == Reason::AwaitingRestore;
    let conditions = &mut status.conditions;
    let is_reported =
        conditions.get(ConditionType::Ready).is_some_and(|c| c.reason == reason.as_str());
    let not_ready = ConditionStatus::False;
    conditions.set(ConditionType::Ready, not_ready, reason, message.clone(), generation, now);
    conditions.unset(ConditionType::Stalled);
    // Do not set `Reconciling` while waiting for a user. A GitOps tool would block its other work
    // on it.
    let why = (!needs_user).then_some((reason, message.as_str()));
    conditions.set_abnormal(ConditionType::Reconciling, why, generation, now);
    let state = if needs_user { SiteState::AwaitingRestore } else { SiteState::Degraded };
    status.state = Some(state);
    let events = if is_reported { vec![] } else { vec![EventRecord::warning(reason, message)] };
    let requeue = Some(if needs_user { AWAITING_INTERVAL } else { UNAVAILABLE_INTERVAL });
    Decision { effects, status, events, requeue }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::rows::{Account, NamespaceRow};
    use serde_json::Value;

    fn site(metadata: Value, status: Value) -> Site {
        let mut all = json!({"name": "acme", "uid": "u"});
        all.as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
        serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "Site", "metadata": all,
            "spec": {"id": "site-1", "tenant": {"name": "Acme"}}, "status": status,
        }))
        .unwrap()
    }

    fn namespace(owner: Option<&str>) -> NamespaceFacts {
        let row = |owner: &str| {
            let labels =
                if owner.is_empty() { json!({}) } else { json!({ (names::LABEL_SITE): owner }) };
            let metadata = json!({ "uid": "n", "labels": labels });
            NamespaceRow::of(&serde_json::from_value(metadata).unwrap())
        };
        NamespaceFacts {
            name: "acme".into(),
            live: owner.map(row),
            account: Account::Missing,
            deleted_owner: None,
        }
    }

    #[test]
    fn only_a_site_without_history_counts_as_new() {
        let none = || json!({});
        let marked = |mark: &str, value: &str| site(json!({"annotations": {mark: value}}), none());
        let has_history = json!({"namespaces": [{"name": "acme", "uid": "n"}]});
        let held =
            json!({"deletion": {"requestRef": {"name": "r"}, "requestUid": "u", "phase": "Held"}});
        let rows = [
            (site(none(), none()), None, true),
            (site(none(), json!({"state": "AwaitingRestore"})), None, true),
            (site(none(), none()), Some(""), true),
            (site(none(), none()), Some("other"), true),
            (site(none(), none()), Some("acme"), false),
            (site(none(), has_history), None, false),
            (site(none(), held), None, false),
            (site(json!({"deletionTimestamp": "2026-11-22T17:00:00Z"}), none()), None, false),
            (marked(names::ANNOTATION_RESTORE, "r"), None, false),
            (marked(names::ANNOTATION_RECREATE, "u0"), None, false),
            (marked(names::ANNOTATION_START_EMPTY, "true"), None, false),
            (marked(names::ANNOTATION_START_EMPTY, "yes"), None, true),
        ];
        for (site, owner, expected) in rows {
            assert_eq!(is_new(&site, &[namespace(owner)]), expected, "{site:?}, {owner:?}");
        }
    }
}
