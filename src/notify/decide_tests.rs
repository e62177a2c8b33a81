//! Tests which notifications are due, and when delivery records expire.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::kinds::MessageEvent;
use crate::notify::facts::{Facts, SiteRow};
use crate::notify::fixtures::parsed;
use crate::notify::topics::topics;

fn at(minute: i64) -> Time {
    chrono::DateTime::from_timestamp(1_766_000_000 + minute * 60, 0).unwrap().into()
}

fn notifier(audience: &str, channel: Value, delivery: Value) -> Notifier {
    let mut spec = json!({ "audience": audience, "delivery": delivery });
    spec.as_object_mut().unwrap().extend(channel.as_object().cloned().unwrap());
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Notifier",
        "metadata": { "name": "n", "uid": "n", "creationTimestamp": at(0) }, "spec": spec,
    }))
    .unwrap()
}

fn mail(to: Value) -> Value {
    json!({ "email": { "host": "smtp", "from": "a@b.example", "to": to } })
}

/// Returns facts with one request that was refused at this minute.
fn refused(minute: i64) -> Facts {
    let request = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": { "name": "x", "uid": "x" },
        "spec": { "target": { "kind": "Site", "ids": ["site-1"] }, "reason": "why" },
        "status": { "state": "Refused", "completionTime": at(minute), "message": "no" },
    });
    Facts { requests: vec![parsed(request)], ..Facts::default() }
}

fn decided(
    notifier: &Notifier,
    facts: &Facts,
    limiter: &RateLimiter,
    minute: i64,
) -> (Vec<String>, usize) {
    let (records, now) = (Records::new(), at(minute));
    let decision = decide(notifier, &topics(facts, [].iter(), now), &records, limiter, now);
    (decision.due.into_iter().map(|due| due.to).collect(), decision.waiting)
}

#[test]
fn skips_old_unsubscribed_and_suspended_notifications() {
    let two = mail(json!(["ann@b.example", "bob@b.example"]));
    let (notifier, limiter) = (notifier("Operators", two, json!({})), RateLimiter::default());
    let both = ["ann@b.example".to_owned(), "bob@b.example".to_owned()];
    assert_eq!(decided(&notifier, &refused(1), &limiter, 2).0, both);
    assert_eq!(decided(&notifier, &refused(-1), &limiter, 2).0, [""; 0]);
    assert_eq!(decided(&notifier, &refused(1), &limiter, 24 * 60 + 2).0, [""; 0]);
    let mut filtered = notifier.clone();
    filtered.spec.events = vec![MessageEvent::HoldBegan];
    assert_eq!(decided(&filtered, &refused(1), &limiter, 2).0, [""; 0]);
    filtered.spec.events = vec![];
    filtered.spec.suspend = true;
    assert_eq!(decided(&filtered, &refused(1), &limiter, 2).0, [""; 0]);
}

#[test]
fn an_unreachable_recipient_does_not_delay_others() {
    let two = mail(json!(["ann@b.example", "bob@b.example"]));
    let (notifier, mut limiter) = (notifier("Operators", two, json!({})), RateLimiter::default());
    limiter.begin("ann@b.example", at(2));
    limiter.failed("ann@b.example", "timeout".to_owned(), Some(120), 3600, at(2));
    let bob = vec!["bob@b.example".to_owned()];
    assert_eq!(decided(&notifier, &refused(1), &limiter, 3), (bob, 1));
    assert_eq!(decided(&notifier, &refused(1), &limiter, 4).0.len(), 2);
}

#[test]
fn quiet_times_the_minimum_interval_and_the_rate_limit_delay_messages() {
    let one = || mail(json!(["ann@b.example"]));
    let clock = |minute| at(minute).utc().format("%H:%M").to_string();
    let night = json!({ "quietTimes": [{ "start": clock(0), "end": clock(10) }] });
    let quiet = notifier("Operators", one(), night);
    let mut limiter = RateLimiter::default();
    assert_eq!(decided(&quiet, &refused(1), &limiter, 9), (vec![], 0));
    assert_eq!(decided(&quiet, &refused(1), &limiter, 11).0.len(), 1);

    let batching = notifier("Operators", one(), json!({ "minIntervalSeconds": 300 }));
    limiter.begin("ann@b.example", at(2));
    limiter.delivered("ann@b.example", at(2));
    assert_eq!(decided(&batching, &refused(1), &limiter, 6), (vec![], 0));
    assert_eq!(decided(&batching, &refused(1), &limiter, 7).0.len(), 1);

    let two = mail(json!(["bob@b.example", "eve@b.example"]));
    let slow = notifier("Operators", two, json!({ "maxPerMinute": 1 }));
    assert_eq!(decided(&slow, &refused(1), &RateLimiter::default(), 2).1, 1);
    assert_eq!(decided(&slow, &refused(1), &limiter, 2), (vec![], 2), "the limit is used up");
}

