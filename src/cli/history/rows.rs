//! Converts the records of requests, restores, drills, legal holds and erasures to one list. Pure.

use std::collections::{HashMap, HashSet};

use serde::Serialize;

use crate::kinds::{RequestAction, Time};
use crate::store::erasure::Erasure;
use crate::store::history::ScheduledRecord;
use crate::store::history::{ALL_IDS, RequestRecord, RestoreRecord, TargetRecord};
use crate::store::legal_holds::HoldRecord;
use crate::store::{DrillEvidence, Purge};

#[derive(Default)]
pub struct Records {
    pub requests: Vec<RequestRecord>,
    pub restores: Vec<RestoreRecord>,
    pub drills: Vec<DrillEvidence>,
    pub holds: Vec<HoldRecord>,
    /// The ledger. It adds the purges of older versions, and of requests that were deleted unrecorded.
    pub purges: Vec<Purge>,
    pub erasures: Vec<Erasure>,
    pub scheduled: Vec<ScheduledRecord>,
    /// The names of Sites by ID, to find the rows that have no name.
    pub names: HashMap<String, String>,
    /// Rows that need no conversion.
    pub rows: Vec<Row>,
}

/// One event for one ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    /// When the event ended, or else when it was requested.
    pub time: Option<Time>,
    pub event: String,
    pub id: String,
    pub name: Option<String>,
    pub tenant: Option<String>,
    pub outcome: String,
    /// The DeletionRequest, Restore or RestoreDrill.
    pub object: Option<String>,
    pub requester: Option<String>,
    pub approvers: Vec<Approver>,
    pub request_time: Option<Time>,
    pub hold_time: Option<Time>,
    pub reason: Option<String>,
    pub ticket: Option<String>,
    pub stopped_by: Option<String>,
    pub stop_reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Approver {
    pub user: String,
    pub time: Option<Time>,
}

impl Row {
    pub fn new(event: &str, id: &str, outcome: &str, time: Option<Time>) -> Self {
        Self {
            event: event.to_owned(),
            id: id.to_owned(),
            outcome: outcome.to_owned(),
            time,
            ..Self::default()
        }
    }

    pub fn of_drill(
        drill: &str,
        is_inspection: bool,
        id: &str,
        is_verified: bool,
        time: Time,
    ) -> Self {
        let event = if is_inspection { "Inspection" } else { "Drill" };
        let outcome = if is_verified { "Verified" } else { "Failed" };
        Self { object: Some(format!("drill/{drill}")), ..Self::new(event, id, outcome, Some(time)) }
    }
}

impl Records {
    /// Returns the rows for an ID or a name, oldest first.
    pub fn rows(self, subject: Option<&str>, since: Option<Time>) -> Vec<Row> {
        let mut all = self.rows;
        for request in &self.requests {
            all.extend(request.targets.iter().map(|target| of_request(request, target)));
        }
        for ScheduledRecord { request, not_before_time, .. } in &self.scheduled {
            let outcome = if not_before_time.is_some() { "Scheduled" } else { "Approved" };
            all.extend(
                request
                    .targets
                    .iter()
                    .map(|it| Row { outcome: outcome.to_owned(), ..of_request(request, it) }),
            );
        }
        let known: HashSet<&str> = self.requests.iter().map(|it| it.uid.as_str()).collect();
        all.extend(
            self.purges.iter().filter(|it| !known.contains(it.request_uid.as_str())).map(of_purge),
        );
        for it in &self.restores {
            all.extend(it.ids.iter().map(|id| Row {
                object: Some(format!("restore/{}", it.name)),
                requester: it.requester.clone(),
                request_time: it.request_time,
                ..Row::new("Restore", id, &it.outcome, it.end_time.or(it.request_time))
            }));
        }
        for run in &self.drills {
            all.extend(run.sites.iter().map(|it| Row {
                name: Some(it.site.name.clone()),
                requester: run.requester.clone(),
                ..Row::of_drill(&run.drill, run.is_inspection, &it.site.id, it.verified, run.time)
            }));
        }
        all.extend(self.holds.into_iter().map(|it| {
            let outcome = if it.reason.is_some() { "Placed" } else { "Lifted" };
            Row {
                name: Some(it.site),
                reason: it.reason.or(it
                    .keep_until
                    .map(|until| format!("only omitted, so the data stays until {until}"))),
                ..Row::new("LegalHold", &it.id, outcome, Some(it.time))
            }
        }));
        all.extend(
            self.erasures
                .iter()
                .map(|it| Row::new("Erasure", &it.purge.id, "Recorded", Some(it.time))),
        );
        add_names(&mut all);
        if let Some(subject) = subject {
            let is_id = all.iter().any(|row| row.id == subject) || self.names.contains_key(subject);
            let is_subject = |row: &Row| match is_id {
                true => row.id == subject,
                false => row.name.iter().chain(self.names.get(&row.id)).any(|it| it == subject),
            };
            // A Restore of the whole store may have included any Site that is known, unless it was purged then.
            let own: Vec<Row> = all.iter().filter(|it| is_subject(it)).cloned().collect();
            let is_known = is_id || !own.is_empty() || self.names.values().any(|it| it == subject);
            let was_purged = |time| {
                let changes = own.iter().filter(|it| {
                    it.time < time && (it.outcome == "Purged" || it.event == "Restore")
                });
                changes.max_by_key(|it| it.time).is_some_and(|it| it.outcome == "Purged")
            };
            all.retain(|row| {
                is_subject(row) || is_known && row.id == ALL_IDS && !was_purged(row.time)
            });
        }
        all.retain(|row| row.time >= since);
        all.sort_by(|a, b| (a.time, a.request_time, &a.id).cmp(&(b.time, b.request_time, &b.id)));
        all
    }
}

