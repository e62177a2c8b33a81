//! Generates the CEL that finds the fields in which an update weakens a DeletionPolicy.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::literal::literal;
use crate::kinds::{Alerts, BackupOnChange, DeletionPolicySpec, KeepBackups};

/// Spec fields in which a lower value weakens the policy.
pub(super) const WHEN_LOWER: &[&str] = &[
    "retention.minimumSeconds",
    "retention.defaultSeconds",
    "retention.maximumSeconds",
    "blastRadius.rolling.windowSeconds",
    "quorum.approvals",
    "quorum.overrideApprovals",
    "backup.keepSeconds",
    "backup.drillBeforePurge",
    "backup.snapshots",
    "backup.storeData",
    "backup.dataBeforePurge",
    "waves.pauseSeconds",
    "recycleBin.keepSeconds",
    "recycleBin.changes",
    "protectCrds",
    "copyVolumes",
    "keepBackups.days",
    "keepBackups.weeks",
    "keepBackups.months",
    "breaker.windowSeconds",
];

pub(super) const WHEN_HIGHER: &[&str] = &[
    "blastRadius.maxEntities",
    "blastRadius.hardMaxEntities",
    "blastRadius.rolling.maxEntities",
    "blastRadius.rolling.maxPercent",
    "quorum.expiresAfterSeconds",
    "waves.first",
    "waves.maxPercent",
    "breaker.sites",
];

/// An optional limit. Raising or removing it weakens the policy.
const MAX_AGE: &str = "backup.maxAgeSeconds";

/// Lists of protections. Removing or changing an entry weakens the policy.
const EXTERNAL_KINDS: &str = "externalKinds";
const ADOPTION: &str = "adoption";

/// Lists of exceptions. Adding an entry weakens the policy.
const EXCEPTIONS: [&str; 3] =
    ["recycleBin.excludeStorageClasses", "recycleBin.excludeKinds", "breaker.exemptUsers"];

/// An unset mode ranks between `Alert` and `Freeze`, because it depends on the mode of the guard.
const BREAKER_MODE: &str = "breaker.mode";

/// Raising this interval weakens the policy, and so does 0, which means never.
const ON_CHANGE: &str = "backupOnChange.intervalSeconds";

/// A section that is compared as a whole, after applying its defaults.
const ALERTS: &str = "alerts";

