//! Parses and validates the entries of a Site's `spec.tenant.contacts`.

use std::collections::BTreeMap;
use std::str::FromStr;

use chrono_tz::Tz;
use lettre::message::Mailbox;
use percent_encoding::percent_decode_str;
use schemars::Schema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use url::Url;

use crate::kinds::nullable;

const FIELDS: [&str; 5] = ["email", "webhook", "name", "language", "timeZone"];
const MAX_URL_LENGTH: usize = 2048;

/// A recipient of notifications about a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contact {
    /// The e-mail address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// The URL to which events are posted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The name used in the greeting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The BCP 47 language tag that selects a custom template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// The IANA time zone for local times in messages, and for quiet times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

impl FromStr for Contact {
    type Err = String;

    /// Parses an e-mail address, `Name <address>`, a `mailto:` link, a URL or a JSON object.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let lower = text.get(..8).unwrap_or(text).to_ascii_lowercase();
        let contact = if text.starts_with('{') {
            let describe = |error: serde_json::Error| {
                error.to_string().split(" at line").next().unwrap_or_default().to_owned()
            };
            let fields: BTreeMap<String, Value> = serde_json::from_str(text).map_err(describe)?;
            if let Some(unknown) = fields.keys().find(|field| !FIELDS.contains(&field.as_str())) {
                return Err(format!(
                    "unknown field {unknown}; the valid fields are {}",
                    FIELDS.join(", ")
                ));
            }
            serde_json::from_value(json!(fields)).map_err(describe)?
        } else if lower.starts_with("http://") || lower.starts_with("https://") {
            Self { webhook: Some(text.to_owned()), ..Self::default() }
        } else {
            let mailbox = mailbox(&without_mailto(text))?;
            Self { email: Some(mailbox.email.to_string()), name: mailbox.name, ..Self::default() }
        };
        contact.check()?;
        Ok(contact)
    }
}

impl Contact {
    /// Parses a contact and ignores its invalid fields. Returns `None` if it has no valid address.
    pub fn usable(text: &str) -> Option<Self> {
        let Ok(mut fields) = serde_json::from_str::<BTreeMap<String, Value>>(text) else {
            return text.parse().ok();
        };
        fields.retain(|field, value| {
            let mut alone = json!({ "webhook": "https://example.com" });
            alone[field] = value.clone();
            !value.is_null() && Self::from_str(&alone.to_string()).is_ok()
        });
        json!(fields).to_string().parse().ok()
    }

