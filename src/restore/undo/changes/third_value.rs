//! Says whether a field that was written again still has a part of an undone write. Pure.
//!
//! A file in a ConfigMap and a list of arguments are single fields, so later work can change one line
//! and keep the bad one.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::fields::Overwritten;

type Words = BTreeMap<String, usize>;

/// Whether it has a word that the write has added, or lacks one if the write has only removed some.
pub fn has_bad_part(key: &ObjectKey, field: &Overwritten) -> bool {
    let is_encoded = field.path.starts_with("binaryData.")
        || key.is("", "Secret") && field.path.starts_with("data.");
    let [before, after, now] = field.values.each_ref().map(|it| words(it, is_encoded));
    let count = |all: &Words, word: &String| all.get(word).copied().unwrap_or(0);

    let added = Vec::from_iter(after.keys().filter(|it| count(&after, it) > count(&before, it)));
    if !added.is_empty() {
        return added.iter().any(|it| count(&now, it) > count(&before, it));
    }

    let mut removed = before.keys().filter(|it| count(&after, it) < count(&before, it));
    !after.is_empty() && removed.any(|it| count(&now, it) < count(&before, it))
}

/// A version, a host and an address each stay one word.
fn words(value: &Value, is_encoded: bool) -> Words {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) if is_encoded => {
            String::from_utf8_lossy(&BASE64_STANDARD.decode(text).unwrap_or_default()).into_owned()
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };

    let mut all = Words::new();
    let is_separator = |it: char| !it.is_alphanumeric() && !".-_".contains(it);
    for word in text.split(is_separator).filter(|it| it.contains(char::is_alphanumeric)) {
        *all.entry(word.to_owned()).or_default() += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bad_part_stays_until_later_work_replaces_it() {
        let file = |database: &str, theme: &str| format!("database: {database}\ntheme: {theme}\n");
        let history = |last: &str| {
            json!([file("production", "blue"), file("staging", "blue"), file(last, "green")])
        };

        for (values, expected) in [
            (history("staging"), true),
            (history("production"), false),
            (history("replica"), false),
            (json!(["web:1.2.0", "web:1.3.0", "web:1.3.1"]), false),
            (json!(["pg://live/db", "pg://test/db", "pg://test/db?ssl=on"]), true),
            (json!([3, 0, 5]), false),
            (json!([["a", "b"], ["a"], ["a", "c"]]), true),
            (json!([["a", "b"], ["a"], ["b", "c"]]), false),
            (json!(["old", null, "new"]), false),
            (json!([null, "bad", null]), false),
        ] {
            let field = |values| Overwritten {
                path: "data.file".into(),
                values: serde_json::from_value(values).unwrap(),
            };
            let key = |kind| ObjectKey::new("", kind, Some("acme"), "shop");
            assert_eq!(
                has_bad_part(&key("ConfigMap"), &field(values.clone())),
                expected,
                "{values}"
            );

            let encode = |it: &Value| Some(json!(BASE64_STANDARD.encode(it.as_str()?)));
            if let Some(encoded) = values.as_array().unwrap().iter().map(encode).collect() {
                assert_eq!(has_bad_part(&key("Secret"), &field(encoded)), expected, "{values}");
            }
        }
    }
}
