//! What tenants are told of the deletion of their site. Pure.

use std::collections::HashSet;

use kube::ResourceExt;
use serde_json::json;

use super::{History, Matter, News, Subject, written_in_full};
use crate::api::{
    Audience, DeletionRequest, EntityPhase, MessageEvent, PlanEntity, RetentionWindow, TargetKind,
    Time,
};
use crate::notify::facts::Facts;
use crate::store::{Told, ToldSite};

/// How long before the end of a window it is told again, at most, in seconds.
const REMINDER: i64 = 86_400;
/// Who was told one of these, and no more, waits to hear how it ends.
const BEGUN: [MessageEvent; 2] = [MessageEvent::DeletionScheduled, MessageEvent::DeletionReminder];
const ENDED: [MessageEvent; 2] = [MessageEvent::DeletionCancelled, MessageEvent::SitePurged];

#[derive(Clone, Debug)]
pub enum Deletion {
    /// `message` is `spec.tenantMessage`, the only text of a request that a tenant may see.
    Held {
        window: RetentionWindow,
        message: String,
    },
    Stays,
    Purged {
        time: Option<Time>,
        kept_until: Option<Time>,
    },
}

pub fn matters(facts: &Facts) -> Vec<Matter> {
    facts.requests.iter().flat_map(|request| of_request(facts, request)).collect()
}

fn of_request(facts: &Facts, request: &DeletionRequest) -> Vec<Matter> {
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    let sites =
        plan.iter().flat_map(|plan| &plan.entities).filter(|of| of.kind == TargetKind::Site);
    sites
        .filter_map(|entity| {
            let deletion = state(request, entity)?;
            let live = facts.site(&entity.name, &entity.uid).map(|row| &row.contacts);
            let contacts = live.or_else(|| facts.gone.get(&entity.uid));
            Some(Matter {
                key: format!("{}/{}", request.uid().unwrap_or_default(), entity.id),
                audience: Audience::Tenants,
                site: Some(ToldSite {
                    name: entity.name.clone(),
                    id: entity.id.clone(),
                    tenant: entity.tenant.clone(),
                }),
                contacts: contacts.cloned().unwrap_or_default(),
                subject: Subject::Deletion(deletion),
            })
        })
        .collect()
}

fn state(request: &DeletionRequest, entity: &PlanEntity) -> Option<Deletion> {
    let status = request.status.as_ref()?;
    match entity.phase {
        EntityPhase::Purged => Some(Deletion::Purged {
            time: entity.purged_time,
            kept_until: entity.backup.as_ref().and_then(|backup| backup.keep_until_time),
        }),
        EntityPhase::Purging => None,
        EntityPhase::Released => Some(Deletion::Stays),
        EntityPhase::Planned | EntityPhase::Held if status.has_ended() => Some(Deletion::Stays),
        EntityPhase::Planned | EntityPhase::Held => {
            let window = status.retention.clone()?;
            let message = request.spec.tenant_message.as_deref().unwrap_or_default();
            Some(Deletion::Held { window, message: written_in_full(message) })
        }
    }
}

/// Those who were told that their site is to go, for a request that is not there any more.
pub fn without_request<'a>(facts: &Facts, told: impl Iterator<Item = &'a Told>) -> Vec<Matter> {
    let known: HashSet<&str> =
        facts.requests.iter().filter_map(|request| request.metadata.uid.as_deref()).collect();
    let left = |told: &&Told| {
        let history = History(Some(*told));
        let request = told.matter.split('/').next().unwrap_or_default();
        history.has_any(&BEGUN) && !history.has_any(&ENDED) && !known.contains(request)
    };
    let mut all: Vec<Matter> = vec![];
    for told in told.filter(left) {
        if let Some(same) = all.iter_mut().find(|matter| matter.key == told.matter) {
            let more = same.contacts.iter().cloned().chain([told.contact.clone()]);
            same.contacts = more.collect();
            continue;
        }
        let Some(site) = &told.site else { continue };
        let lives = facts.sites.get(&site.name).is_some_and(|row| row.id == site.id);
        let gone = Deletion::Purged { time: None, kept_until: None };
        all.push(Matter {
            key: told.matter.clone(),
            audience: Audience::Tenants,
            site: Some(site.clone()),
            contacts: [told.contact.clone()].into(),
            subject: Subject::Deletion(if lives { Deletion::Stays } else { gone }),
        });
    }
    all
}

impl Deletion {
    pub fn news(&self, told: History<'_>, now: Time) -> Option<News> {
        let waits = told.has_any(&BEGUN) && !told.has_any(&ENDED);
        match self {
            Self::Held { window, message } => {
                let end = window.end_time;
                let length = end.seconds_since(window.start_time);
                let remind = end.plus_seconds(-REMINDER.min(length / 4));
                let event = match told.last() {
                    None => MessageEvent::DeletionScheduled,
                    Some(last) if last.time < remind && now >= remind && waits => {
                        MessageEvent::DeletionReminder
                    }
                    Some(_) => return None,
                };
                // Existing templates and receivers know this field as `reason`.
                let facts = json!({ "until": end, "reason": message });
                Some(News { deadline: Some(end), ..News::new(event, facts) })
            }
            Self::Stays => waits.then(|| News::new(MessageEvent::DeletionCancelled, json!({}))),
            Self::Purged { time, kept_until } => {
                // Who waits is told, whenever it was.
                let happened = time.filter(|_| !waits);
                let news = News::new(MessageEvent::SitePurged, json!({ "until": kept_until }));
                (waits || time.is_some() && !told.has_any(&ENDED))
                    .then_some(News { happened, ..news })
            }
        }
    }
}
