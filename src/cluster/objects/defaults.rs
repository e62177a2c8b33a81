//! Makes an unset field equal to its default, for comparisons. Whether a default is written depends on the
//! version of Kubernetes, and a backup may be from another one. Pure.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::key::{ObjectKey, group_of};
use crate::kinds::{names, with_defaults};

/// The group and kind, the path and the default of each built-in field that only some of the supported
/// versions write.
const BUILT_IN: [(&str, &str, &str, i64); 1] =
    [("apps", "StatefulSet", "/spec/updateStrategy/rollingUpdate/maxUnavailable", 1)];

/// The schema of each spec of Reprieve. The guard writes their defaults only from Kubernetes 1.36.
static SPECS: LazyLock<HashMap<String, Value>> = LazyLock::new(|| {
    let specs = with_defaults().into_iter().filter_map(|crd| {
        let schema = crd.spec.versions.into_iter().next()?.schema?.open_api_v3_schema?;
        Some((crd.spec.names.kind, json!(schema.properties?.remove("spec")?)))
    });
    specs.collect()
});

/// Whether [`normalize`] can change objects of this kind.
pub fn vary(key: &ObjectKey) -> bool {
    key.group == names::GROUP || BUILT_IN.iter().any(|(group, kind, ..)| key.is(group, kind))
}

/// Gives the object one form, whether or not its defaults were written.
pub fn normalize(object: &mut Value) {
    let (group, kind) =
        (group_of(object).to_owned(), object["kind"].as_str().unwrap_or_default().to_owned());
    if group == names::GROUP
        && let Some((spec, schema)) = object.get_mut("spec").zip(SPECS.get(&kind))
    {
        fill(spec, schema, Nulls::AreUnset);
    }
    for (_, _, path, default) in BUILT_IN.iter().filter(|it| (it.0, it.1) == (&group, &kind)) {
        let (parent, field) = path.rsplit_once('/').unwrap_or_default();
        if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
            fields.entry(field).or_insert((*default).into());
        }
    }
}

pub fn normalized(mut object: Value) -> Value {
    normalize(&mut object);
    object
}

/// What an explicit null in a declared field means.
#[derive(Clone, Copy, PartialEq)]
pub enum Nulls {
    AreUnset,
    Stay,
}

/// Adds the defaults of an OpenAPI schema.
pub fn fill(value: &mut Value, schema: &Value, nulls: Nulls) {
    let declared = &schema["properties"];
    match value {
        _ if schema.is_null() => {}
        Value::Array(all) => all.iter_mut().for_each(|it| fill(it, &schema["items"], nulls)),
        Value::Object(fields) => {
            if nulls == Nulls::AreUnset {
                fields.retain(|name, it| !it.is_null() || declared.get(name).is_none());
            }
            for (name, field) in declared.as_object().into_iter().flatten() {
                if !field["default"].is_null() {
                    fields.entry(name).or_insert_with(|| field["default"].clone());
                }
            }
            for (name, it) in fields {
                fill(it, declared.get(name).unwrap_or(&schema["additionalProperties"]), nulls);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unset_field_equals_its_default_and_no_other_value() {
        let site = |spec: Value| {
            normalized(json!({"apiVersion": names::API_VERSION, "kind": "Site", "spec": spec}))
        };
        let unset = site(json!({"id": "s"}));
        assert_eq!(
            site(json!({"id": "s", "priority": 100, "policyRef": {"name": "default"}})),
            unset
        );
        assert_eq!(site(json!({"id": "s", "priority": null, "backup": null})), unset);
        assert_ne!(site(json!({"id": "s", "priority": 1})), unset);
        let set = |update: Value| {
            normalized(
                json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"updateStrategy": {"rollingUpdate": update}}}),
            )
        };
        assert_eq!(set(json!({"maxUnavailable": 1})), set(json!({})));
        assert_ne!(set(json!({"maxUnavailable": 2})), set(json!({})));
    }
}
