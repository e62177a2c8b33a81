//! Generates the pages in `docs/reference/` for each kind, for reasons and for notification events.

use std::fmt::Write as _;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps,
};
use regex::Regex;
use schemars::schema_for;

use super::markdown::cell;
use crate::kinds::crds::{items, values};
use crate::kinds::{self, CONDITIONS, ConditionType, MessageEvent, Reason};
use crate::notify::text::builtin::example;

/// Replaces the rows of the policy that a plan contains, which would repeat another page.
const PLAN_POLICY: &str = "See the `spec` of [DeletionPolicy](deletionpolicy.md).";

/// Returns each page's name and text.
pub fn pages() -> Vec<(String, String)> {
    let kinds = kinds::with_defaults();
    let kinds = kinds.iter().map(|crd| (crd.spec.names.kind.to_lowercase(), kind(crd)));
    kinds.chain([("reasons".into(), reasons()), ("messages".into(), messages())]).collect()
}

fn kind(crd: &CustomResourceDefinition) -> String {
    let names = &crd.spec.names;
    let version = &crd.spec.versions[0];
    let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
    let schema = schema.expect("every kind has a schema");
    let mut text = format!("# {}\n\n{}\n\n", names.kind, description(schema));
    let short = names.short_names.iter().flatten().next().unwrap_or(&names.plural);
    let group = format!("{}/{}", crd.spec.group, version.name);
    let scope = if crd.spec.scope == "Namespaced" { "Namespaced" } else { "Cluster-scoped" };
    let _ = writeln!(text, "{scope} kind in `{group}`. List objects with `kubectl get {short}`.");
    for part in ["spec", "status"] {
        let Some(fields) = schema.properties.as_ref().and_then(|all| all.get(part)) else {
            continue;
        };
        let _ = writeln!(text, "\n## `{part}`\n");
        text.push_str("| Field | Type | Default | Limits | Description |\n|---|---|---|---|---|\n");
        rows(&mut text, "", fields);
    }
    let mut rules = vec![];
    collect_rules(&mut rules, "", schema);
    if !rules.is_empty() {
        let _ = writeln!(text, "\n## Validation rules\n\n{}", rules.join("\n"));
    }
    text.push_str("\n## Conditions\n\n| Type | Meaning of `True` | Reasons |\n|---|---|---|\n");
    let conditions = CONDITIONS.iter().find(|(of, _)| *of == names.kind);
    for (type_, reasons) in conditions.into_iter().flat_map(|(_, all)| *all) {
        let links: Vec<String> = reasons.iter().map(|reason| link(*reason)).collect();
        let name = type_.as_str();
        let _ = writeln!(text, "| `{name}` | {} | {} |", condition(name), links.join(", "));
    }
    text
}

fn link(reason: Reason) -> String {
    format!("[{reason}](reasons.md#{})", reason.as_str().to_lowercase())
}

/// Returns the doc comment of a condition type.
fn condition(name: &str) -> String {
    let schema = schema_for!(ConditionType).to_value();
    let all = schema["oneOf"].as_array().cloned().unwrap_or_default();
    let of = all.iter().find(|one| one["const"] == name);
    cell(of.and_then(|one| one["description"].as_str()).unwrap_or_default())
}

/// Writes a table row for each field and its nested fields.
fn rows(text: &mut String, path: &str, schema: &JSONSchemaProps) {
    let required = schema.required.as_deref().unwrap_or_default();
    for (name, field) in schema.properties.iter().flatten() {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let default = match &field.default {
            // An object's default is shown in its fields or its description.
            Some(value) if !value.0.is_object() => format!("`{}`", value.0),
            None if required.contains(name) => "required".to_owned(),
            _ => String::new(),
        };
        let (type_, limits) = (type_of(field), limits(field));
        let _ = writeln!(
            text,
            "| `{path}` | {type_} | {default} | {limits} | {} |",
            description(field)
        );
        // Conditions have their own table.
        if path == "conditions" {
            continue;
        }
        if path == "plan.head.policy" {
            let _ = writeln!(text, "| `{path}.*` | | | | {PLAN_POLICY} |");
            continue;
        }
        match (items(field), values(field)) {
            (Some(items), _) => rows(text, &format!("{path}[]"), items),
            (None, Some(values)) => rows(text, &format!("{path}.*"), values),
            (None, None) => rows(text, &path, field),
        }
    }
}

fn type_of(field: &JSONSchemaProps) -> String {
    if let Some(items) = items(field) {
        return format!("list of {}", type_of(items));
    }
    if let Some(values) = values(field) {
        return format!("map of {}", type_of(values));
    }
    match (field.type_.as_deref(), field.format.as_deref()) {
        (Some("string"), Some("date-time")) => "time".to_owned(),
        (type_, _) => type_.unwrap_or("any").to_owned(),
    }
}

