//! Compares the installed CRDs with those that this binary needs. Pure.
//!
//! An older CRD silently prunes unknown fields, so status writes would be lost. A newer CRD only
//! has additional fields, which is harmless.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceColumnDefinition, CustomResourceDefinition, CustomResourceDefinitionVersion,
    JSON, JSONSchemaProps,
};
use serde_json::Value;

use crate::kinds::crds::{items, values};

/// The differences between an installed CRD and the required one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// Parts that the operator needs and the installed CRD lacks.
    pub lacks: Vec<String>,
    /// Parts of the installed CRD that the operator does not know.
    pub unknown: Vec<String>,
}

/// Compares the installed CRD with the required one.
pub fn differences(
    needed: &CustomResourceDefinition,
    live: &CustomResourceDefinition,
) -> Differences {
    let mut found = Differences::default();
    if needed.spec.scope != live.spec.scope {
        found.lacks.push(format!("scope {}", needed.spec.scope));
    }
    for version in &needed.spec.versions {
        let served = live.spec.versions.iter().find(|v| v.name == version.name && v.served);
        let Some(served) = served else {
            found.lacks.push(format!("version {}", version.name));
            continue;
        };
        compare_versions(version, served, &mut found);
    }
    found
}

fn compare_versions(
    needed: &CustomResourceDefinitionVersion,
    live: &CustomResourceDefinitionVersion,
    found: &mut Differences,
) {
    let status = |v: &CustomResourceDefinitionVersion| {
        v.subresources.as_ref().is_some_and(|s| s.status.is_some())
    };
    if status(needed) && !status(live) {
        found.lacks.push("subresource status".to_owned());
    }
    for field in needed.selectable_fields.iter().flatten() {
        if !live.selectable_fields.iter().flatten().any(|f| f.json_path == field.json_path) {
            found.lacks.push(format!("selectable field {}", field.json_path));
        }
    }
    // ID lookups read a printer column.
    for column in needed.additional_printer_columns.iter().flatten() {
        if !live.additional_printer_columns.iter().flatten().any(|c| same_column(c, column)) {
            found.lacks.push(format!("column {}", column.name));
        }
    }
    let schema = |v: &CustomResourceDefinitionVersion| {
        v.schema.as_ref().and_then(|s| s.open_api_v3_schema.clone()).unwrap_or_default()
    };
    compare_schemas("", &schema(needed), &schema(live), found);
}

fn same_column(a: &CustomResourceColumnDefinition, b: &CustomResourceColumnDefinition) -> bool {
    a.name == b.name && a.json_path == b.json_path && a.type_ == b.type_
}

fn compare_schemas(
    path: &str,
    needed: &JSONSchemaProps,
    live: &JSONSchemaProps,
    found: &mut Differences,
) {
    let location = if path.is_empty() { "." } else { path };
    if needed.type_ != live.type_ {
        let type_ = needed.type_.as_deref().unwrap_or("any");
        found.lacks.push(format!("type {type_} of {location}"));
        return;
    }
    // Nothing is pruned below this field.
    if live.x_kubernetes_preserve_unknown_fields == Some(true) {
        return;
    }
    if needed.x_kubernetes_preserve_unknown_fields == Some(true) {
        found.lacks.push(format!("unknown fields in {location}"));
    }
    compare_enums(location, needed, live, found);
    let below = |name: &str| format!("{path}.{name}");
    for (name, needed) in needed.properties.iter().flatten() {
        match live.properties.as_ref().and_then(|all| all.get(name)) {
            Some(live) => compare_schemas(&below(name), needed, live, found),
            None => found.lacks.push(format!("field {}", below(name))),
        }
    }
    for name in live.properties.iter().flatten().map(|(name, _)| name) {
        if !needed.properties.as_ref().is_some_and(|all| all.contains_key(name)) {
            found.unknown.push(format!("field {}", below(name)));
        }
    }
    if let (Some(needed), Some(live)) = (items(needed), items(live)) {
        compare_schemas(&format!("{path}[]"), needed, live, found);
    }
    if let (Some(needed), Some(live)) = (values(needed), values(live)) {
        compare_schemas(&format!("{path}.*"), needed, live, found);
    }
}

