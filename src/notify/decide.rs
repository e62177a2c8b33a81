//! Decides which notifications to send now, and to whom, from the topics, the delivery records and
//! the rate limiter. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::ResourceExt;

use super::facts::Parsed;
use super::quiet;
use super::rate_limiter::RateLimiter;
use super::topics::{History, Notification, Topic};
use crate::kinds::{Audience, Contact, Notifier, NotifierSpec, Time};
use crate::store::{DeliveredMessage, DeliveryRecord, messages};

/// The recipient name of a Slack channel, whose real address is a secret. It is stored in records.
pub const SLACK: &str = "Slack";

/// The minimum lifetime of a delivery record, in seconds.
const RECORD_RETENTION: i64 = 7 * 86_400;
/// The maximum number of messages in one delivery record.
const MAX_RECORDED: usize = 256;

/// Identifies the delivery record of one recipient for one topic and Notifier.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordKey {
    notifier: String,
    topic: String,
    to: String,
}

impl RecordKey {
    pub fn new(record: &DeliveryRecord) -> Self {
        let DeliveryRecord { notifier, matter: topic, to, .. } = record;
        Self { notifier: notifier.clone(), topic: topic.clone(), to: to.clone() }
    }
}

pub type Records = HashMap<RecordKey, DeliveryRecord>;

/// The notifications that are due for one recipient.
#[derive(Clone, Debug)]
pub struct Batch {
    pub to: String,
    pub contact: Contact,
    pub notifications: Vec<Notification>,
    /// The recipient's delivery record for each notification's topic, by topic key.
    pub records: BTreeMap<String, DeliveryRecord>,
}

