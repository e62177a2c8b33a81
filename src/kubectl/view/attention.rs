//! Selects the conditions that ask a person to act, for `status`.

use std::collections::{BTreeMap, BTreeSet};

use kube::{Resource, ResourceExt as _};
use serde::Serialize;

use super::reasons::is_healthy;
use crate::cli::text::printable;
use crate::kinds::format::listed;
use crate::kinds::{Condition, ConditionStatus, FleetHealth, Reason};

const MAX_LISTED: usize = 10;

/// Work in progress, a choice of the user, or a state that `status` shows in another place.
const EXPECTED: [Reason; 14] = [
    Reason::AwaitingApprovals,
    Reason::TenantDown,
    Reason::TenantAsleep,
    Reason::Progressing,
    Reason::ObjectsNotReady,
    Reason::Restoring,
    Reason::Recreating,
    Reason::PendingDeletion,
    Reason::EntityNotActive,
    Reason::OtherDrillRuns,
    Reason::NotDrilled,
    Reason::AwaitingFirstBackup,
    Reason::TooManySitesHit,
    Reason::Frozen,
];

#[derive(Clone, Debug, Serialize)]
pub struct Item {
    kind: String,
    name: String,
    condition: Condition,
}

fn asks_for_action(condition: &Condition) -> bool {
    let has = |reason: &Reason| reason.as_str() == condition.reason;
    let is_abnormal = !is_healthy(condition) && condition.status != ConditionStatus::Unknown;
    // These two warn although the object is ready.
    [Reason::OwnerGone, Reason::NotConfigured].iter().any(has)
        || is_abnormal && condition.type_ != "Reconciling" && !EXPECTED.iter().any(has)
}

/// Returns the conditions of these objects that ask for action, once for each reason.
pub fn items<'a, K>(objects: impl IntoIterator<Item = &'a K>) -> Vec<Item>
where
    K: Resource<DynamicType = ()> + Serialize + 'a,
{
    let mut all = vec![];
    for object in objects {
        let conditions = serde_json::json!(object)["status"]["conditions"].take();
        let mut conditions: Vec<Condition> = serde_json::from_value(conditions).unwrap_or_default();
        conditions.retain(asks_for_action);
        // That condition explains all the others.
        if let Some(retiring) = conditions.iter().find(|it| it.type_ == "Retiring") {
            conditions = vec![retiring.clone()];
        }
        conditions.sort_by(|a, b| a.reason.cmp(&b.reason));
        conditions.dedup_by(|a, b| a.reason == b.reason);

        let prefix = object.namespace().map(|namespace| namespace + "/").unwrap_or_default();
        let name = prefix + &object.name_any();
        for condition in conditions {
            all.push(Item { kind: K::kind(&()).into_owned(), name: name.clone(), condition });
        }
    }
    all
}

/// Leaves out the conditions whose advice would compete with the command of a verdict.
pub fn beside(health: Option<&FleetHealth>, mut items: Vec<Item>) -> Vec<Item> {
    let advised = health.iter().flat_map(|it| it.in_trouble()).filter(|it| it.next_step.is_some());
    let advised = BTreeSet::from_iter(advised.map(|it| &it.site));
    let losses =
        [Reason::ClaimTerminating, Reason::ObjectsLost, Reason::VolumeInBin, Reason::VolumeLost];

    items.retain(|it| {
        let is_loss = losses.iter().any(|reason| it.condition.reason == reason.as_str());
        !(it.kind == "Site" && is_loss && advised.contains(&it.name))
    });
    items
}

/// Groups the objects by reason, and shows the message of the first one in each group.
pub fn describe(items: &[Item]) -> String {
    let mut groups: BTreeMap<_, Vec<&Item>> = BTreeMap::new();
    for item in items {
        groups
            .entry((&item.kind, &item.condition.type_, &item.condition.reason))
            .or_default()
            .push(item);
    }

    let mut text = String::new();
    for ((kind, type_, reason), group) in groups {
        let names: Vec<String> = group.iter().map(|it| it.name.clone()).collect();
        let Item { name, condition, .. } = group[0];
        let names = listed(&names, MAX_LISTED);
        text += &format!("! {kind} {names}: {type_} is {:?} ({reason})\n", condition.status);
        text += &format!("  {name}: {}\n", printable(&condition.message));
    }
    if !text.is_empty() {
        text += "For each object's fix: kubectl reprieve explain KIND/NAME\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::Site;

    #[test]
    fn shows_a_condition_only_if_a_person_must_act() {
        for (type_, status, reason, is_shown) in [
            ("LossDetected", "True", "VolumeLost", true),
            ("VolumesInBin", "True", "VolumeInBin", true),
            ("Protected", "False", "JournalStalled", true),
            ("BackupCurrent", "False", "BackupOverdue", true),
            ("LegalHoldInForce", "False", "LegalHoldOmitted", true),
            ("DeletionScheduled", "False", "ScheduledRequestLost", true),
            ("Ready", "True", "OwnerGone", true),
            ("OfALaterRelease", "False", "Broken", true),
            ("Ready", "True", "Ready", false),
            ("Ready", "False", "Restoring", false),
            ("Tripped", "False", "Armed", false),
            ("DeletionScheduled", "True", "Scheduled", false),
        ] {
            let condition = json!({
                "type": type_, "status": status, "reason": reason, "message": "run\u{1b} this",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            });
            let site: Site = serde_json::from_value(json!({
                "metadata": {"name": "acme"}, "spec": {"id": "a", "tenant": {"name": "A"}},
                "status": {"conditions": [condition]},
            }))
            .unwrap();

            let text = describe(&items([&site]));
            assert_eq!(text.contains("acme: run"), is_shown, "{reason}: {text}");
            assert!(!text.contains('\u{1b}'));
        }
    }
}
