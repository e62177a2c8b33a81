//! Notifications to tenants about the deletion of their site. Pure.

use std::collections::HashSet;

use kube::ResourceExt;
use serde_json::json;

use super::{History, Notification, Topic, TopicState};
use crate::api::{
    Audience, DeletionRequest, EntityPhase, MessageEvent, PlanEntity, RetentionWindow, TargetKind,
    Time,
};
use crate::notify::facts::{Facts, suspends_workloads};
use crate::notify::text::sanitize::long_line;
use crate::store::{DeliveredSite, DeliveryRecord};

/// The maximum time between the reminder and the end of the retention window, in seconds.
const MAX_REMINDER_LEAD: i64 = 86_400;
/// A recipient of one of these events must also be sent the outcome.
const STARTED: [MessageEvent; 2] =
    [MessageEvent::DeletionScheduled, MessageEvent::DeletionReminder];
const ENDED: [MessageEvent; 2] = [MessageEvent::DeletionCancelled, MessageEvent::SitePurged];

#[derive(Clone, Debug)]
pub enum Deletion {
    /// `message` is `spec.tenantMessage`, the only text of a request that a tenant may see.
    Held {
        window: RetentionWindow,
        message: String,
        suspended: bool,
    },
    Cancelled {
        suspended: bool,
    },
    Purged {
        time: Option<Time>,
        kept_until: Option<Time>,
    },
}

pub fn topics(facts: &Facts) -> Vec<Topic> {
    let deletions = facts.requests.iter().filter(|request| request.spec.deletes());
    deletions.flat_map(|request| request_topics(facts, request)).collect()
}

fn request_topics(facts: &Facts, request: &DeletionRequest) -> Vec<Topic> {
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    let sites = plan.iter().flat_map(|plan| &plan.entities).filter(|e| e.kind == TargetKind::Site);
    sites
        .filter_map(|entity| {
            let deletion = state(request, entity)?;
            let live = facts.site(&entity.name, &entity.uid).map(|row| &row.contacts);
            let contacts = live.or_else(|| facts.deleted.get(&entity.uid));
            Some(Topic {
                key: format!("{}/{}", request.uid().unwrap_or_default(), entity.id),
                audience: Audience::Tenants,
                site: Some(DeliveredSite {
                    name: entity.name.clone(),
                    id: entity.id.clone(),
                    tenant: entity.tenant.clone(),
                }),
                contacts: contacts.cloned().unwrap_or_default(),
                state: TopicState::Deletion(deletion),
            })
        })
        .collect()
}

fn state(request: &DeletionRequest, entity: &PlanEntity) -> Option<Deletion> {
    let status = request.status.as_ref()?;
    let suspended = suspends_workloads(status);
    match entity.phase {
        EntityPhase::Purged => Some(Deletion::Purged {
            time: entity.purged_time,
            kept_until: entity.backup.as_ref().and_then(|backup| backup.keep_until_time),
        }),
        EntityPhase::Purging => None,
        EntityPhase::Released => Some(Deletion::Cancelled { suspended }),
        EntityPhase::Planned | EntityPhase::Held if status.has_ended() => {
            Some(Deletion::Cancelled { suspended })
        }
        EntityPhase::Planned | EntityPhase::Held => {
            let window = status.retention.clone()?;
            let message = request.spec.tenant_message.as_deref().unwrap_or_default();
            Some(Deletion::Held { window, message: long_line(message), suspended })
        }
    }
}

/// Returns the topics of announced deletions whose request was removed before the outcome was sent.
pub fn without_request<'a>(
    facts: &Facts,
    records: impl Iterator<Item = &'a DeliveryRecord>,
) -> Vec<Topic> {
    let existing: HashSet<&str> =
        facts.requests.iter().filter_map(|request| request.metadata.uid.as_deref()).collect();
    let is_orphaned = |record: &&DeliveryRecord| {
        let history = History(Some(*record));
        let request = record.matter.split('/').next().unwrap_or_default();
        history.has_any(&STARTED) && !history.has_any(&ENDED) && !existing.contains(request)
    };
    let mut all: Vec<Topic> = vec![];
    for record in records.filter(is_orphaned) {
        if let Some(same) = all.iter_mut().find(|topic| topic.key == record.matter) {
            let contacts = same.contacts.iter().cloned().chain([record.contact.clone()]);
            same.contacts = contacts.collect();
            continue;
        }
        let Some(site) = &record.site else { continue };
        let deletion = match facts.sites.get(&site.name).is_some_and(|row| row.id == site.id) {
            true => Deletion::Cancelled { suspended: false },
            false => Deletion::Purged { time: None, kept_until: None },
        };
        all.push(Topic {
            key: record.matter.clone(),
            audience: Audience::Tenants,
            site: Some(site.clone()),
            contacts: [record.contact.clone()].into(),
            state: TopicState::Deletion(deletion),
        });
    }
    all
}

impl Deletion {
    pub fn pending(&self, history: History<'_>, now: Time) -> Option<Notification> {
        let awaits_outcome = history.has_any(&STARTED) && !history.has_any(&ENDED);
        match self {
            Self::Held { window, message, suspended } => {
                let end = window.end_time;
                let length = end.seconds_since(window.start_time);
                let remind = end.plus_seconds(-MAX_REMINDER_LEAD.min(length / 4));
                let event = match history.last() {
                    None => MessageEvent::DeletionScheduled,
                    Some(last) if last.time < remind && now >= remind && awaits_outcome => {
                        MessageEvent::DeletionReminder
                    }
                    Some(_) => return None,
                };
                // Existing templates and receivers know this field as `reason`.
                let fields = json!({ "until": end, "reason": message, "suspended": suspended });
                Some(Notification { deadline: Some(end), ..Notification::new(event, fields) })
            }
            Self::Cancelled { suspended } => awaits_outcome.then(|| {
                let fields = json!({ "suspended": suspended });
                Notification::new(MessageEvent::DeletionCancelled, fields)
            }),
            Self::Purged { time, kept_until } => {
                // A recipient of the deletion notice gets the outcome regardless of its age.
                let occurred = time.filter(|_| !awaits_outcome);
                let notification =
                    Notification::new(MessageEvent::SitePurged, json!({ "until": kept_until }));
                (awaits_outcome || time.is_some() && !history.has_any(&ENDED))
                    .then_some(Notification { occurred, ..notification })
            }
        }
    }
}