/// Copies the name and the tenant of an ID to its rows that lack them.
fn add_names(all: &mut [Row]) {
    let known = all.iter().filter(|row| row.tenant.is_some());
    let known: HashMap<_, _> =
        known.map(|row| (row.id.clone(), (row.name.clone(), row.tenant.clone()))).collect();
    for row in all.iter_mut().filter(|row| row.tenant.is_none()) {
        if let Some((name, tenant)) = known.get(&row.id).cloned() {
            (row.name, row.tenant) = (row.name.take().or(name), tenant);
        }
    }
}

fn of_request(request: &RequestRecord, target: &TargetRecord) -> Row {
    let outcome = match (target.is_done, request.action) {
        (true, RequestAction::Delete) => "Purged".to_owned(),
        (true, RequestAction::Release) => "Released".to_owned(),
        (true, RequestAction::Erase) => "Erased".to_owned(),
        (false, _) => format!("{:?}", request.state),
    };
    let time = target.purge_time.or(request.end_time).or(request.request_time);
    let approvers =
        request.approvals.iter().map(|it| Approver { user: it.user.clone(), time: Some(it.time) });
    Row {
        name: target.name.clone(),
        tenant: target.tenant.clone(),
        object: Some(format!("dreq/{}", request.name)),
        requester: request.requester.clone(),
        approvers: approvers.collect(),
        request_time: request.request_time,
        hold_time: request.hold_time,
        reason: Some(request.reason.clone()),
        ticket: request.ticket.clone(),
        stopped_by: request.stopped_by.clone().filter(|_| !target.is_done),
        stop_reason: request.stop_reason.clone().filter(|_| !target.is_done),
        ..Row::new(&format!("{:?}{}", request.action, request.kind), &target.id, &outcome, time)
    }
}

fn of_purge(purge: &Purge) -> Row {
    let (action, outcome) =
        if purge.details.released { ("Release", "Released") } else { ("Delete", "Purged") };
    Row {
        name: Some(purge.name.clone()),
        tenant: purge.details.tenant.clone(),
        object: Some(format!("dreq/{}", purge.request)),
        requester: Some(purge.requested_by.clone()),
        approvers: purge
            .approved_by
            .iter()
            .map(|user| Approver { user: user.clone(), time: None })
            .collect(),
        reason: purge.details.reason.clone(),
        ticket: purge.details.ticket.clone(),
        ..Row::new(&format!("{action}{}", purge.kind), &purge.id, outcome, Some(purge.time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::purge;

    #[test]
    fn a_ledger_of_an_older_version_is_enough() {
        let old = purge("u", "leaving");
        let records = || Records { purges: vec![old.clone()], ..Records::default() };
        for subject in [None, Some(old.id.as_str()), Some(old.name.as_str())] {
            let rows = records().rows(subject, Some(old.time));
            assert_eq!(
                (rows.len(), &*rows[0].outcome, rows[0].object.as_deref()),
                (1, "Purged", Some("dreq/leaving"))
            );
        }
        assert_eq!(records().rows(Some("other"), None), []);
        assert_eq!(records().rows(None, Some(old.time.plus_seconds(1))), []);
    }
}

#[cfg(test)]
mod subject_tests {
    use super::*;
    use crate::store::fixtures::{header, purge};

    #[test]
    fn a_restore_is_found_by_name_and_not_after_the_purge() {
        let restore = |id, seconds| {
            Row::new("Restore", id, "Verified", Some(header().time.plus_seconds(seconds)))
        };
        let ids = |subject| {
            let records = Records {
                rows: vec![restore(ALL_IDS, -1), restore(ALL_IDS, 1), restore("s-2", 2)],
                purges: vec![purge("u", "leaving")],
                names: [("s-2".to_owned(), "bolt".to_owned())].into(),
                ..Records::default()
            };
            records
                .rows(Some(subject), None)
                .into_iter()
                .map(|it| it.id)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(["s-1", "bolt", "other"].map(ids), ["* s-1", "* * s-2", ""]);
    }
}
