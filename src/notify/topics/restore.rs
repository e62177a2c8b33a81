//! Notifications to tenants about the restore of their site. Pure.

use serde_json::json;

use super::{History, Notification, Topic, TopicState};
use crate::kinds::{
    Audience, Delivery, LastRestore, MessageEvent, RESTORE_STOPPED, SiteRestore, Time,
};
use crate::notify::facts::{Facts, SiteRow};
use crate::store::{DeliveredMessage, DeliveredSite};

/// The change in seconds above which a new estimate is announced.
const MIN_SHIFT: i64 = 300;
/// The change must also exceed the remaining time divided by this number.
const MIN_SHIFT_DIVISOR: i64 = 10;

/// The maximum of `giveUpAfterSeconds`. No Notifier reports an older restore.
const MAX_AGE: i64 = 30 * 86_400;

#[derive(Clone, Debug)]
pub enum Restore {
    InProgress(Box<SiteRestore>),
    Completed(Box<LastRestore>),
}

pub fn topics(facts: &Facts, now: Time) -> Vec<Topic> {
    let since = now.plus_seconds(-MAX_AGE);
    let topic = |(name, row): (&String, &SiteRow)| {
        let (uid, restore) = match (&row.restore, &row.last_restore) {
            (Some(restore), _) => {
                let uid = facts.restores.get(&restore.restore_ref.name)?.clone();
                (uid, Restore::InProgress(restore.clone()))
            }
            (None, Some(last)) if last.verified_time > since && !row.lacks_data => {
                (last.restore_uid.clone(), Restore::Completed(last.clone()))
            }
            _ => return None,
        };
        Some(Topic {
            key: format!("{uid}/{}", row.id),
            audience: Audience::Tenants,
            site: Some(DeliveredSite {
                name: name.clone(),
                id: row.id.clone(),
                tenant: row.tenant.clone(),
            }),
            contacts: row.contacts.clone(),
            state: TopicState::Restore(restore),
        })
    };
    facts.sites.iter().filter_map(topic).collect()
}

impl Restore {
    pub fn pending(
        &self,
        history: History<'_>,
        delivery: &Delivery,
        now: Time,
    ) -> Option<Notification> {
        let restore = match self {
            Self::InProgress(restore) => restore,
            Self::Completed(last) => {
                let fields = json!({ "objects": last.objects, "missing": last.missing() });
                let notification = Notification::new(MessageEvent::SiteRestored, fields);
                // A recipient of an earlier update gets the completion regardless of its age.
                let occurred = history.last().is_none().then_some(last.verified_time);
                let is_sent = history.has(MessageEvent::SiteRestored, "");
                return (!is_sent).then_some(Notification { occurred, ..notification });
            }
        };
        let (last, every) = (history.last(), delivery.update_every_seconds);
        let estimate = restore.estimated_completion_time;
        let event = match last {
            None => MessageEvent::RestoreBegan,
            Some(last) if has_moved(last, estimate, now) => MessageEvent::EstimateChanged,
            Some(last) if now >= last.time.plus_seconds(every) => MessageEvent::RestoreUpdate,
            Some(_) => return None,
        };
        let fields = json!({
            "place": restore.place, "places": restore.places,
            "stopped": restore.stage == RESTORE_STOPPED,
            "estimate": estimate, "latest": restore.no_later_than_time,
            "why": restore.estimate_basis.as_ref().map(|basis| basis.message.clone()),
            "before": last.and_then(|last| last.estimate),
            "next": now.plus_seconds(every),
        });
        let detail = history.count().to_string();
        Some(Notification { detail, estimate, ..Notification::new(event, fields) })
    }
}

/// Returns whether to announce the estimate. A changed estimate must have moved by more than five
/// minutes and by more than a tenth of the remaining time. A first estimate must be more than five
/// minutes away.
fn has_moved(last: &DeliveredMessage, estimate: Option<Time>, now: Time) -> bool {
    match (last.estimate, estimate) {
        (Some(old), Some(new)) => {
            let moved = new.seconds_since(old).abs();
            moved > MIN_SHIFT && moved * MIN_SHIFT_DIVISOR > old.seconds_since(last.time)
        }
        (None, Some(new)) => new.seconds_since(now) > MIN_SHIFT,
        (_, None) => false,
    }
}
