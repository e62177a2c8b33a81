//! Sends CloudEvents 1.0 over HTTP in structured mode, with Standard Webhooks signatures.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{SecondsFormat, Utc};
use k8s_openapi::api::core::v1::Secret;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, ClientBuilder};
use serde_json::json;
use url::Url;

use super::http::{client, post, tenant_client};
use super::message::{Failure, Message};
use super::networks::{Destinations, Networks};
use crate::cluster::chain;
use crate::cluster::client::own_secret;
use crate::kinds::CloudEvents;

const KEY_PREFIX: &str = "whsec_";
const MIN_KEY_BYTES: usize = 24;

pub struct Events {
    /// The shared receiver. `None` if each tenant has its own webhook.
    url: Option<String>,
    source: String,
    key: Vec<u8>,
    client: Client,
    /// The client for `http://` URLs. For tenant webhooks, it only reaches the allowed networks.
    plain: Client,
    allowed: Networks,
}

impl Events {
    pub fn open(events: &CloudEvents, secret: &Secret, allowed: Networks) -> Result<Self, String> {
        let key = own_secret::text(secret, "key").ok_or(
            "the signing key `key` is missing; set it with --from-literal=key=\"whsec_$(openssl \
             rand -base64 32)\"",
        )?;
        let key = key.strip_prefix(KEY_PREFIX).and_then(|key| STANDARD.decode(key).ok());
        let key = key.filter(|key| key.len() >= MIN_KEY_BYTES).ok_or(
            "`key` must be whsec_ followed by at least 24 bytes in base64, such as \
             whsec_$(openssl rand -base64 32)",
        )?;
        let built = |builder: ClientBuilder| builder.build().map_err(|error| chain(&error));
        // A proxy would resolve the host name itself and bypass the address check.
        let restricted = |destinations| {
            built(tenant_client(secret)?.no_proxy().dns_resolver(allowed.resolver(destinations)))
        };
        let (client, plain) = match &events.url {
            Some(_) => {
                let client = built(client(secret)?)?;
                (client.clone(), client)
            }
            None => {
                (restricted(Destinations::PublicOrAllowed)?, restricted(Destinations::Allowed)?)
            }
        };
        let (url, source) = (events.url.clone(), events.source.clone());
        Ok(Self { url, source, key, client, plain, allowed })
    }

    pub async fn send(&self, to: &str, message: &Message) -> Result<(), Failure> {
        let plain = to.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("http:"));
        let mut client = &self.client;
        let mut key = self.key.clone();
        if self.url.is_none() {
            let destinations =
                if plain { Destinations::Allowed } else { Destinations::PublicOrAllowed };
            // Check IP literals here. The resolver checks host names.
            let url = Url::parse(to).map_err(|error| Failure::new(error.to_string()))?;
            self.allowed.check_host(&url, destinations).map_err(Failure::new)?;
            client = if plain { &self.plain } else { &self.client };
            // Derive a key per site, so that one tenant cannot forge events for another.
            key = sign(&key, message.subject.as_deref().unwrap_or_default().as_bytes());
        }
        let mut data = message.data.clone();
        data.insert("subject".to_owned(), json!(message.text.subject));
        data.insert("text".to_owned(), json!(message.text.body));
        let now = Utc::now();
        let event = json!({
            "specversion": "1.0", "id": message.id, "source": self.source,
            "type": format!("dev.reprieve.{}", message.event), "subject": message.subject,
            "time": now.to_rfc3339_opts(SecondsFormat::Secs, true),
            "datacontenttype": "application/json", "data": data,
        });
        let (body, at) = (event.to_string(), now.timestamp());
        let signature =
            STANDARD.encode(sign(&key, format!("{}.{at}.{body}", message.id).as_bytes()));
        let request = client
            .post(to)
            .header(CONTENT_TYPE, "application/cloudevents+json; charset=UTF-8")
            .header("webhook-id", &message.id)
            .header("webhook-timestamp", at)
            .header("webhook-signature", format!("v1,{signature}"))
            .body(body);
        post(request).await
    }
}

fn sign(key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text).as_ref().to_vec()
}
