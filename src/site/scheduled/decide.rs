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