fn compare_enums(
    location: &str,
    needed: &JSONSchemaProps,
    live: &JSONSchemaProps,
    found: &mut Differences,
) {
    let Some(allowed) = enum_of(live) else { return };
    let display = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let known = enum_of(needed).unwrap_or_default();
    if known.is_empty() {
        found.lacks.push(format!("any value of {location}"));
    }
    for value in known.iter().filter(|v| !allowed.contains(v)) {
        found.lacks.push(format!("value {} of {location}", display(&value.0)));
    }
    for value in allowed.iter().filter(|v| !known.is_empty() && !known.contains(v)) {
        found.unknown.push(format!("value {} of {location}", display(&value.0)));
    }
}

/// Returns the allowed values. For a nullable field they are under `anyOf`.
fn enum_of(schema: &JSONSchemaProps) -> Option<&[JSON]> {
    let one = schema.any_of.as_ref().and_then(|all| all.first()).unwrap_or(schema);
    one.enum_.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::crds;

    fn site() -> CustomResourceDefinition {
        crds().remove(0)
    }

    /// Returns the Site CRD with a change applied.
    fn changed(change: impl FnOnce(&mut Value)) -> CustomResourceDefinition {
        let mut crd = serde_json::to_value(site()).unwrap();
        change(&mut crd["spec"]["versions"][0]);
        serde_json::from_value(crd).unwrap()
    }

    fn field<'a>(version: &'a mut Value, name: &str) -> &'a mut Value {
        &mut version["schema"]["openAPIV3Schema"]["properties"][name]["properties"]
    }

    fn remove(object: &mut Value, key: &str) {
        object.as_object_mut().unwrap().remove(key).expect("the key exists");
    }

    #[test]
    fn identical_crds_have_no_differences() {
        for crd in crds() {
            assert_eq!(differences(&crd, &crd), Differences::default());
        }
    }

    #[test]
    fn reports_what_an_older_crd_lacks() {
        for (live, lacks) in [
            (changed(|v| remove(field(v, "spec"), "priority")), "field .spec.priority"),
            (changed(|v| remove(field(v, "status"), "inventory")), "field .status.inventory"),
            (changed(|v| remove(v, "subresources")), "subresource status"),
            (changed(|v| v["name"] = "v1alpha0".into()), "version v1alpha1"),
            (changed(|v| v["served"] = false.into()), "version v1alpha1"),
            (
                changed(|v| field(v, "spec")["priority"]["type"] = "string".into()),
                "type integer of .spec.priority",
            ),
            (changed(|v| remove(v, "selectableFields")), "selectable field .spec.id"),
            (
                changed(|v| {
                    v["additionalPrinterColumns"]
                        .as_array_mut()
                        .unwrap()
                        .retain(|c| c["name"] != "Id");
                }),
                "column Id",
            ),
        ] {
            let found = differences(&site(), &live);
            assert_eq!(found.lacks, [lacks]);
        }
        let mut live = site();
        live.spec.scope = "Namespaced".to_owned();
        assert_eq!(differences(&site(), &live).lacks, ["scope Cluster"]);
    }

    #[test]
    fn reports_missing_and_additional_enum_values() {
        let with = |values: &[&str]| changed(|v| field(v, "spec")["id"]["enum"] = values.into());
        let found = differences(&with(&["a", "b"]), &with(&["a"]));
        assert_eq!(found.lacks, ["value b of .spec.id"]);
        let found = differences(&with(&["a"]), &with(&["a", "b"]));
        assert_eq!(found.unknown, ["value b of .spec.id"]);
        assert_eq!(found.lacks, [""; 0]);
        assert_eq!(differences(&with(&["a"]), &site()), Differences::default());
        assert_eq!(differences(&site(), &with(&["a"])).lacks, ["any value of .spec.id"]);
    }

    #[test]
    fn a_newer_crd_lacks_nothing() {
        let more = changed(|v| {
            field(v, "spec")["colour"] = serde_json::json!({ "type": "string" });
        });
        let found = differences(&site(), &more);
        assert_eq!(
            (found.lacks.len(), &*found.unknown),
            (0, &["field .spec.colour".to_owned()][..])
        );
    }
}
