//! The notification about a trip of the circuit breaker. Pure.

use serde_json::{Value, json};

use super::{History, Notification, Topic, TopicState};
use crate::kinds::{Audience, MessageEvent};
use crate::notify::facts::Facts;
use crate::notify::text::sanitize::short_line;

#[derive(Clone, Debug)]
pub struct Tripped {
    detail: String,
    fields: Value,
}

pub fn topic(facts: &Facts) -> Option<Topic> {
    let trip = facts.trip.as_ref()?;
    let site = |name: &String| json!({ "name": name, "tenant": short_line(facts.sites.get(name).map_or(name, |it| &it.tenant)), "message": trip.describe() });
    let sites = Vec::from_iter(trip.sites.iter().map(site));
    let fields = json!({ "count": trip.count, "more": trip.count.saturating_sub(sites.len()), "sites": sites, "breaker": trip.describe() });
    let state = TopicState::Breaker(Tripped { detail: trip.time.to_string(), fields });
    Some(Topic {
        key: "breaker".to_owned(),
        audience: Audience::Operators,
        site: None,
        contacts: [].into(),
        state,
    })
}

impl Tripped {
    pub fn pending(&self, history: History<'_>) -> Option<Notification> {
        let event = MessageEvent::BreakerTripped;
        let was_sent = history.messages().iter().any(|sent| sent.detail == self.detail);
        (!was_sent).then(|| Notification {
            detail: self.detail.clone(),
            ..Notification::new(event, self.fields.clone())
        })
    }
}
