//! Notifications to tenants about the deletion of their site or of one of its Apps. Pure.

use std::collections::HashSet;

use kube::ResourceExt;
use serde_json::json;

use super::{History, Notification, Topic, TopicState};
use crate::kinds::{
    Audience, DeletionRequest, EntityPhase, MessageEvent, PlanEntity, RetentionWindow, TargetKind,
    Time,
};
use crate::notify::facts::{Facts, suspends_workloads};
use crate::notify::text::sanitize::{long_line, short_line};
use crate::store::{DeliveredSite, DeliveryRecord};

/// The maximum time between the reminder and the end of the retention window, in seconds.
const MAX_REMINDER_LEAD: i64 = 86_400;

/// The events of one kind of target.
struct Events {
    scheduled: MessageEvent,
    reminder: MessageEvent,
    cancelled: MessageEvent,
    purged: MessageEvent,
}

const SITE: Events = Events {
    scheduled: MessageEvent::DeletionScheduled,
    reminder: MessageEvent::DeletionReminder,
    cancelled: MessageEvent::DeletionCancelled,
    purged: MessageEvent::SitePurged,
};
/// Apps have their own events, because receivers and templates take the others to mean the whole site.
const APP: Events = Events {
    scheduled: MessageEvent::AppDeletionScheduled,
    reminder: MessageEvent::AppDeletionReminder,
    cancelled: MessageEvent::AppDeletionCancelled,
    purged: MessageEvent::AppPurged,
};

impl Events {
    fn has_outcome(&self, history: History<'_>) -> bool {
        history.has_any(&[self.cancelled, self.purged])
    }

    /// A recipient of an announcement must also be sent the outcome.
    fn awaits_outcome(&self, history: History<'_>) -> bool {
        history.has_any(&[self.scheduled, self.reminder]) && !self.has_outcome(history)
    }
}

#[derive(Clone, Debug)]
pub struct Deletion {
    /// The name and ID of the App, unless the whole site is deleted.
    app: Option<(String, String)>,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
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
    let deletions = facts.requests.iter().filter(|it| it.spec.deletes() && !it.spec.r#move);
    deletions.flat_map(|request| request_topics(facts, request)).collect()
}

fn request_topics(facts: &Facts, request: &DeletionRequest) -> Vec<Topic> {
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    let topic = |entity: &PlanEntity| {
        let stage = stage(request, entity)?;
        let (name, uid) =
            entity.site.as_ref().map_or((&entity.name, &entity.uid), |it| (&it.name, &it.uid));
        let live = facts.site(name, uid);
        let (id, app) = match entity.kind {
            TargetKind::Site => (&entity.id, None),
            TargetKind::App => {
                (&live?.id, Some((short_line(&entity.name), short_line(&entity.id))))
            }
        };
        let contacts = live.map(|row| &row.contacts).or_else(|| facts.deleted.get(uid));
        Some(Topic {
            key: format!("{}/{}", request.uid().unwrap_or_default(), entity.id),
            audience: Audience::Tenants,
            site: Some(DeliveredSite {
                name: name.clone(),
                id: id.clone(),
                tenant: entity.tenant.clone(),
            }),
            contacts: contacts.cloned().unwrap_or_default(),
            state: TopicState::Deletion(Deletion { app, stage }),
        })
    };
    plan.iter().flat_map(|plan| &plan.entities).filter_map(topic).collect()
}

fn stage(request: &DeletionRequest, entity: &PlanEntity) -> Option<Stage> {
    let status = request.status.as_ref()?;
    let suspended = suspends_workloads(status);
    match entity.phase {
        EntityPhase::Purged => Some(Stage::Purged {
            time: entity.purged_time,
            kept_until: entity.backup.as_ref().and_then(|backup| backup.keep_until_time),
        }),
        // A partly deleted Site is not back in service.
        _ if entity.purged_time.is_some() => None,
        EntityPhase::Purging => None,
        EntityPhase::Released => Some(Stage::Cancelled { suspended }),
        EntityPhase::Planned | EntityPhase::Held if status.has_ended() => {
            Some(Stage::Cancelled { suspended })
        }
        EntityPhase::Planned | EntityPhase::Held => {
            let window = status.retention.clone()?;
            let message = request.spec.tenant_message.as_deref().unwrap_or_default();
            Some(Stage::Held { window, message: long_line(message), suspended })
        }
    }
}

/// Returns the topics of announced Site deletions whose request was removed before the outcome was sent.
pub fn without_request<'a>(
    facts: &Facts,
    records: impl Iterator<Item = &'a DeliveryRecord>,
) -> Vec<Topic> {
    let existing: HashSet<&str> =
        facts.requests.iter().filter_map(|request| request.metadata.uid.as_deref()).collect();
    let is_orphaned = |record: &&DeliveryRecord| {
        let history = History(Some(*record));
        let request = record.matter.split('/').next().unwrap_or_default();
        SITE.awaits_outcome(history) && !existing.contains(request)
    };
    let mut all: Vec<Topic> = vec![];
    for record in records.filter(is_orphaned) {
        if let Some(same) = all.iter_mut().find(|topic| topic.key == record.matter) {
            let contacts = same.contacts.iter().cloned().chain([record.contact.clone()]);
            same.contacts = contacts.collect();
            continue;
        }
        let Some(site) = &record.site else { continue };
        let stage = match facts.sites.get(&site.name).is_some_and(|row| row.id == site.id) {
            true => Stage::Cancelled { suspended: false },
            false => Stage::Purged { time: None, kept_until: None },
        };
        all.push(Topic {
            key: record.matter.clone(),
            audience: Audience::Tenants,
            site: Some(site.clone()),
            contacts: [record.contact.clone()].into(),
            state: TopicState::Deletion(Deletion { app: None, stage }),
        });
    }
    all
}

impl Deletion {
    pub fn pending(&self, history: History<'_>, now: Time) -> Option<Notification> {
        let Some((name, id)) = &self.app else { return self.stage.pending(&SITE, history, now) };
        let mut notification = self.stage.pending(&APP, history, now)?;
        notification
            .fields
            .extend([("app".to_owned(), json!(name)), ("appId".to_owned(), json!(id))]);
        Some(notification)
    }
}

impl Stage {
    fn pending(&self, events: &Events, history: History<'_>, now: Time) -> Option<Notification> {
        let awaits_outcome = events.awaits_outcome(history);
        match self {
            Self::Held { window, message, suspended } => {
                let end = window.end_time;
                let length = end.seconds_since(window.start_time);
                let remind = end.plus_seconds(-MAX_REMINDER_LEAD.min(length / 4));
                let event = match history.last() {
                    None => events.scheduled,
                    Some(last) if last.time < remind && now >= remind && awaits_outcome => {
                        events.reminder
                    }
                    Some(_) => return None,
                };
                // Existing templates and receivers know this field as `reason`.
                let fields = json!({ "until": end, "reason": message, "suspended": suspended });
                Some(Notification { deadline: Some(end), ..Notification::new(event, fields) })
            }
            Self::Cancelled { suspended } => awaits_outcome.then(|| {
                let fields = json!({ "suspended": suspended });
                Notification::new(events.cancelled, fields)
            }),
            Self::Purged { time, kept_until } => {
                // A recipient of the deletion notice gets the outcome regardless of its age.
                let occurred = time.filter(|_| !awaits_outcome);
                let notification = Notification::new(events.purged, json!({ "until": kept_until }));
                (awaits_outcome || time.is_some() && !events.has_outcome(history))
                    .then_some(Notification { occurred, ..notification })
            }
        }
    }
}