/// Returns CEL for the list of fields in which `after` is weaker than `before`. The list includes
/// the fields above if they moved in the weaker direction, and any other changed field at the same
/// levels of the spec. Missing and null fields are compared as their defaults.
pub(super) fn weaker() -> String {
    let no_tiers = Some(KeepBackups::default());
    let defaults =
        json!(DeletionPolicySpec { keep_backups: no_tiers, ..DeletionPolicySpec::built_in() });
    let mut terms = vec![];
    for (fields, comparison) in [(WHEN_LOWER, '<'), (WHEN_HIGHER, '>')] {
        for f in fields {
            let default = defaults.pointer(&format!("/{}", f.replace('.', "/")));
            // A switch that is off is omitted, so that it does not change the digests of plans.
            let default = literal(default.unwrap_or(&Value::Bool(false)));
            let [before, after] = SIDES.map(|side| {
                let optional = f.replace('.', ".?");
                format!("({side}.?{optional}.orValue(null) == null ? {default} : {side}.{f})")
            });
            terms.push(format!("({after} {comparison} {before} ? ['{f}'] : [])"));
        }
    }
    terms.extend([
        raised_or_removed(MAX_AGE),
        lost_entry(EXTERNAL_KINDS),
        lost_entry(ADOPTION),
        milder_breaker(),
        rarer_backups(),
    ]);
    terms.extend(EXCEPTIONS.map(gained_entry));
    // Collect the known fields and subsections of each section of the spec.
    let mut named: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for field in WHEN_LOWER.iter().chain(WHEN_HIGHER).chain(&EXCEPTIONS).chain(&[
        MAX_AGE,
        EXTERNAL_KINDS,
        ADOPTION,
        BREAKER_MODE,
        ON_CHANGE,
    ]) {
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
    // Deserialize the minimal `alerts` value to obtain the defaults of its other fields.
    let minimal = json!({ "alertmanager": { "url": "" } });
    let alerts: Value = serde_json::from_value::<Alerts>(minimal).map_or(Value::Null, |a| json!(a));
    let [before, after] = unset(ALERTS);
    let own = changed(ALERTS, &["alertmanager"].into(), &alerts);
    let alertmanager = changed("alerts.alertmanager", &[].into(), &alerts["alertmanager"]);
    terms.push(format!(
        "(({before}) != ({after}) || {own}.size() + {alertmanager}.size() > 0 ? ['{ALERTS}'] : [])"
    ));
    terms.join(" + ")
}

const SIDES: [&str; 2] = ["variables.before", "variables.after"];

/// Returns CEL for whether the field is missing or null, in the old and in the new spec.
fn unset(field: &str) -> [String; 2] {
    SIDES.map(|side| format!("{side}.?{}.orValue(null) == null", field.replace('.', ".?")))
}

/// Returns CEL for a list that contains the name of this optional limit if it was raised or
/// removed.
fn raised_or_removed(field: &str) -> String {
    let ([before, after], [was_unset, is_unset]) = (SIDES, unset(field));
    format!(
        "(!({was_unset}) && ({is_unset} || {after}.{field} > {before}.{field}) ? ['{field}'] : [])"
    )
}

/// Returns CEL for a list that contains the name of this list field if an entry was removed.
fn lost_entry(field: &str) -> String {
    let ([before, after], [was_unset, is_unset]) = (SIDES, unset(field));
    format!(
        "(!({was_unset}) && {before}.{field}.exists(e, {is_unset} || !(e in {after}.{field}))
            ? ['{field}'] : [])"
    )
}

/// Returns CEL for the value of a field, in the old and in the new spec.
fn or_default(field: &str, default: impl std::fmt::Display) -> [String; 2] {
    let unset = unset(field);
    [0, 1].map(|side| format!("({} ? dyn({default}) : {}.{field})", unset[side], SIDES[side]))
}

/// Returns CEL for a list that contains the name of this list field if an entry was added.
fn gained_entry(field: &str) -> String {
    let [before, after] = or_default(field, "[]");
    format!("({after}.exists(e, !(e in {before})) ? ['{field}'] : [])")
}

fn rarer_backups() -> String {
    let [before, after] = or_default(ON_CHANGE, BackupOnChange::default().interval_seconds);
    format!("({before} > 0 && ({after} == 0 || {after} > {before}) ? ['{ON_CHANGE}'] : [])")
}

fn milder_breaker() -> String {
    let rank = |mode| format!("{{'Off': 0, 'Alert': 1, '': 2, 'Freeze': 3}}[{mode}]");
    let [before, after] = or_default(BREAKER_MODE, "''").map(rank);
    format!("({after} < {before} ? ['{BREAKER_MODE}'] : [])")
}

/// Returns CEL for the changed keys in this section of the spec, except those in `named`.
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
    use crate::kinds::Environment;

    /// A new DeletionPolicy field must declare its weaker direction, or rely on the rule that any
    /// change weakens the policy.
    #[test]
    fn policy_fields_declare_their_weaker_direction() {
        let mut spec = DeletionPolicySpec::built_in();
        spec.keep_backups = Some(KeepBackups::default());
        let backup = &mut spec.backup;
        (backup.snapshots, backup.store_data, backup.data_before_purge) = (true, true, true);
        let spec = json!(spec);
        assert_eq!(spec["environment"], json!(Environment::Production));
        let known: Vec<_> = WHEN_LOWER.iter().chain(WHEN_HIGHER).collect();
        for field in &known {
            let pointer = format!("/{}", field.replace('.', "/"));
            let value = spec.pointer(&pointer).unwrap_or(&serde_json::Value::Null);
            // CEL orders `false` before `true`.
            let ordered = value.is_i64() || value.is_boolean();
            assert!(ordered, "{field} is not a number or boolean in DeletionPolicy");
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