impl Batch {
    /// Appends notifications to their records and returns each changed record once. `given_up` is
    /// the error if they were not delivered.
    pub fn record(
        &mut self,
        notifications: &[Notification],
        given_up: Option<&str>,
        now: Time,
    ) -> Vec<DeliveryRecord> {
        for notification in notifications {
            let Some(record) = self.records.get_mut(&notification.topic) else { continue };
            record.count += 1;
            record.messages.push(DeliveredMessage {
                event: notification.event,
                detail: notification.detail.clone(),
                time: now,
                estimate: notification.estimate,
                given_up: given_up.map(str::to_owned),
            });
            let excess = record.messages.len().saturating_sub(MAX_RECORDED);
            record.messages.drain(..excess);
        }
        let changed: BTreeSet<&String> = notifications.iter().map(|n| &n.topic).collect();
        changed.into_iter().filter_map(|topic| self.records.get(topic).cloned()).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Decision {
    pub due: Vec<Batch>,
    /// Notifications that wait for the rate limit, a retry or a delivery in flight.
    pub waiting: usize,
}

pub fn decide(
    notifier: &Notifier,
    topics: &[Topic],
    records: &Records,
    limiter: &RateLimiter,
    now: Time,
) -> Decision {
    let spec = &notifier.spec;
    if spec.suspend {
        return Decision::default();
    }
    let mut batches: BTreeMap<String, Batch> = BTreeMap::new();
    for topic in topics.iter().filter(|topic| topic.audience == spec.audience) {
        for (to, contact) in recipients(spec, topic) {
            let key = RecordKey { notifier: notifier.name_any(), topic: topic.key.clone(), to };
            let record = records.get(&key);
            let mut pending = topic.pending(History(record), &spec.delivery, now);
            pending.retain(|notification| applies(notifier, notification, now));
            if pending.is_empty() {
                continue;
            }
            let record = record.cloned().unwrap_or_else(|| DeliveryRecord {
                format: messages::FORMAT.to_owned(),
                notifier: key.notifier,
                matter: key.topic,
                to: key.to.clone(),
                contact: contact.clone(),
                site: topic.site.clone(),
                count: 0,
                messages: vec![],
            });
            let empty =
                Batch { to: key.to.clone(), contact, notifications: vec![], records: [].into() };
            let batch = batches.entry(key.to).or_insert(empty);
            batch.notifications.extend(pending);
            batch.records.insert(topic.key.clone(), record);
        }
    }
    let mut decision = Decision::default();
    let mut remaining = limiter.remaining(spec.delivery.max_per_minute, now);
    for mut batch in batches.into_values() {
        apply_quiet_times(spec, &mut batch, now);
        if batch.notifications.is_empty() || waits_for_interval(spec, &batch, limiter, now) {
            continue;
        }
        if remaining == 0 || limiter.is_busy(&batch.to) || limiter.is_backing_off(&batch.to, now) {
            decision.waiting += batch.notifications.len();
            continue;
        }
        remaining -= 1;
        decision.due.push(batch);
    }
    decision
}

/// Returns the address and contact details of each recipient of a topic.
fn recipients(spec: &NotifierSpec, topic: &Topic) -> Vec<(String, Contact)> {
    let mail = |address: &String| {
        let contact = Contact { email: Some(address.clone()), ..Contact::default() };
        (address.clone(), contact)
    };
    let single = |to: &str| vec![(to.to_owned(), Contact::default())];
    let contacts = |address: fn(&Contact) -> Option<&String>| {
        let entry = |contact: &Contact| Some((address(contact)?.clone(), contact.clone()));
        let unique: BTreeMap<String, Contact> = topic.contacts.iter().filter_map(entry).collect();
        unique.into_iter().collect()
    };
    match (&spec.email, &spec.cloud_events) {
        (Some(_), _) if spec.audience == Audience::Tenants => contacts(|c| c.email.as_ref()),
        (Some(email), _) => email.to.iter().map(mail).collect(),
        (None, Some(events)) => match &events.url {
            Some(url) => single(url),
            None => contacts(|c| c.webhook.as_ref()),
        },
        (None, None) => single(SLACK),
    }
}

/// Returns whether this Notifier sends the notification. It skips events that it does not
/// subscribe to, that predate it, or that are too old.
fn applies(notifier: &Notifier, notification: &Notification, now: Time) -> bool {
    let spec = &notifier.spec;
    let created = notifier.metadata.creation_timestamp.as_ref().map(Time::from);
    let since = now.plus_seconds(-spec.delivery.give_up_after_seconds);
    let is_recent = |at: Time| at >= since && created.is_none_or(|created| at >= created);
    (spec.events.is_empty() || spec.events.contains(&notification.event))
        && notification.occurred.is_none_or(is_recent)
        && notification.deadline.is_none_or(|deadline| now < deadline)
}

/// During a quiet time, keeps only the notifications whose deadline passes before it ends.
fn apply_quiet_times(spec: &NotifierSpec, batch: &mut Batch, now: Time) {
    let Some(end) = quiet::until(&spec.delivery.quiet_times, batch.contact.zone(), now) else {
        return;
    };
    batch.notifications.retain(|n| n.deadline.is_some_and(|deadline| deadline <= end));
}

/// Returns whether the batch waits for `minIntervalSeconds`. It does not if it would miss a
/// deadline.
fn waits_for_interval(
    spec: &NotifierSpec,
    batch: &Batch,
    limiter: &RateLimiter,
    now: Time,
) -> bool {
    let Some(last) = limiter.last(&batch.to).filter(|_| spec.cloud_events.is_none()) else {
        return false;
    };
    let next = last.plus_seconds(spec.delivery.min_interval_seconds);
    let can_wait = |n: &Notification| n.deadline.is_none_or(|deadline| next < deadline);
    now < next && batch.notifications.iter().all(can_wait)
}

/// Returns the old records whose removal would not repeat or lose a message. Records contain
/// personal addresses, so they are not kept longer than necessary.
pub fn expired_records(
    notifiers: &[Parsed<Notifier>],
    topics: &[Topic],
    records: &Records,
    now: Time,
) -> Vec<RecordKey> {
    let since = now.plus_seconds(-RECORD_RETENTION);
    let is_old =
        |record: &DeliveryRecord| record.messages.iter().all(|message| message.time < since);
    let mut by_key: HashMap<&str, Vec<&Topic>> = HashMap::new();
    for topic in topics {
        by_key.entry(&topic.key).or_default().push(topic);
    }
    let is_needed = |record: &DeliveryRecord| {
        let Some(notifier) = notifiers.iter().find(|n| n.name_any() == record.notifier) else {
            return false;
        };
        by_key.get(&*record.matter).into_iter().flatten().any(|topic| {
            let histories = [History(None), History(Some(record))];
            let all = histories.map(|history| topic.pending(history, &notifier.spec.delivery, now));
            all.iter().flatten().any(|notification| applies(notifier, notification, now))
        })
    };
    let expired = records.iter().filter(|(_, record)| is_old(record) && !is_needed(record));
    expired.map(|(key, _)| key.clone()).collect()
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
