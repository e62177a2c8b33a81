//! Finds the single values that a change has written, and those that a timeline may show. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::details::Details;
use super::kinship::digest_in;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::fields::parts;
use crate::kinds::ChangedValue;
use crate::kinds::format::displayed;

const MAX_SHOWN: usize = 5;
const MAX_VALUE_BYTES: usize = 200;

/// Viewers can read a timeline, so it has only the values of these fields of a spec.
const PUBLIC: [&str; 10] = [
    "claimName",
    "containerPort",
    "host",
    "hostnames",
    "hosts",
    "image",
    "port",
    "secretName",
    "serviceAccountName",
    "targetPort",
];
/// These fields refer to an object or a port.
const REFERENCES: [&str; 9] = [
    "backendRefs",
    "configMap",
    "configMapKeyRef",
    "configMapRef",
    "port",
    "secret",
    "secretKeyRef",
    "secretRef",
    "service",
];
/// The spec of any other kind may have a password under one of those names.
const KNOWN_GROUPS: [&str; 7] = [
    "",
    "apps",
    "autoscaling",
    "batch",
    "gateway.networking.k8s.io",
    "networking.k8s.io",
    "policy",
];
const SELECTORS: [&str; 3] = ["matchLabels", "nodeSelector", "selector"];

#[derive(Clone, Debug)]
pub struct Leaves {
    /// The same edit has the same digest in every tenant, whatever else its lists contain.
    pub digest: u32,
    pub shown: Vec<ChangedValue>,
}

struct Leaf<'a> {
    /// The names of the fields that lead to it, without the names and positions of list items.
    path: Vec<&'a str>,
    old: &'a Value,
    new: &'a Value,
}

/// Returns the inner values, each with its place and the name of its field, if it has one.
fn children(value: &Value) -> BTreeMap<String, (Option<&str>, &Value)> {
    let named = parts(Some(value));
    match (value, named) {
        (Value::Object(_), Some(all)) => {
            all.into_iter().map(|(name, it)| (name.to_owned(), (Some(name), it))).collect()
        }
        // The name of a route's backend is a value, and does not identify the item.
        (Value::Array(_), Some(all)) if all.len() > 1 => {
            all.into_iter().map(|(name, it)| (name.to_owned(), (None, it))).collect()
        }
        (Value::Array(items), _) => {
            items.iter().enumerate().map(|(at, it)| (at.to_string(), (None, it))).collect()
        }
        _ => BTreeMap::new(),
    }
}

fn collect<'a>(path: &[&'a str], old: &'a Value, new: &'a Value, found: &mut Vec<Leaf<'a>>) {
    let is_ignored = matches!(path, ["status"] | [.., "metadata", "annotations"])
        || matches!(path, ["metadata", field] if *field != "labels");
    if old == new || is_ignored {
        return;
    }

    let sides = [children(old), children(new)];
    let places = BTreeSet::from_iter(sides.iter().flat_map(BTreeMap::keys));
    if places.is_empty() {
        found.push(Leaf { path: path.to_vec(), old, new });
    }
    for place in places {
        let [old, new] = sides.each_ref().map(|it| it.get(place).copied());
        let field = old.or(new).and_then(|it| it.0);
        let [old, new] = [old, new].map(|side| side.map_or(&Value::Null, |it| it.1));
        collect(&Vec::from_iter(path.iter().copied().chain(field)), old, new, found);
    }
}

impl Leaf<'_> {
    fn shown(&self, key: &ObjectKey) -> Option<ChangedValue> {
        let field = match self.path[..] {
            ["spec", name @ ("image" | "instances" | "replicas")] => name.to_owned(),
            _ if !KNOWN_GROUPS.contains(&key.group.as_str()) => return None,
            ["spec", .., parent, name]
                if SELECTORS.contains(&parent)
                    || REFERENCES.contains(&parent)
                        && ["key", "name", "number"].contains(&name) =>
            {
                format!("{parent}.{name}")
            }
            ["spec", .., name] if PUBLIC.contains(&name) => name.to_owned(),
            _ => return None,
        };

        let text = |value: &Value| match value {
            Value::String(text) => Some(displayed(text, MAX_VALUE_BYTES)),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        };
        let field = displayed(&field, MAX_VALUE_BYTES);
        Some(ChangedValue { field, old: text(self.old), new: text(self.new) })
    }
}

impl Leaves {
    /// Returns nothing for a Secret, or if the change has written only annotations.
    pub fn of(key: &ObjectKey, before: &Value, details: &Details) -> Option<Self> {
        if key.is("", "Secret") || details.patch.is_none() {
            return None;
        }
        let after = details.version_after(before.clone())?;
        let mut all = vec![];
        collect(&[], before, &after, &mut all);
        if all.is_empty() {
            return None;
        }

        let written = all.iter().map(|it| format!("{}={}", it.path.join("."), it.new));
        let written = Vec::from_iter(BTreeSet::from_iter(written)).join(" ");
        let shown = BTreeSet::from_iter(all.iter().filter_map(|it| it.shown(key)));
        Some(Self {
            digest: digest_in(key.home()?, &written),
            shown: shown.into_iter().take(MAX_SHOWN).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::database_fixtures::at;

    fn leaves(key: &str, before: &Value, after: &Value) -> Option<Leaves> {
        Leaves::of(&key.parse().unwrap(), before, &Details::of_write(before, after, at(0)))
    }

    #[test]
    fn the_same_edit_has_one_digest_among_different_hosts() {
        let digest = |site: &str, host: &str, port: i64| {
            let route =
                |port| json!({"spec": {"rules": [{"host": host, "port": {"number": port}}]}});
            let key = format!("Ingress.networking.k8s.io/{site}/shop");
            leaves(&key, &route(80), &route(port)).unwrap().digest
        };
        assert_eq!(digest("acme", "a.example", 81), digest("bolt", "b.example", 81));
        assert_ne!(digest("acme", "a.example", 81), digest("bolt", "b.example", 82));
    }

    #[test]
    fn images_and_references_are_shown_but_no_variable_or_data() {
        let workload = |version: &str| {
            let env = json!([
                {"name": "host", "value": format!("secret-{version}")},
                {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": format!("db-{version}"), "key": "k"}}},
            ]);
            let container = json!({"name": "web", "image": format!("web:{version}"), "env": env, "args": [version]});
            json!({"spec": {"template": {"spec": {"containers": [container]}}}, "data": {"host": version}})
        };
        let (before, after) = (workload("1"), workload("2"));

        let shown = leaves("Deployment.apps/acme/web", &before, &after).unwrap().shown;
        let texts = Vec::from_iter(shown.iter().map(ToString::to_string));
        assert_eq!(texts, ["image web:1 → web:2", "secretKeyRef.name db-1 → db-2"]);
        assert_eq!(leaves("Release.example.com/acme/web", &before, &after).unwrap().shown, []);
        assert!(leaves("Secret/acme/db", &before, &after).is_none());
    }
}
