//! Replaces StorageClass names in restored objects. Pure.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::store::RawEntry;

/// The field, and the older annotation that takes precedence over it.
const KEYS: [&str; 2] = ["storageClassName", "volume.beta.kubernetes.io/storage-class"];
/// The fields of ConfigMaps and Secrets. Their keys belong to the user.
const USER_DATA: [&str; 3] = ["data", "stringData", "binaryData"];

pub fn map_entry(entry: RawEntry, classes: &BTreeMap<String, String>) -> RawEntry {
    let text = entry.object.get();
    if classes.is_empty() || !(entry.key.is_pvc() || KEYS.iter().any(|key| text.contains(key))) {
        return entry;
    }
    entry.edited(|object| map(object, classes))
}

/// Maps the names at any depth, so that it covers templates, Apps and custom resources. The empty
/// name also matches a PVC that has no class.
pub fn map(value: &mut Value, classes: &BTreeMap<String, String>) {
    if value["kind"] == "PersistentVolumeClaim"
        && value["spec"].is_object()
        && classes.contains_key("")
    {
        let class = &mut value["spec"][KEYS[0]];
        *class = json!(class.as_str().unwrap_or_default());
    }
    let holds_user_data = value["kind"] == "ConfigMap" || value["kind"] == "Secret";
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| map(item, classes)),
        Value::Object(fields) => {
            for (key, field) in fields {
                match field
                    .as_str()
                    .filter(|_| KEYS.contains(&key.as_str()))
                    .and_then(|old| classes.get(old))
                {
                    Some(new) => *field = json!(new),
                    None if holds_user_data && USER_DATA.contains(&key.as_str()) => {}
                    None => map(field, classes),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_every_reference_once_and_leaves_user_data() {
        let app = |a: &str, b: &str, unset: Value| {
            json!({"kind": "App", "spec": {"manifests": [
                {"kind": "PersistentVolumeClaim", "metadata": {"annotations": {KEYS[1]: a}}, "spec": {"storageClassName": b}},
                {"kind": "PersistentVolumeClaim", "spec": unset},
                {"kind": "StatefulSet", "spec": {"volumeClaimTemplates": [{"spec": {"storageClassName": a}}]}},
                {"kind": "Database", "spec": {"data": {"storageClassName": a}, "logs": {"storageClassName": "other"}}},
                {"kind": "ConfigMap", "data": {"storageClassName": "a"}},
            ]}})
        };
        let classes =
            [("a", "b"), ("b", "c"), ("", "a")].map(|(old, new)| (old.to_owned(), new.to_owned()));
        let mut mapped = app("a", "b", json!({}));
        map(&mut mapped, &classes.into());
        assert_eq!(mapped, app("b", "c", json!({"storageClassName": "a"})));
    }
}