fn limits(field: &JSONSchemaProps) -> String {
    let mut all = vec![];
    let mut range = |min: Option<String>, max: Option<String>, of: &str| match (min, max) {
        (Some(min), Some(max)) => all.push(format!("{min} to {max}{of}")),
        (Some(min), None) => all.push(format!("at least {min}{of}")),
        (None, Some(max)) => all.push(format!("at most {max}{of}")),
        (None, None) => {}
    };
    let number = |of: Option<f64>| of.map(|number| number.to_string());
    let size = |of: Option<i64>| of.map(|size| size.to_string());
    range(number(field.minimum), number(field.maximum), "");
    range(size(field.min_length), size(field.max_length), " characters");
    range(size(field.min_items), size(field.max_items), " items");
    let one_of = field.enum_.iter().flatten().filter_map(|value| value.0.as_str());
    let one_of: Vec<String> = one_of.map(|value| format!("`{value}`")).collect();
    if !one_of.is_empty() {
        all.push(one_of.join(", "));
    }
    if let Some(pattern) = &field.pattern {
        all.push(format!("`{}`", pattern.replace('|', "\\|")));
    }
    // The limits of each list item.
    let each = items(field).filter(|items| items.properties.is_none()).map(limits);
    all.extend(each.filter(|each| !each.is_empty()).map(|each| format!("each {each}")));
    all.join("; ")
}

fn description(field: &JSONSchemaProps) -> String {
    cell(field.description.as_deref().unwrap_or_default())
}

/// Collects the messages of the CEL validation rules.
fn collect_rules(all: &mut Vec<String>, path: &str, schema: &JSONSchemaProps) {
    for rule in schema.x_kubernetes_validations.iter().flatten() {
        let prefix = if path.is_empty() { String::new() } else { format!("`{path}`: ") };
        all.push(format!("- {prefix}{}", cell(rule.message.as_deref().unwrap_or(&rule.rule))));
    }
    for (name, field) in schema.properties.iter().flatten().filter(|(name, _)| *name != "status") {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        collect_rules(all, &path, field);
        if let Some(items) = items(field) {
            collect_rules(all, &format!("{path}[]"), items);
        }
    }
}

fn messages() -> String {
    let mut text = concat!(
        "# Messages\n\n",
        "These are the events that a [Notifier](notifications.md) sends. Each field is \
         available in templates\n",
        "and in the `data` of a webhook event. A field is empty if its value is unknown.\n\
         Templates also get the [contact and provider details](../internals/notifications.md#templates).\n\n",
        "| Event | Audience | Sent when | Fields |\n|---|---|---|---|\n",
    )
    .to_owned();
    for event in MessageEvent::ALL {
        let fields: Vec<String> = example(*event).keys().map(|name| format!("`{name}`")).collect();
        let (to, when) = (event.audience(), cell(event.meaning()));
        let _ = writeln!(text, "| `{event}` | {to:?} | {when} | {} |", fields.join(", "));
    }
    text
}

fn reasons() -> String {
    let mut text = concat!(
        "# Reasons\n\n",
        "Conditions, events and the entries of `status.failures` and `status.notices` have a \
         `reason`.\n",
        "The accompanying message names the affected objects, and usually the command that fixes \
         the problem.\n\n",
        "| Reason | Meaning | What to do | Kinds |\n|---|---|---|---|\n",
    )
    .to_owned();
    let page = Regex::new(r"docs/([a-z/-]+)\.md(#[a-z0-9-]+)?").expect("the pattern is valid");
    let mut all: Vec<&Reason> = Reason::ALL.iter().collect();
    all.sort_by_key(|reason| reason.as_str());
    for reason in all {
        let (name, remedy) = (reason.as_str(), reason.remedy().unwrap_or_default());
        let remedy = page.replace_all(remedy, "[$1](../$1.md$2)");
        let has = |kind: &str| {
            let kind = CONDITIONS.iter().find(|(of, _)| *of == kind);
            kind.is_some_and(|(_, all)| all.iter().any(|(_, reasons)| reasons.contains(reason)))
        };
        let kinds: Vec<&str> =
            CONDITIONS.iter().map(|(kind, _)| *kind).filter(|k| has(k)).collect();
        let anchor = name.to_lowercase();
        let _ = writeln!(
            text,
            "| <a id=\"{anchor}\"></a>`{name}` | {} | {remedy} | {} |",
            cell(reason.meaning()),
            kinds.join(", ")
        );
    }
    text
}
