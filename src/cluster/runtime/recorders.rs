//! Chooses the recorder for an event.
//!
//! A recorder keeps each event for six minutes, so that a repetition only raises its count. That takes
//! several kilobytes for each event, and a backup or a restore of the fleet has one for every Site.

use kube::Client;
use kube::runtime::events::{EventType, Recorder, Reporter};
use parking_lot::Mutex;

use super::schedule::hash;

/// A recorder scans its events for each new one, so a single one would take quadratic time.
const WARNING_RECORDERS: usize = 64;
/// Normal events report transitions and seldom repeat, so their recorder is replaced after this many.
const MAX_NORMAL_EVENTS: usize = 500;

pub struct Recorders {
    client: Client,
    warnings: Vec<Recorder>,
    normal: Mutex<Counted>,
}

struct Counted {
    recorder: Recorder,
    events: usize,
}

impl Recorders {
    pub fn new(client: Client) -> Self {
        Self {
            warnings: (0..WARNING_RECORDERS).map(|_| new_recorder(&client)).collect(),
            normal: Mutex::new(Counted { recorder: new_recorder(&client), events: 0 }),
            client,
        }
    }

    pub fn for_event(&self, type_: EventType, object_name: &str) -> Recorder {
        if type_ == EventType::Warning {
            return self.warnings[hash(object_name) as usize % WARNING_RECORDERS].clone();
        }

        let mut normal = self.normal.lock();
        if normal.events == MAX_NORMAL_EVENTS {
            *normal = Counted { recorder: new_recorder(&self.client), events: 0 };
        }
        normal.events += 1;
        normal.recorder.clone()
    }
}

fn new_recorder(client: &Client) -> Recorder {
    let instance = std::env::var("POD_NAME").ok();
    Recorder::new(client.clone(), Reporter { controller: "reprieve".to_owned(), instance })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use http::{Method, Request, Response};
    use k8s_openapi::api::core::v1::ObjectReference;
    use kube::client::Body;

    use super::*;
    use crate::cluster::{Context, EventRecord};
    use crate::kinds::Reason;

    #[tokio::test]
    async fn a_flood_displaces_normal_events_but_no_warning() {
        let last_method = Arc::new(Mutex::new(Method::GET));
        let seen = last_method.clone();
        let echo = tower::service_fn(move |request: Request<Body>| {
            *seen.lock() = request.method().clone();
            async { Ok::<_, Infallible>(Response::new(request.into_body())) }
        });
        let ctx = Context::new(Client::new(echo, "default"));
        let send = async |name: &str, event: &EventRecord| {
            let object = ObjectReference { name: Some(name.to_owned()), ..Default::default() };
            ctx.record_event_of(&object, event).await;
            last_method.lock().clone()
        };
        let normal = EventRecord::normal(Reason::Verified, "verified");
        let warning = EventRecord::warning(Reason::BackupOverdue, "overdue");

        for event in [&normal, &warning] {
            assert_eq!(send("acme", event).await, Method::POST);
            assert_eq!(send("acme", event).await, Method::PATCH);
        }
        for site in 0..MAX_NORMAL_EVENTS {
            send(&site.to_string(), &normal).await;
            send(&site.to_string(), &warning).await;
        }
        assert_eq!(send("acme", &normal).await, Method::POST);
        assert_eq!(send("acme", &warning).await, Method::PATCH);
    }
}