#[test]
#[ignore = "cargo test-all operations"]
fn notifies_ten_thousand_tenants_within_the_rate_limit() {
    let site = |n: usize| {
        let (name, restore) = (
            format!("t{n}"),
            json!({
                "restoreRef": { "name": "back" }, "stage": "Queued", "objectsDone": 0, "objectsTotal": 1,
            }),
        );
        let site = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": { "name": name, "uid": name },
            "spec": { "id": name, "tenant": { "name": name, "contacts": [format!("{name}@b.example")] } },
            "status": { "restore": restore },
        });
        (name, SiteRow::new(&serde_json::from_value(site).unwrap()))
    };
    let facts = Facts {
        sites: Arc::new((0..10_000).map(site).collect()),
        restores: Arc::new([("back".to_owned(), "r".to_owned())].into()),
        ..Facts::default()
    };
    let delivery = json!({ "maxPerMinute": 1000, "updateEverySeconds": 86400 });
    let notifier = notifier("Tenants", mail(json!([])), delivery);
    let (mut records, mut limiter, mut minutes) = (Records::new(), RateLimiter::default(), vec![]);
    for minute in 0..12 {
        let now = at(minute);
        let decision = decide(&notifier, &topics(&facts, [].iter(), now), &records, &limiter, now);
        minutes.push((decision.due.len(), decision.waiting));
        for mut batch in decision.due {
            limiter.begin(&batch.to, now);
            limiter.delivered(&batch.to, now);
            let notifications = batch.notifications.clone();
            for record in batch.record(&notifications, None, now) {
                assert!(records.insert(RecordKey::new(&record), record).is_none());
            }
        }
    }
    let expected = (1..=10).map(|minute| (1000, 10_000 - 1000 * minute)).chain([(0, 0), (0, 0)]);
    assert_eq!(minutes, expected.collect::<Vec<_>>());
}

#[test]
fn a_record_expires_only_if_no_message_would_be_repeated() {
    let (notifier, week) =
        (notifier("Operators", mail(json!(["ann@b.example"])), json!({})), 7 * 24 * 60);
    let message = |minute| DeliveredMessage {
        event: MessageEvent::RequestRefused,
        detail: String::new(),
        time: at(minute),
        estimate: None,
        given_up: None,
    };
    let record = |topic: &str, minute| DeliveryRecord {
        format: messages::FORMAT.to_owned(),
        notifier: "n".to_owned(),
        matter: topic.to_owned(),
        to: "ann@b.example".to_owned(),
        contact: Contact::default(),
        site: None,
        count: 1,
        messages: vec![message(minute)],
    };
    let is_expired = |facts: &Facts, record: DeliveryRecord, minute| {
        let records = Records::from([(RecordKey::new(&record), record)]);
        let all = topics(facts, records.values(), at(minute));
        !expired_records(&[parsed(json!(notifier))], &all, &records, at(minute)).is_empty()
    };
    assert!(!is_expired(&refused(1), record("x", 2), week));
    assert!(is_expired(&refused(1), record("x", 2), week + 3));
    // The guard is still missing, so removing the record would repeat the message.
    let guard = Facts { guard: Some(vec!["gone".to_owned()]), ..Facts::default() };
    assert!(!is_expired(&guard, record("guard", 2), week + 3));
}

#[test]
fn notifications_of_one_topic_share_one_record() {
    let notifier = notifier("Operators", mail(json!(["ann@b.example"])), json!({}));
    let topics = topics(&refused(1), [].iter(), at(2));
    let decision = decide(&notifier, &topics, &Records::new(), &RateLimiter::default(), at(2));
    let mut batch = decision.due[0].clone();
    let one = batch.notifications.clone();
    assert_eq!(batch.record(&one, None, at(2))[0].count, 1);
    let changed = batch.record(&[&one[..], &one[..]].concat(), Some("timeout"), at(3));
    let [record] = &changed[..] else { panic!("{changed:?}") };
    let given_up: Vec<_> = record.messages.iter().map(|m| m.given_up.as_deref()).collect();
    assert_eq!((record.count, given_up), (3, vec![None, Some("timeout"), Some("timeout")]));
    // These three values determine where the record is stored.
    assert_eq!([&record.notifier, &record.matter, &record.to], ["n", "x", "ann@b.example"]);
}
