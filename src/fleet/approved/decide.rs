//! Describes the scheduled requests of each Site, and those that the cluster has lost. Pure.

use std::collections::HashMap;

use kube::ResourceExt;

use crate::kinds::format::{listed, site_argument};
use crate::kinds::{DeletionRequest, Reason, RequestAction, RequestState, Time};
use crate::store::history::{RequestRecord, ScheduledRecord};

/// Each App of a Site can have a request.
const MAX_NAMED: usize = 5;

/// The reason and the message of the condition `DeletionScheduled`, by the name of the Site.
pub type Notes = HashMap<String, (Reason, String)>;

/// Whether a later request for a target, approved or `ended` by a decision, shows that someone has dealt with a lost one.
pub fn is_replaced<'a>(
    lost: &RequestRecord,
    id: &str,
    approved: impl Iterator<Item = &'a ScheduledRecord>,
    ended: &'a [RequestRecord],
) -> bool {
    let is_decided = |it: &&RequestRecord| {
        matches!(it.state, RequestState::Completed | RequestState::Cancelled)
            || it.stopped_by.is_some()
    };
    let mut all = approved.map(|it| &it.request).chain(ended.iter().filter(is_decided));
    all.any(|it| it.request_time > lost.request_time && it.targets.iter().any(|it| it.id == id))
}

/// `missing` are the requests that have not ended and are not in the cluster.
pub fn notes(
    live: &[ScheduledRecord],
    missing: &[ScheduledRecord],
    ended: &[RequestRecord],
    now: Time,
) -> Notes {
    let is_replaced = |lost, id| is_replaced(lost, id, live.iter().chain(missing), ended);
    let mut notes = Notes::new();
    for (all, reason) in [(live, Reason::Scheduled), (missing, Reason::ScheduledRequestLost)] {
        let mut texts: HashMap<&String, Vec<String>> = HashMap::new();
        for record in all.iter().filter(|it| {
            it.awaits_date()
                || reason != Reason::Scheduled && it.request.action != RequestAction::Erase
        }) {
            let ScheduledRecord { request, not_before_time, sites, .. } = record;
            for (id, site) in sites
                .iter()
                .filter(|(id, _)| reason == Reason::Scheduled || !is_replaced(request, id))
            {
                let (RequestRecord { name, kind, .. }, action) =
                    (request, format!("{:?}", request.action).to_lowercase());
                let date =
                    not_before_time.map(|it| format!(", not before {it}")).unwrap_or_default();
                let mut text = match reason {
                    Reason::Scheduled => format!(
                        "DeletionRequest {name} was approved to {action} the {kind} with the ID {id}{date}"
                    ),
                    _ if record.held.is_some() => format!(
                        "DeletionRequest {name} was lost; a new one will hold {id} and needs approval: `kubectl get dreq`"
                    ),
                    _ => format!(
                        "DeletionRequest {name} to {action} the {kind} {id}{date} was lost; request it again"
                    ),
                };
                if reason != Reason::Scheduled && record.held.is_none() {
                    text.extend(command(record, id, now).map(|it| format!(": `{it}`")));
                }
                texts.entry(site).or_default().push(text);
            }
        }
        notes.extend(
            texts.iter().map(|(site, all)| ((*site).clone(), (reason, listed(all, MAX_NAMED)))),
        );
    }
    notes
}

pub fn awaiting<'a>(requests: impl Iterator<Item = &'a DeletionRequest>) -> Notes {
    let mut texts: HashMap<String, Vec<String>> = HashMap::new();
    for request in requests.filter(|it| !it.spec.draft && it.spec.action() != RequestAction::Erase)
    {
        let (name, action) =
            (request.name_any(), format!("{:?}", request.spec.action()).to_lowercase());
        for it in request.status.iter().flat_map(|it| &it.plan).flat_map(|it| &it.entities) {
            let site = it.site.as_ref().map_or(&it.name, |site| &site.name);
            let text = format!(
                "DeletionRequest {name} to {action} the {} {} awaits approval",
                it.kind, it.id
            );
            texts.entry(site.clone()).or_default().push(text);
        }
    }
    let note = |all: &[String]| (Reason::AwaitingApprovals, listed(all, MAX_NAMED));
    texts.into_iter().map(|(site, all)| (site, note(&all))).collect()
}

/// Returns the command that requests a deletion again. A release may have been of only some namespaces.
fn command(record: &ScheduledRecord, id: &str, now: Time) -> Option<String> {
    let RequestRecord { kind, name, action, .. } = &record.request;
    let kind = kind.to_string().to_lowercase();
    let mut command =
        format!("kubectl reprieve request {kind} {} --reason=repeats-{name}", site_argument(id));
    // A request with a past date is refused.
    let date = record.not_before_time.filter(|it| *it > now);
    command.extend(date.map(|it| format!(" --not-before={it}")));
    (*action == RequestAction::Delete).then_some(command)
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

    fn time(year: u16) -> Time {
        serde_json::from_value(json!(format!("{year}-06-01T00:00:00Z"))).unwrap()
    }

    #[test]
    fn every_lost_request_of_a_site_is_named_with_a_command_that_is_still_valid() {
        let missing = ["shop", "blog"].map(|id| {
            let mut app = record(id, 5, "Approved");
            app.sites.insert(id.to_owned(), "acme".to_owned());
            app
        });

        for (year, dates) in [(2026, 2), (2027, 0)] {
            let (_, text) = &notes(&[], &missing, &[], time(year))["acme"];
            assert!(text.contains("id/shop") && text.contains("id/blog"), "{text}");
            assert_eq!(text.matches("--not-before").count(), dates, "{text}");
        }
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
                "Approved" => notes(&[other], &missing, &[], time(2026)),
                _ => notes(&[], &missing, &[other.request], time(2026)),
            };
            assert_eq!(found.get("acme").map(|it| it.0), expected, "{id} {day} {state}");
        }
    }
}
