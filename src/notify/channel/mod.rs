//! The delivery channels: e-mail, Slack and CloudEvents. Each is built from a Notifier and its
//! Secret.

mod email;
mod events;
mod http;
mod message;
mod networks;
mod slack;

use k8s_openapi::api::core::v1::Secret;
use kube::Client as Cluster;

use self::email::Mail;
use self::events::Events;
pub use self::message::{Failure, Message};
use self::slack::SlackHook;
use crate::cluster::client::own_secret;
use crate::kinds::{Contact, Notifier, Reason};

const SECRET_TYPE: &str = "reprieve.dev/notifier";
/// A configuration error that blocks all deliveries of a Notifier.
pub type Problem = (Reason, String);

/// Reads the Notifier's Secret. Returns an empty Secret if `secretRef` is unset.
pub async fn secret(cluster: &Cluster, notifier: &Notifier) -> Result<Secret, Problem> {
    let spec = &notifier.spec;
    let create_flags = match (&spec.email, &spec.slack) {
        (Some(_), _) => "--from-literal=username=… --from-literal=password=…",
        (_, Some(_)) => "--from-literal=url=https://hooks.slack.com/services/…",
        _ => "--from-literal=key=\"whsec_$(openssl rand -base64 32)\"",
    };
    match &spec.secret_ref {
        None => Ok(Secret::default()),
        Some(reference) => own_secret::read(cluster, &reference.name, SECRET_TYPE, create_flags)
            .await
            .map_err(|why| (Reason::InvalidSecret, why)),
    }
}

pub enum Channel {
    Mail(Box<Mail>),
    Slack(SlackHook),
    Events(Events),
}

impl Channel {
    pub fn open(notifier: &Notifier, secret: &Secret) -> Result<Self, Problem> {
        let spec = &notifier.spec;
        let invalid_secret = |why: String| {
            let name = spec.secret_ref.as_ref().map_or("", |reference| &reference.name);
            (Reason::InvalidSecret, format!("Secret {name}: {why}"))
        };
        let invalid_spec = |why: String| (Reason::InvalidNotifier, why);
        let allowed = networks::parse(&spec.delivery.allowed_networks).map_err(invalid_spec)?;
        match (&spec.email, &spec.cloud_events) {
            (Some(email), _) => Mail::open(email, spec.provider.as_ref(), secret)
                .map(Box::new)
                .map(Self::Mail)
                .map_err(
                    |(is_in_secret, why)| {
                        if is_in_secret { invalid_secret(why) } else { invalid_spec(why) }
                    },
                ),
            (None, Some(events)) => {
                Events::open(events, secret, allowed).map(Self::Events).map_err(invalid_secret)
            }
            (None, None) => SlackHook::open(secret).map(Self::Slack).map_err(invalid_secret),
        }
    }

    /// Returns whether several notifications can be combined into one message.
    pub fn supports_batching(&self) -> bool {
        !matches!(self, Self::Events(_))
    }

    pub async fn send(
        &self,
        to: &str,
        contact: &Contact,
        message: &Message,
    ) -> Result<(), Failure> {
        match self {
            Self::Mail(mail) => mail.send(to, contact, message).await,
            Self::Slack(hook) => hook.send(message).await,
            Self::Events(events) => events.send(to, message).await,
        }
    }
}
