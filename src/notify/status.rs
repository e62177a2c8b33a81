//! Computes the status of a Notifier. Pure.

use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Notifier, NotifierStatus, Reason, Time, Unreachable,
};

/// The maximum length of `status.unreachable`.
const MAX_LISTED: usize = 20;

#[derive(Clone, Debug, Default)]
pub struct DeliveryStatus {
    /// A configuration error that blocks all deliveries.
    pub problem: Option<(Reason, String)>,
    /// An error in a custom template. It does not block deliveries.
    pub template: Option<String>,
    pub unreachable: Vec<Unreachable>,
    pub waiting: usize,
    pub last: Option<Time>,
    pub tested: Option<String>,
}

pub fn status(notifier: &Notifier, delivery: &DeliveryStatus, now: Time) -> NotifierStatus {
    let old = notifier.status.clone().unwrap_or_default();
    let generation = notifier.metadata.generation;
    let unreachable = &delivery.unreachable;
    let (reason, message) = if notifier.spec.suspend {
        (Reason::Suspended, "notifications are paused because spec.suspend is true".to_owned())
    } else if let Some((reason, error)) = &delivery.problem {
        (*reason, error.clone())
    } else if let Some(first) = unreachable.first() {
        let recipients = counted(unreachable.len(), "recipient");
        (
            Reason::DeliveryFailed,
            format!("cannot reach {recipients}, including {}: {}", first.recipient, first.message),
        )
    } else if let Some(error) = &delivery.template {
        (Reason::InvalidTemplate, format!("{error}; using the built-in template instead"))
    } else {
        let message = match delivery.last.or(old.last_delivery_time) {
            Some(_) => "messages are being delivered",
            None => {
                "no messages sent yet; to send a test message, see docs/operating.md#notifications"
            }
        };
        (Reason::Ready, message.to_owned())
    };
    let ready = match reason {
        Reason::Ready => ConditionStatus::True,
        _ => ConditionStatus::False,
    };
    let mut status = NotifierStatus {
        observed_generation: generation,
        last_delivery_time: delivery.last.or(old.last_delivery_time),
        waiting: i64::try_from(delivery.waiting).unwrap_or(i64::MAX),
        unreachable: unreachable.iter().take(MAX_LISTED).cloned().collect(),
        last_test: delivery.tested.clone().or(old.last_test),
        conditions: old.conditions,
    };
    status.conditions.set(ConditionType::Ready, ready, reason, message, generation, now);
    status
}
