//! Computes pending notifications from the cluster state and each recipient's delivery history.
//! Pure.

mod backups;
mod breaker;
mod deletion;
mod health;
mod request;
mod restore;

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::kinds::{Audience, Contact, Delivery, MessageEvent, Time};
use crate::notify::facts::Facts;
use crate::notify::text::sanitize::short_line;
use crate::store::{DeliveredMessage, DeliveredSite, DeliveryRecord};

/// Something that an audience is notified about, such as the deletion of one site.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Identifies the topic in stored delivery records, so its format must not change. Usually an
    /// object's UID, followed by the site ID if the topic concerns one site.
    pub key: String,
    pub audience: Audience,
    pub site: Option<DeliveredSite>,
    /// The contacts of the site's tenant.
    pub contacts: Arc<[Contact]>,
    pub state: TopicState,
}

#[derive(Clone, Debug)]
pub enum TopicState {
    Request(request::Request),
    Health(health::Health),
    Backups(backups::Affected),
    Breaker(breaker::Tripped),
    Deletion(deletion::Deletion),
    Restore(restore::Restore),
}

/// An event that a recipient has not received yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// The key of its topic.
    pub topic: String,
    /// The tenant's contacts, for a shared webhook that forwards notifications to them.
    pub contacts: Arc<[Contact]>,
    pub event: MessageEvent,
    /// Distinguishes notifications with the same topic and event. It is stored in records.
    pub detail: String,
    /// When the event occurred. `None` if the notification describes the current state.
    pub occurred: Option<Time>,
    /// The time after which the notification is useless.
    pub deadline: Option<Time>,
    pub estimate: Option<Time>,
    /// The template variables, which are also the `data` of a CloudEvent.
    pub fields: Map<String, Value>,
}

impl Notification {
    /// Creates a notification whose topic and contacts [`Topic::pending`] fills in.
    fn new(event: MessageEvent, fields: Value) -> Self {
        Self {
            topic: String::new(),
            contacts: Arc::default(),
            event,
            detail: String::new(),
            occurred: None,
            deadline: None,
            estimate: None,
            fields: fields.as_object().cloned().unwrap_or_default(),
        }
    }
}

/// The messages that one recipient has been sent about one topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct History<'a>(pub Option<&'a DeliveryRecord>);

impl<'a> History<'a> {
    fn messages(self) -> &'a [DeliveredMessage] {
        self.0.map_or(&[], |record| &record.messages)
    }

    pub fn has(self, event: MessageEvent, detail: &str) -> bool {
        self.messages().iter().any(|sent| sent.event == event && sent.detail == detail)
    }

    fn has_any(self, events: &[MessageEvent]) -> bool {
        self.messages().iter().any(|sent| events.contains(&sent.event))
    }

    fn last(self) -> Option<&'a DeliveredMessage> {
        self.messages().last()
    }

    fn count(self) -> u32 {
        self.0.map_or(0, |record| record.count)
    }
}

/// Returns all current topics. `records` reveals deletions whose request has been removed.
pub fn topics<'a>(
    facts: &Facts,
    records: impl Iterator<Item = &'a DeliveryRecord>,
    now: Time,
) -> Vec<Topic> {
    let mut all = request::topics(facts);
    all.extend(health::topics(facts, now));
    all.extend(backups::topics(facts));
    all.extend(breaker::topic(facts));
    all.extend(deletion::topics(facts));
    all.extend(deletion::without_request(facts, records));
    all.extend(restore::topics(facts, now));
    all
}

impl Topic {
    /// Returns the notifications that a recipient with this history still needs, in sending order.
    pub fn pending(
        &self,
        history: History<'_>,
        delivery: &Delivery,
        now: Time,
    ) -> Vec<Notification> {
        let mut pending = match &self.state {
            TopicState::Request(request) => request.pending(self.audience, history),
            TopicState::Health(health) => Vec::from_iter(health.pending(history)),
            TopicState::Backups(affected) => Vec::from_iter(affected.pending(history, now)),
            TopicState::Breaker(tripped) => Vec::from_iter(tripped.pending(history)),
            TopicState::Deletion(deletion) => Vec::from_iter(deletion.pending(history, now)),
            TopicState::Restore(restore) => Vec::from_iter(restore.pending(history, delivery, now)),
        };
        for notification in &mut pending {
            notification.topic = self.key.clone();
            notification.contacts = self.contacts.clone();
            if let Some(site) = &self.site {
                notification.fields.insert("site".to_owned(), json!(site.name));
                notification.fields.insert("id".to_owned(), json!(site.id));
                notification.fields.insert("tenant".to_owned(), json!(short_line(&site.tenant)));
            }
        }
        pending
    }
}

#[cfg(test)]
mod tests;
