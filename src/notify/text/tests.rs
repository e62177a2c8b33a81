//! Tests the built-in messages and the rendering of custom templates.

use super::*;
use crate::kinds::Audience;

fn contact(language: Option<&str>, zone: Option<&str>) -> Contact {
    let owned = |text: Option<&str>| text.map(str::to_owned);
    Contact { language: owned(language), time_zone: owned(zone), ..Contact::default() }
}

fn spec(templates: Value) -> NotifierSpec {
    let spec = json!({ "audience": "Tenants", "cloudEvents": {}, "templates": templates });
    serde_json::from_value(spec).unwrap()
}

/// Renders the built-in message for an event with its example fields.
fn default_text(event: MessageEvent, provider: Value) -> Text {
    let mut spec = spec(json!([]));
    spec.provider = serde_json::from_value(provider).unwrap();
    text(&spec, event, &Contact::default(), &builtin::example(event))
}

fn template(event: &str, subject: &str, body: &str) -> Value {
    json!({ "event": event, "subject": subject, "body": body })
}

#[test]
fn built_in_templates_render_with_complete_null_and_missing_fields() {
    for &event in MessageEvent::ALL {
        let builtin = builtin(event);
        let custom = json!([template(&event.to_string(), &builtin.subject, &builtin.body)]);
        assert_eq!(template_error(&spec(custom).templates), None, "{event}");
        let complete = builtin::example(event);
        let mut nulls = complete.clone();
        nulls.values_mut().for_each(|value| *value = Value::Null);
        for fields in [complete, nulls, Map::new()] {
            let rendered = text(&spec(json!([])), event, &contact(None, None), &fields);
            assert!(rendered.subject != event.to_string(), "{event}: {rendered:?}");
            for artifact in ["{{", "{%", "none", "undefined", "  ", "()", "<"] {
                let is_empty = fields.values().all(Value::is_null);
                assert!(
                    is_empty || !rendered.body.contains(artifact),
                    "{event} has {artifact:?}: {rendered:?}"
                );
            }
        }
    }
}

#[test]
fn times_show_utc_and_the_recipients_time_zone() {
    let templates = json!([template("SitePurged", "{{ until|time }}", "{{ none|time }}.")]);
    let mut fields = builtin::example(MessageEvent::SitePurged);
    for (zone, time, expected) in [
        (None, "2026-12-20T15:20:00Z", "20 December 2026, 15:20 UTC"),
        (Some("Etc/UTC"), "2026-12-20T15:20:00Z", "20 December 2026, 15:20 UTC (15:20 in Etc/UTC)"),
        (
            Some("Europe/Berlin"),
            "2026-12-20T15:20:00Z",
            "20 December 2026, 15:20 UTC (16:20 in Europe/Berlin)",
        ),
        (
            Some("America/Sao_Paulo"),
            "2026-12-01T01:00:00Z",
            "1 December 2026, 01:00 UTC (30 November, 22:00 in America/Sao Paulo)",
        ),
    ] {
        fields.insert("until".to_owned(), json!(time));
        let rendered =
            text(&spec(templates.clone()), MessageEvent::SitePurged, &contact(None, zone), &fields);
        assert_eq!((&*rendered.subject, &*rendered.body), (expected, "."));
    }
}

#[test]
fn picks_the_template_for_the_recipients_language() {
    let in_language = |language: &str| {
        let mut localized = template("SitePurged", language, "x");
        localized["language"] = json!(language);
        localized
    };
    let templates = [in_language("de"), in_language("pt-BR"), template("SitePurged", "any", "x")];
    let spec = spec(json!(templates));
    for (language, expected) in
        [(Some("DE-at"), "de"), (Some("pt-br"), "pt-BR"), (Some("pt"), "any"), (None, "any")]
    {
        let rendered = text(&spec, MessageEvent::SitePurged, &contact(language, None), &Map::new());
        assert_eq!(rendered.subject, expected, "{language:?}");
    }
}

#[test]
fn an_invalid_template_is_reported_and_replaced_by_the_built_in_one() {
    for (subject, body, expected) in [
        ("{{ site", "x", "spec.templates[0].subject, line 1"),
        ("x", "a\n{% if site %}", "spec.templates[0].body, line 2"),
        (
            "x",
            "{{ sight }}",
            "contactName, id, name, page, providerName, site, supportEmail, tenant, until",
        ),
        ("x", "{{ site|shout }}", "shout"),
        ("x", "{{ until|time('%Q') }}", "%Q"),
        (
            "x",
            "{% for a in range(9999) %}{% for b in range(9999) %}x{% endfor %}{% endfor %}",
            "steps",
        ),
    ] {
        let spec = spec(json!([template("SitePurged", subject, body)]));
        let error = template_error(&spec.templates).unwrap();
        assert!(error.contains(expected), "{subject} {body}: {error}");
        let fields = builtin::example(MessageEvent::SitePurged);
        let rendered = text(&spec, MessageEvent::SitePurged, &contact(None, None), &fields);
        let fallback = default_text(MessageEvent::SitePurged, json!(null));
        // An undefined variable is reported, but renders as an empty string.
        assert!(rendered == fallback || body.contains("sight"), "{rendered:?}");
    }
}

