//! What a message says: built-in texts, or the platform's own templates. Plain text throughout. Pure.

pub mod builtin;

use std::str::FromStr;

use chrono_tz::Tz;
use minijinja::value::{Serde, Value as Shown};
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, escape_formatter};
use serde_json::{Map, Value};

use self::builtin::{Builtin, builtin};
use crate::api::{Contact, MessageEvent, MessageTemplate, NotifierSpec, Time};

/// Steps that a template may take: thousands of entities, and no loop without an end.
const FUEL: u64 = 100_000;
/// The longest subject, and the longest text, in characters.
const SUBJECT: usize = 200;
const BODY: usize = 40_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    pub subject: String,
    pub body: String,
}

/// The text for an event. A template that fails is as none: its Notifier says so.
pub fn text(
    spec: &NotifierSpec,
    event: MessageEvent,
    contact: &Contact,
    facts: &Map<String, Value>,
) -> Text {
    let mut facts = facts.clone();
    // Some events for operators use `name` for the drill or Notifier that fails.
    facts.entry("name").or_insert_with(|| contact.name.clone().into());
    let own = template(&spec.templates, event, contact.language.as_deref());
    let own = own.and_then(|own| render(&own.subject, &own.body, contact, &facts, false).ok());
    own.unwrap_or_else(|| {
        let Builtin { subject, body } = builtin(event);
        let text = render(subject, body, contact, &facts, false);
        text.unwrap_or_else(|error| Text { subject: event.to_string(), body: error.to_string() })
    })
}

/// The template for this language: of the same, `pt-BR`; else of its first part, `pt`; else of none.
fn template<'a>(
    all: &'a [MessageTemplate],
    event: MessageEvent,
    language: Option<&str>,
) -> Option<&'a MessageTemplate> {
    let of = |wanted: Option<&str>| {
        all.iter().find(|template| {
            let has = template.language.as_deref().map(str::to_ascii_lowercase);
            template.event == event && has.as_deref() == wanted
        })
    };
    let language = language.map(str::to_ascii_lowercase);
    let first = language.as_deref().and_then(|language| language.split('-').next());
    let named = language.as_deref().and_then(|language| of(Some(language)));
    named.or_else(|| of(Some(first?))).or_else(|| of(None))
}

/// What is wrong with the templates of a Notifier: each is tried with all that its event has.
pub fn wrong(templates: &[MessageTemplate]) -> Option<String> {
    templates.iter().enumerate().find_map(|(index, template)| {
        let mut facts = builtin::example(template.event);
        facts.insert("name".to_owned(), "Ann".into());
        let contact = Contact::default();
        let error = render(&template.subject, &template.body, &contact, &facts, true).err()?;
        let part = error.name().unwrap_or("body").to_owned();
        let line = error.line().map(|line| format!(", line {line}")).unwrap_or_default();
        let why = match error.kind() {
            ErrorKind::UndefinedError => {
                let known: Vec<&str> = facts.keys().map(String::as_str).collect();
                format!(
                    "it names what {} does not have, which has {}",
                    template.event,
                    known.join(", ")
                )
            }
            ErrorKind::OutOfFuel => "it takes too many steps".to_owned(),
            kind => error.detail().map_or_else(|| kind.to_string(), str::to_owned),
        };
        Some(format!("spec.templates[{index}].{part}{line}: {why}"))
    })
}

fn render(
    subject: &str,
    body: &str,
    contact: &Contact,
    facts: &Map<String, Value>,
    strict: bool,
) -> Result<Text, Error> {
    let mut environment = Environment::new();
    environment.set_fuel(Some(FUEL));
    // What may be absent is null, and shown as nothing.
    environment.set_formatter(|out, state, value| {
        escape_formatter(out, state, if value.is_none() { &Shown::UNDEFINED } else { value })
    });
    environment.set_undefined_behavior(match strict {
        true => UndefinedBehavior::SemiStrict,
        false => UndefinedBehavior::Lenient,
    });
    let zone = contact.zone();
    environment.add_filter("time", move |value: Shown| time(&value, zone));
    let facts = Shown::from(Serde(facts));
    let subject = environment.render_named_str("subject", subject, &facts)?;
    let body = environment.render_named_str("body", body, &facts)?;
    let subject = subject.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(Text { subject: cut(&subject, SUBJECT), body: cut(body.trim(), BODY) })
}

/// A time for people, in UTC.
pub fn in_utc(time: Time) -> String {
    time.utc().format("%-d %B %Y, %H:%M UTC").to_string()
}

/// A time for people: in UTC, and where they are. What is none is nothing.
fn time(value: &Shown, zone: Option<Tz>) -> String {
    let Some(time) = value.as_str().and_then(|text| chrono::DateTime::from_str(text).ok()) else {
        return String::new();
    };
    let time = Time::from(time).utc();
    let utc = in_utc(time.into());
    match zone.filter(|zone| *zone != Tz::UTC) {
        None => utc,
        Some(zone) => {
            let local = time.with_timezone(&zone);
            let same_day = local.date_naive() == time.date_naive();
            let local = local.format(if same_day { "%H:%M" } else { "%-d %B, %H:%M" });
            format!("{utc} ({local} in {})", zone.name().replace('_', " "))
        }
    }
}

fn cut(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests;
