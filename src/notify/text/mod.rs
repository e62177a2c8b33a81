//! Renders the subject and body of a message from a built-in or custom template. All output is
//! plain text. Pure.

pub mod builtin;
pub mod sanitize;

use std::fmt::Write as _;
use std::str::FromStr;

use chrono_tz::Tz;
use minijinja::value::{Serde, Value as TemplateValue};
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, escape_formatter};
use serde_json::{Map, Value, json};

use self::builtin::{Builtin, builtin};
use self::sanitize::{short_line, truncate};
use crate::kinds::{Contact, MessageEvent, MessageTemplate, NotifierSpec, Provider, Time};

/// The step limit of a template. It allows thousands of entities but stops a runaway loop.
const FUEL: u64 = 100_000;
const MAX_SUBJECT_CHARS: usize = 200;
const MAX_BODY_CHARS: usize = 40_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    pub subject: String,
    pub body: String,
}

/// Renders the message for an event. If a custom template fails, the built-in one is used.
pub fn text(
    spec: &NotifierSpec,
    event: MessageEvent,
    contact: &Contact,
    fields: &Map<String, Value>,
) -> Text {
    let variables = variables(fields.clone(), contact, spec.provider.as_ref());
    let render = |subject: &str, body: &str| {
        render(subject, body, contact.zone(), &variables, UndefinedBehavior::Lenient)
    };
    let custom = template(&spec.templates, event, contact.language.as_deref());
    custom.and_then(|custom| render(&custom.subject, &custom.body).ok()).unwrap_or_else(|| {
        let Builtin { subject, body } = builtin(event);
        let text = render(&subject, &body);
        text.unwrap_or_else(|error| Text { subject: event.to_string(), body: error.to_string() })
    })
}

/// Adds the variables that every template has to the fields of an event.
fn variables(
    mut fields: Map<String, Value>,
    contact: &Contact,
    provider: Option<&Provider>,
) -> Map<String, Value> {
    let line = |text: Option<&String>| json!(text.map(|text| short_line(text)));
    let contact_name = line(contact.name.as_ref());
    // `name` is the contact's name, unless the event uses it for a failing drill or Notifier.
    fields.entry("name").or_insert_with(|| contact_name.clone());
    fields.insert("contactName".to_owned(), contact_name);
    fields.insert("providerName".to_owned(), line(provider.and_then(|p| p.name.as_ref())));
    fields.insert("supportEmail".to_owned(), line(provider.and_then(|p| p.support_email.as_ref())));
    fields
}

/// Picks the custom template for a language such as `pt-BR`: an exact match, then `pt`, then the
/// template without a language.
fn template<'a>(
    all: &'a [MessageTemplate],
    event: MessageEvent,
    language: Option<&str>,
) -> Option<&'a MessageTemplate> {
    let find = |wanted: Option<&str>| {
        all.iter().find(|template| {
            let language = template.language.as_deref().map(str::to_ascii_lowercase);
            template.event == event && language.as_deref() == wanted
        })
    };
    let language = language.map(str::to_ascii_lowercase);
    let primary = language.as_deref().and_then(|language| language.split('-').next());
    let exact = language.as_deref().and_then(|language| find(Some(language)));
    exact.or_else(|| find(Some(primary?))).or_else(|| find(None))
}

/// Renders each template with example data and describes the first error.
pub fn template_error(templates: &[MessageTemplate]) -> Option<String> {
    let contact = Contact { name: Some("Ann".to_owned()), ..Contact::default() };
    let provider = Provider {
        name: Some("Example Cloud".to_owned()),
        support_email: Some("support@example.com".to_owned()),
    };
    templates.iter().enumerate().find_map(|(index, template)| {
        let MessageTemplate { event, subject, body, .. } = template;
        let variables = variables(builtin::example(*event), &contact, Some(&provider));
        let error = render(subject, body, None, &variables, UndefinedBehavior::SemiStrict).err()?;
        let part = error.name().unwrap_or("body").to_owned();
        let line = error.line().map(|line| format!(", line {line}")).unwrap_or_default();
        let cause = match error.kind() {
            ErrorKind::UndefinedError => {
                let known: Vec<&str> = variables.keys().map(String::as_str).collect();
                format!("undefined variable; {event} provides {}", known.join(", "))
            }
            ErrorKind::OutOfFuel => format!("the template exceeds the limit of {FUEL} steps"),
            kind => error.detail().map_or_else(|| kind.to_string(), str::to_owned),
        };
        Some(format!("spec.templates[{index}].{part}{line}: {cause}"))
    })
}

fn render(
    subject: &str,
    body: &str,
    zone: Option<Tz>,
    variables: &Map<String, Value>,
    undefined: UndefinedBehavior,
) -> Result<Text, Error> {
    let mut environment = Environment::new();
    environment.set_fuel(Some(FUEL));
    // Unset fields are null. Print them as an empty string instead of "none".
    environment.set_formatter(|out, state, value| {
        let value = if value.is_none() { &TemplateValue::UNDEFINED } else { value };
        escape_formatter(out, state, value)
    });
    environment.set_undefined_behavior(undefined);
    environment.add_filter("time", move |value: TemplateValue, format: Option<String>| {
        time_filter(&value, format.as_deref(), zone)
    });
    let context = TemplateValue::from(Serde(variables));
    let subject = environment.render_named_str("subject", subject, &context)?;
    let body = environment.render_named_str("body", body, &context)?;
    let subject = subject.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(Text {
        subject: truncate(&subject, MAX_SUBJECT_CHARS),
        body: truncate(body.trim(), MAX_BODY_CHARS),
    })
}

/// Formats a time in English and UTC.
pub fn in_utc(time: Time) -> String {
    time.utc().format("%-d %B %Y, %H:%M UTC").to_string()
}

/// Implements the `time` filter. With a strftime format, it prints the recipient's local time.
/// Without one, it prints English text in UTC, followed by the local time. A value that is not a
/// timestamp gives an empty string.
fn time_filter(
    value: &TemplateValue,
    format: Option<&str>,
    zone: Option<Tz>,
) -> Result<String, Error> {
    let Some(time) = value.as_str().and_then(|text| chrono::DateTime::from_str(text).ok()) else {
        return Ok(String::new());
    };
    let (time, zone) = (Time::from(time), zone.unwrap_or(Tz::UTC));
    let local = time.utc().with_timezone(&zone);
    if let Some(format) = format {
        // `to_string` would panic on an invalid format.
        let mut text = String::new();
        return write!(text, "{}", local.format(format)).map(|()| text).map_err(|_| {
            let detail = format!("invalid time format {format:?}; use strftime, such as %d.%m.%Y");
            Error::new(ErrorKind::InvalidOperation, detail)
        });
    }
    if zone == Tz::UTC {
        return Ok(in_utc(time));
    }
    let same_day = local.date_naive() == time.utc().date_naive();
    let local = local.format(if same_day { "%H:%M" } else { "%-d %B, %H:%M" });
    Ok(format!("{} ({local} in {})", in_utc(time), zone.name().replace('_', " ")))
}

#[cfg(test)]
mod tests;