#[test]
fn user_input_is_not_evaluated_and_cannot_break_the_subject() {
    let mut fields = builtin::example(MessageEvent::SiteRestored);
    let long = "x".repeat(500);
    for name in ["{{ 7 * 7 }}", "שלום", "🏔️ Alpen", "<b>&", &long] {
        fields.insert("tenant".to_owned(), json!(format!("{name}\r\nBcc: all@acme.example")));
        let rendered =
            text(&spec(json!([])), MessageEvent::SiteRestored, &contact(None, None), &fields);
        assert!(rendered.body.contains(name), "{rendered:?}");
        assert!(
            !rendered.subject.contains(['\r', '\n']) && rendered.subject.chars().count() <= 201,
            "{rendered:?}"
        );
    }
}

#[test]
fn tenant_messages_name_the_tenant_the_page_and_the_provider() {
    let provider = json!({ "name": "Example\nCloud", "supportEmail": "help@example.com" });
    for &event in MessageEvent::ALL.iter().filter(|event| event.audience() == Audience::Tenants) {
        let Text { subject, body } = default_text(event, provider.clone());
        assert!(subject.contains("Acme Corp") && !subject.contains("acme"), "{subject}");
        for expected in ["site-4711", "help@example.com", "https://status.example.com/"] {
            assert!(body.contains(expected), "{event} lacks {expected}: {body}");
        }
        assert!(body.ends_with("\nExample Cloud"), "{body}");
        // Without a provider, there is no signature after the page link.
        let body = default_text(event, json!(null)).body;
        assert!(body.ends_with("/index.html") && !body.contains('@'), "{body}");
    }
}

#[test]
fn request_messages_name_the_tenant_in_the_subject() {
    for &event in MessageEvent::ALL {
        if builtin::example(event).contains_key("tenants") {
            let subject = default_text(event, json!(null)).subject;
            assert!(subject.contains("Acme Corp"), "{subject}");
        }
    }
}

#[test]
fn deletion_messages_promise_no_cancellation_by_reply_and_no_restore() {
    use MessageEvent::{DeletionReminder, DeletionScheduled, SitePurged};
    for event in [DeletionScheduled, DeletionReminder, SitePurged] {
        let body = default_text(event, json!(null)).body.to_lowercase();
        assert!(!body.contains("reply") && !body.contains("restor"), "{body}");
        // The end of the backup retention would read as a promise.
        assert_eq!(body.contains("20 december 2026"), event != SitePurged, "{body}");
    }
}

#[test]
fn a_time_format_prints_local_time_without_month_names() {
    let subject = "{{ until|time('%d.%m.%Y, %H:%M %Z') }}";
    let spec = spec(json!([template("SitePurged", subject, "{{ none|time('%Y') }}.")]));
    let fields = builtin::example(MessageEvent::SitePurged);
    for (zone, expected) in
        [(None, "20.12.2026, 15:20 UTC"), (Some("Europe/Berlin"), "20.12.2026, 16:20 CET")]
    {
        let rendered = text(&spec, MessageEvent::SitePurged, &contact(None, zone), &fields);
        assert_eq!((&*rendered.subject, &*rendered.body), (expected, "."));
    }
}

#[test]
fn the_contact_name_does_not_replace_the_name_of_a_drill_or_notifier() {
    let contact = Contact { name: Some("Ann\nLee".to_owned()), ..Contact::default() };
    for (event, expected) in [
        (MessageEvent::DrillFailing, "monthly, Ann Lee"),
        (MessageEvent::DeliveryFailing, "monthly, Ann Lee"),
        (MessageEvent::SitePurged, "Ann Lee, Ann Lee"),
    ] {
        let spec =
            spec(json!([template(&event.to_string(), "x", "{{ name }}, {{ contactName }}")]));
        assert_eq!(template_error(&spec.templates), None);
        assert_eq!(text(&spec, event, &contact, &builtin::example(event)).body, expected);
    }
}

#[test]
fn the_example_manifest_has_valid_templates() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/notifier.yaml");
    let manifest = std::fs::read_to_string(path).unwrap();
    let notifier: crate::kinds::Notifier = serde_saphyr::from_str(&manifest).unwrap();
    assert!(!notifier.spec.templates.is_empty());
    assert_eq!(template_error(&notifier.spec.templates), None);
}
