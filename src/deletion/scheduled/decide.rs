//! Describes the scheduled requests of each Site, and those that the cluster has lost. Pure.

use std::collections::HashMap;

use crate::kinds::{Reason, RequestState};
use crate::store::history::{RequestRecord, ScheduledRecord};

/// The reason and the message of the condition `DeletionScheduled`, by the name of the Site.
pub type Notes = HashMap<String, (Reason, String)>;

/// `missing` are the requests that have not ended and are not in the cluster. A later request for a target, scheduled or
/// `ended`, shows that someone has dealt with the loss.
pub fn notes(
    live: &[ScheduledRecord],
    missing: &[ScheduledRecord],
    ended: &[RequestRecord],
) -> Notes {
    let is_replaced = |old: &RequestRecord, id: &str| {
        let ended = ended
            .iter()
            .filter(|it| matches!(it.state, RequestState::Completed | RequestState::Cancelled));
        let mut all = live.iter().map(|it| &it.request).chain(ended);
        all.any(|it| it.request_time > old.request_time && it.targets.iter().any(|it| it.id == id))
    };
    let mut notes = Notes::new();
    for (all, reason) in [(live, Reason::Scheduled), (missing, Reason::ScheduledRequestLost)] {
        for ScheduledRecord { request, not_before_time, sites, .. } in all {
            for (id, site) in sites
                .iter()
                .filter(|(id, _)| reason == Reason::Scheduled || !is_replaced(request, id))
            {
                let (RequestRecord { name, kind, .. }, action) =
                    (request, format!("{:?}", request.action).to_lowercase());
                let mut text = format!(
                    "DeletionRequest {name} was approved to {action} the {kind} with the ID {id}, not before {not_before_time}"
                );
                if reason != Reason::Scheduled {
                    text += ", but this cluster does not have it; request it again, and cancel that if it is no longer wanted";
                }
                notes.insert(site.clone(), (reason, text));
            }
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A request for the Site with this ID and name, made on this day of January.
    fn record(id: &str, day: u8, state: &str) -> ScheduledRecord {
        let request = json!({
                    "format": "", "name": "r", "uid": "u", "action": "Delete", "kind": "Site", "state": state,
                    "reason": "", "approvals": [], "requestTime": format!("2026-01-0{day}T00:00:00Z"),
                    "targets": [{"id": id, "isDone": false}],
        });
        let record = json!({
                    "format": "", "request": request, "notBeforeTime": "2027-01-01T00:00:00Z", "sites": {id: id},
        });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn a_lost_request_is_reported_until_a_later_one_replaces_it() {
        let lost = Some(Reason::ScheduledRequestLost);
        for (id, day, state, expected) in [
            ("acme", 6, "Approved", Some(Reason::Scheduled)),
            ("acme", 6, "Cancelled", None),
            ("acme", 6, "Completed", None),
            ("acme", 6, "Refused", lost),
            ("acme", 4, "Cancelled", lost),
            ("bolt", 6, "Approved", lost),
        ] {
            let missing = [record("acme", 5, "Approved")];
            let other = record(id, day, state);
            let found = match state {
                "Approved" => notes(&[other], &missing, &[]),
                _ => notes(&[], &missing, &[other.request]),
            };
            assert_eq!(found.get("acme").map(|it| it.0), expected, "{id} {day} {state}");
        }
    }
}
