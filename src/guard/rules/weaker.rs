//! Which change makes a DeletionPolicy weaker.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::literal::literal;
use crate::api::{Alerts, DeletionPolicySpec};

/// Fields of a DeletionPolicy's spec of which a lower value is a weaker policy.
pub(super) const WHEN_LOWER: &[&str] = &[
    "retention.minimumSeconds",
    "retention.defaultSeconds",
    "retention.maximumSeconds",
    "blastRadius.rolling.windowSeconds",
    "quorum.approvals",
    "quorum.overrideApprovals",
    "backup.keepSeconds",
    "backup.drillBeforePurge",
    "waves.pauseSeconds",
];

pub(super) const WHEN_HIGHER: &[&str] = &[
    "blastRadius.maxEntities",
    "blastRadius.hardMaxEntities",
    "blastRadius.rolling.maxEntities",
    "blastRadius.rolling.maxPercent",
    "quorum.expiresAfterSeconds",
    "waves.first",
    "waves.maxPercent",
];

/// An optional limit. Raising or removing it weakens the policy.
const MAX_AGE: &str = "backup.maxAgeSeconds";

/// A list of protections. Removing or changing an entry weakens the policy.
const EXTERNAL_KINDS: &str = "externalKinds";

/// What else is compared as a whole, with its defaults.
const ALERTS: &str = "alerts";

/// CEL for the list of fields in which `after` is weaker than `before`: those above, and each field
/// that is not named above and changed, on every level on which one of them stands. What is absent or
/// blank has its default.
pub(super) fn weaker() -> String {
    let defaults = json!(DeletionPolicySpec::built_in());
    let mut terms = vec![];
    for (fields, than) in [(WHEN_LOWER, '<'), (WHEN_HIGHER, '>')] {
        for f in fields {
            let default = defaults.pointer(&format!("/{}", f.replace('.', "/")));
            let default = literal(default.unwrap_or(&Value::Null));
            let [before, after] = SIDES.map(|side| {
                let optional = f.replace('.', ".?");
                format!("({side}.?{optional}.orValue(null) == null ? {default} : {side}.{f})")
            });
            terms.push(format!("({after} {than} {before} ? ['{f}'] : [])"));
        }
    }
    terms.extend([raised_or_removed(MAX_AGE), lost_entry(EXTERNAL_KINDS)]);
    // What is named of each part of the spec: fields, and the parts below it.
    let mut named: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for field in WHEN_LOWER.iter().chain(WHEN_HIGHER).chain(&[MAX_AGE, EXTERNAL_KINDS]) {
        let mut path = *field;
        while !path.is_empty() {
            let (part, key) = path.rsplit_once('.').unwrap_or(("", path));
            named.entry(part).or_default().insert(key);
            path = part;
        }
    }
    named.entry("").or_default().insert(ALERTS);
    for (part, keys) in named {
        let dot = if part.is_empty() { "" } else { "." };
        let of_part = defaults.pointer(&format!("/{}", part.replace('.', "/")));
        let of_part = if part.is_empty() { Some(&defaults) } else { of_part };
        let changed = changed(part, &keys, of_part.unwrap_or(&Value::Null));
        terms.push(format!("{changed}.map(k, '{part}{dot}' + k)"));
    }
    // The least that alerts can be: all else of them has a default.
    let least = json!({ "alertmanager": { "url": "" } });
    let alerts: Value = serde_json::from_value::<Alerts>(least).map_or(Value::Null, |a| json!(a));
    let [before, after] = unset(ALERTS);
    let own = changed(ALERTS, &["alertmanager"].into(), &alerts);
    let alertmanager = changed("alerts.alertmanager", &[].into(), &alerts["alertmanager"]);
    terms.push(format!(
        "(({before}) != ({after}) || {own}.size() + {alertmanager}.size() > 0 ? ['{ALERTS}'] : [])"
    ));
    terms.join(" + ")
}

const SIDES: [&str; 2] = ["variables.before", "variables.after"];

/// CEL for whether this field is absent or blank, before and after.
fn unset(field: &str) -> [String; 2] {
    SIDES.map(|side| format!("{side}.?{}.orValue(null) == null", field.replace('.', ".?")))
}

/// CEL for a list that names this optional limit if it was raised or removed.
fn raised_or_removed(field: &str) -> String {
    let ([before, after], [was_unset, is_unset]) = (SIDES, unset(field));
    format!(
        "(!({was_unset}) && ({is_unset} || {after}.{field} > {before}.{field}) ? ['{field}'] : [])"
    )
}

/// CEL for a list that names this list field if one of its entries is no longer in it.
fn lost_entry(field: &str) -> String {
    let ([before, after], [was_unset, is_unset]) = (SIDES, unset(field));
    format!(
        "(!({was_unset}) && {before}.{field}.exists(e, {is_unset} || !(e in {after}.{field}))
            ? ['{field}'] : [])"
    )
}

/// CEL for the keys of this part of the spec that changed, but for those that are named.
fn changed(part: &str, named: &BTreeSet<&str>, defaults: &Value) -> String {
    let mut defaults = defaults.clone();
    if let Some(fields) = defaults.as_object_mut() {
        fields.retain(|key, _| !named.contains(key.as_str()));
    }
    let defaults = literal(&defaults);
    let named: Vec<String> = named.iter().map(|key| format!("'{key}'")).collect();
    let named = named.join(", ");
    let [b, a] = SIDES.map(|side| match part {
        "" => side.to_owned(),
        _ => {
            let optional = part.replace('.', ".?");
            format!("({side}.?{optional}.orValue(null) == null ? {{}} : {side}.{part})")
        }
    });
    let value = |of: &str| {
        format!("({of}[?k].orValue(null) == null ? {defaults}[?k].orValue(null) : {of}[k])")
    };
    format!(
        "({b}.map(k, string(k)) + {a}.map(k, string(k)).filter(k, !(k in {b})))
            .filter(k, !(k in [{named}]) && {} != {})",
        value(&b),
        value(&a)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Environment;

    /// Whoever adds a field to the DeletionPolicy says in which direction it is weaker, or leaves it to
    /// the rule that any change is.
    #[test]
    fn fields_of_a_policy_have_a_direction() {
        let spec = json!(DeletionPolicySpec::built_in());
        assert_eq!(spec["environment"], json!(Environment::Production));
        let known: Vec<_> = WHEN_LOWER.iter().chain(WHEN_HIGHER).collect();
        for field in &known {
            let pointer = format!("/{}", field.replace('.', "/"));
            let value = spec.pointer(&pointer).unwrap_or(&serde_json::Value::Null);
            // Of two booleans, false is the lower one.
            let ordered = value.is_i64() || value.is_boolean();
            assert!(ordered, "{field} is no number of a DeletionPolicy");
        }
        let mut parts: Vec<&str> =
            known.iter().filter_map(|f| Some(f.rsplit_once('.')?.0)).collect();
        parts.dedup();
        for part in parts {
            let object = spec.pointer(&format!("/{}", part.replace('.', "/")));
            for name in object.and_then(|o| o.as_object()).expect("an object").keys() {
                let field = format!("{part}.{name}");
                let below = format!("{field}.");
                assert!(known.iter().any(|f| **f == field || f.starts_with(&below)), "{field}");
            }
        }
    }
}