    fn check(&self) -> Result<(), String> {
        if self.email.is_none() && self.webhook.is_none() {
            return Err("email or webhook is required".to_owned());
        }
        self.email.as_deref().map_or(Ok(()), |email| mailbox(email).map(drop))?;
        self.webhook.as_deref().map_or(Ok(()), check_webhook)?;
        if let Some(zone) = &self.time_zone {
            Tz::from_str(zone).map_err(|_| {
                format!("timeZone {zone:?} is not an IANA time zone such as Europe/Berlin")
            })?;
        }
        match &self.language {
            Some(language) if !is_language(language) => {
                Err(format!("language {language:?} is not a BCP 47 tag such as de or pt-BR"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the time zone, if it is set and valid.
    pub fn zone(&self) -> Option<Tz> {
        self.time_zone.as_deref().and_then(|zone| Tz::from_str(zone).ok())
    }
}

/// Returns the address of a `mailto:` link. A mail program may have put it in angle brackets after a name.
fn without_mailto(text: &str) -> String {
    const SCHEME: &str = "mailto:";
    let (name, address) = text.split_at(text.rfind('<').map_or(0, |at| at + 1));
    match address.split_at_checked(SCHEME.len()) {
        // After `?`, a link has headers, which can name further recipients.
        Some((scheme, link)) if scheme.eq_ignore_ascii_case(SCHEME) && !link.contains('?') => {
            format!("{name}{}", percent_decode_str(link).decode_utf8_lossy())
        }
        _ => text.to_owned(),
    }
}

/// Parses an e-mail address with an optional display name.
pub fn mailbox(text: &str) -> Result<Mailbox, String> {
    let invalid = || format!("{text:?} is not an e-mail address such as ops@acme.example");
    // The parser accepts a line break in a quoted name, but a mail header must not contain one.
    if text.chars().any(char::is_control) {
        return Err(invalid());
    }
    text.trim().parse().map_err(|_| invalid())
}

fn check_webhook(text: &str) -> Result<(), String> {
    let invalid = |why: &str| Err(format!("webhook {text:?} {why}"));
    match Url::parse(text) {
        _ if text.len() > MAX_URL_LENGTH => invalid("is longer than 2048 characters"),
        Err(error) => invalid(&format!("is not a valid URL: {error}")),
        Ok(url) if !matches!(url.scheme(), "http" | "https") => invalid("must start with https://"),
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            invalid("must not contain a username or password")
        }
        Ok(_) => Ok(()),
    }
}

fn is_language(text: &str) -> bool {
    let mut parts = text.split('-');
    let first = parts.next().unwrap_or_default();
    (2..=3).contains(&first.len())
        && first.chars().all(|c| c.is_ascii_alphabetic())
        && parts.all(|part| {
            (1..=8).contains(&part.len()) && part.chars().all(|c| c.is_ascii_alphanumeric())
        })
}

/// Reads each entry as a string, and an object as its JSON, so that one invalid contact cannot make
/// its Site unreadable.
pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<String>, D::Error> {
    let all: Vec<Value> = nullable::or_default(d)?;
    let text = |value: Value| match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    };
    Ok(all.into_iter().filter_map(text).collect())
}

pub fn serialize<S: Serializer>(texts: &[String], s: S) -> Result<S::Ok, S::Error> {
    s.collect_seq(texts.iter().map(|text| {
        let object = text.starts_with('{').then(|| serde_json::from_str(text).ok()).flatten();
        object.filter(Value::is_object).unwrap_or_else(|| json!(text))
    }))
}

/// Leaves the entries untyped, because a CRD schema cannot express "string or object".
pub fn schema(list: &mut Schema) {
    let item = json!({
        "description": "An e-mail address, a URL, or an object with `email`, `webhook`, `name`, `language` and `timeZone`.",
        "x-kubernetes-preserve-unknown-fields": true,
    });
    list.insert("items".to_owned(), item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Tenant;

    #[test]
    fn parses_addresses_urls_and_objects() {
        let read = |text: &str| Contact::from_str(text);
        let email = |email: &str, name: Option<&str>| {
            let name = name.map(str::to_owned);
            Ok(Contact { email: Some(email.to_owned()), name, ..Contact::default() })
        };
        assert_eq!(read("ops@acme.example"), email("ops@acme.example", None));
        assert_eq!(read(" ops@acme.example\n"), email("ops@acme.example", None));
        assert_eq!(read("Ann Ops <ann@acme.example>"), email("ann@acme.example", Some("Ann Ops")));
        assert_eq!(read("MAILTO:ops%2Bk8s@acme.example"), email("ops+k8s@acme.example", None));
        assert_eq!(read("Ann <mailto:ann@acme.example>"), email("ann@acme.example", Some("Ann")));
        let hook = "HTTPS://hooks.acme.example/reprieve?key=1";
        assert_eq!(read(hook).unwrap().webhook.as_deref(), Some(hook));
        let all = r#"{"email":"a@b.example","name":"Ann","language":"pt-BR","timeZone":"America/Sao_Paulo"}"#;
        assert_eq!(read(all).unwrap().zone(), Some(chrono_tz::America::Sao_Paulo));
        for (text, why) in [
            ("", "e-mail"),
            ("+49 30 1234567", "e-mail"),
            ("Ann\r\nBcc: all <a@b.example>", "e-mail"),
            ("mailto:a@b.example?cc=c@d.example", "e-mail"),
            ("mailto:a@b.example%0ABcc:c@d.example", "e-mail"),
            ("{}", "webhook"),
            (r#"{"emial":"a@b.example"}"#, "emial"),
            (r#"{"email":"a"}"#, "e-mail"),
            (r#"{"webhook":"ftp://a.example"}"#, "https://"),
            ("https://ann:secret@acme.example", "password"),
            ("https://", "URL"),
            (r#"{"email":"a@b.example","timeZone":"Berlin"}"#, "timeZone"),
            (r#"{"email":"a@b.example","language":"German"}"#, "language"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn an_invalid_detail_does_not_silence_a_contact() {
        let ann = Contact::from_str("Ann <a@b.example>").ok();
        for detail in [
            r#""language":false"#,
            r#""language":"German""#,
            r#""timeZone":"Berlin""#,
            r#""timezone":"Europe/Berlin""#,
            r#""phone":4930123"#,
            r#""webhook":"ftp://a.example""#,
        ] {
            let text = format!(r#"{{"email":"a@b.example","name":"Ann",{detail}}}"#);
            assert!(Contact::from_str(&text).is_err(), "{text}");
            assert_eq!(Contact::usable(&text), ann, "{text}");
        }
        assert_eq!(Contact::usable(r#"{"email":"a","name":"Ann"}"#), None);
    }

    #[test]
    fn contacts_round_trip_unchanged() {
        let contacts = json!([
            "ops@acme.example",
            {"email": "ann@acme.example", "name": "Ann {sic}"},
            "{no object",
        ]);
        let text = json!({"name": "Acme", "contacts": contacts});
        let tenant: Tenant = serde_json::from_value(text.clone()).unwrap();
        assert_eq!(tenant.contacts.len(), 3);
        assert_eq!(tenant.contacts[0], "ops@acme.example");
        assert_eq!(json!(tenant), text);
        let blank = json!({"name": "Acme", "contacts": [null, 5]});
        let tenant: Tenant = serde_json::from_value(blank).unwrap();
        assert_eq!(tenant.contacts, ["5"]);
    }
}
