//! Delivers a batch to one recipient: renders the text, sends it and saves the delivery records.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kube::ResourceExt;
use serde_json::{Map, json};

use super::channel::{Channel, Failure, Message};
use super::decide::{Batch, SLACK};
use super::facts::Parsed;
use super::pages::PageUrls;
use super::rate_limiter::redacted;
use super::text::{Text, text};
use super::topics::Notification;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::{Context, EventRecord};
use crate::kinds::{Audience, Contact, Notifier, Reason, names};
use crate::store::{DeliveryRecord, Store};

/// The recipient under which the rate limiter tracks test messages.
pub const TEST: &str = "test";
/// Attempts to save a record. If all fail, the next process repeats the message.
const SAVE_ATTEMPTS: u32 = 3;
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct Task {
    pub ctx: Context,
    pub store: Store,
    pub page_urls: Option<Arc<PageUrls>>,
    pub notifier: Parsed<Notifier>,
    pub channel: Arc<Channel>,
}

pub struct Outcome {
    pub notifier: Parsed<Notifier>,
    pub to: String,
    /// The records that successful deliveries updated, oldest version first.
    pub delivered: Vec<DeliveryRecord>,
    /// On failure, the cause and the records to save if the remaining messages are given up.
    pub result: Result<(), (Failure, Vec<DeliveryRecord>)>,
    /// The value of the test annotation, if this was a test.
    pub tested: Option<String>,
}

/// Returns the value of the test annotation, unless it has already been handled.
pub fn requested_test(notifier: &Notifier, handled: Option<&String>) -> Option<String> {
    let requested = notifier.annotations().get(names::ANNOTATION_TEST)?;
    let in_status = notifier.status.as_ref().and_then(|status| status.last_test.as_ref());
    (handled.or(in_status) != Some(requested)).then(|| requested.clone())
}

pub async fn save(store: &Store, record: &DeliveryRecord) {
    for _ in 0..SAVE_ATTEMPTS {
        match store.record_delivery(record).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(%error, "cannot save a delivery record"),
        }
        tokio::time::sleep(SAVE_RETRY_DELAY).await;
    }
}

impl Task {
    /// Sends the batch as one message or, for CloudEvents, as one message per notification.
    pub async fn deliver(self, mut batch: Batch) -> Outcome {
        let mut notifications = std::mem::take(&mut batch.notifications);
        for notification in &mut notifications {
            if let Some(site) = &batch.records[&notification.topic].site {
                let page = self.page_urls.as_ref().and_then(|urls| urls.url(&site.id));
                notification.fields.insert("page".to_owned(), json!(page));
            }
        }
        let (mut delivered, mut result, mut rest) = (vec![], Ok(()), &notifications[..]);
        while !rest.is_empty() {
            let count = if self.channel.supports_batching() { rest.len() } else { 1 };
            let (current, later) = rest.split_at(count);
            let send = async {
                self.channel.send(&batch.to, &batch.contact, &self.message(&batch, current)).await
            };
            if let Err(failure) = catching_panics(send).await {
                let undelivered = batch.record(rest, Some(&failure.why), self.ctx.now());
                result = Err((failure, undelivered));
                break;
            }
            for record in batch.record(current, None, self.ctx.now()) {
                save(&self.store, &record).await;
                delivered.push(record);
            }
            rest = later;
        }
        Outcome { notifier: self.notifier, to: batch.to, delivered, result, tested: None }
    }

    fn message(&self, batch: &Batch, notifications: &[Notification]) -> Message {
        let (name, spec) = (self.notifier.name_any(), &self.notifier.spec);
        let texts = notifications.iter().map(|n| text(spec, n.event, &batch.contact, &n.fields));
        // Receivers deduplicate by ID, so this format must stay the same across versions.
        let identities = notifications
            .iter()
            .map(|n| format!("{name}\n{}\n{}\n{}\n{}", n.topic, batch.to, n.event, n.detail));
        let (first, last) = (&notifications[0], &notifications[notifications.len() - 1]);
        let mut data = first.fields.clone();
        let has_shared_url = spec.cloud_events.as_ref().is_some_and(|events| events.url.is_some());
        if spec.audience == Audience::Tenants && has_shared_url {
            data.insert("contacts".to_owned(), json!(&first.contacts[..]));
        }
        let site_id = batch.records[&first.topic].site.as_ref().map(|site| site.id.clone());
        let object = ["request", "name"].into_iter().find_map(|field| first.fields.get(field));
        Message {
            id: message_id(&identities.collect::<Vec<_>>().join("\n\n")),
            event: last.event.to_string(),
            subject: site_id.or_else(|| object?.as_str().map(str::to_owned)),
            text: combine(texts.collect()),
            data,
        }
    }

    /// Sends the test message for this value of the test annotation. `site_id` is the Site that has the
    /// value as its webhook, so that the event is signed with that Site's key.
    pub async fn send_test(self, value: String, site_id: Option<String>) -> Outcome {
        let (name, spec) = (self.notifier.name_any(), &self.notifier.spec);
        let recipients = match (&spec.email, &spec.cloud_events) {
            _ if spec.audience == Audience::Tenants => vec![value.clone()],
            (Some(email), _) => email.to.clone(),
            (None, Some(events)) => events.url.iter().cloned().collect(),
            (None, None) => vec![SLACK.to_owned()],
        };
        let text = Text {
            subject: format!("Test message from Notifier {name}"),
            body: "This is a test message from Reprieve. No action is required.".to_owned(),
        };
        let id = message_id(&format!("{name}\n{value}"));
        let subject = site_id.or(Some(name));
        let message = Message { id, event: "Test".to_owned(), subject, text, data: Map::new() };
        for to in recipients {
            let event = match catching_panics(self.channel.send(&to, &Contact::default(), &message))
                .await
            {
                Ok(()) => EventRecord::normal(
                    Reason::Ready,
                    format!("delivered the test message to {}", redacted(&to)),
                ),
                Err(Failure { why, .. }) => EventRecord::warning(
                    Reason::DeliveryFailed,
                    format!("cannot deliver the test message to {}: {why}", redacted(&to)),
                ),
            };
            self.ctx.record_event(&*self.notifier, &event).await;
        }
        Outcome {
            notifier: self.notifier,
            to: TEST.to_owned(),
            delivered: vec![],
            result: Ok(()),
            tested: Some(value),
        }
    }
}

/// Turns a panic into a failure. Otherwise the recipient would stay busy, and nothing would report it.
async fn catching_panics(send: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let result = AssertUnwindSafe(send).catch_unwind().await;
    result.unwrap_or_else(|_| Err(Failure::new("the sender panicked; see the operator's log")))
}

fn message_id(identity: &str) -> String {
    digest_of(identity.as_bytes()).trim_start_matches("sha256:").chars().take(32).collect()
}

/// Combines texts into one message. Its subject is the first subject and a count of the others.
fn combine(mut texts: Vec<Text>) -> Text {
    if texts.len() == 1 {
        return texts.remove(0);
    }
    let subject = format!("{} (and {} more)", texts[0].subject, texts.len() - 1);
    let body = texts.iter().map(|text| format!("{}\n\n{}", text.subject, text.body));
    Text { subject, body: body.collect::<Vec<_>>().join("\n\n---\n\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_a_failure_that_is_retried() {
        let failure = catching_panics(async { panic!("a fault of the mail library") }).await;
        assert!(!failure.unwrap_err().permanent);
    }
}
