//! Finds the objects of its own namespace that an object names. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::key::ObjectKey;

/// The fields of a Pod spec that name a Secret or a ConfigMap, in variables and volumes.
pub const VALUE_SOURCES: [(&str, &str); 6] = [
    ("configMap", "ConfigMap"),
    ("configMapKeyRef", "ConfigMap"),
    ("configMapRef", "ConfigMap"),
    ("secret", "Secret"),
    ("secretKeyRef", "Secret"),
    ("secretRef", "Secret"),
];

/// The other fields that name an object, in workloads, Ingresses and routes.
const OTHERS: [(&str, &str); 6] = [
    ("backendRefs", "Service"),
    ("claimName", "PersistentVolumeClaim"),
    ("imagePullSecrets", "Secret"),
    ("secretName", "Secret"),
    ("service", "Service"),
    ("serviceAccountName", "ServiceAccount"),
];

/// Custom resources use the same names for such fields, so this searches any spec.
pub fn used_by(object: &Value) -> BTreeSet<ObjectKey> {
    search(object, |_, _| true)
}

/// Returns the objects without which the Pods of a workload cannot start.
pub fn required_by(workload: &Value) -> BTreeSet<ObjectKey> {
    search(workload, |field, value| value["optional"] != true && field != "imagePullSecrets")
}

fn search(object: &Value, counts: impl Fn(&str, &Value) -> bool) -> BTreeSet<ObjectKey> {
    let namespace = object["metadata"]["namespace"].as_str();
    let mut used = BTreeSet::new();
    let mut pending = vec![("", &object["spec"])];

    while let Some((field, value)) = pending.pop() {
        if !counts(field, value) {
            continue;
        }
        let kind = VALUE_SOURCES.iter().chain(&OTHERS).find(|it| it.0 == field);
        let name = value.as_str().or(value["name"].as_str());
        used.extend(
            kind.zip(name).map(|((_, kind), name)| ObjectKey::new("", kind, namespace, name)),
        );

        match value {
            Value::Object(all) => pending.extend(all.iter().map(|(key, it)| (key.as_str(), it))),
            Value::Array(all) => pending.extend(all.iter().map(|it| (field, it))),
            _ => {}
        }
    }
    used
}
