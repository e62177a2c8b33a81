//! The CustomResourceDefinitions, generated from the types.

use std::sync::LazyLock;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;

use super::app::App;
use super::backup::Backup;
use super::deletion::policy::DeletionPolicy;
use super::deletion::request::DeletionRequest;
use super::notifier::Notifier;
use super::restore::Restore;
use super::restore::drill::RestoreDrill;
use super::site::Site;

/// The file name of each CustomResourceDefinition under `crds/`, in the order of [`crds`].
pub const CRD_FILES: [&str; 8] = [
    "sites.yaml",
    "apps.yaml",
    "deletionrequests.yaml",
    "deletionpolicies.yaml",
    "backups.yaml",
    "restores.yaml",
    "restoredrills.yaml",
    "notifiers.yaml",
];

/// Returns all of Reprieve's CustomResourceDefinitions.
pub fn crds() -> Vec<CustomResourceDefinition> {
    let mut all = with_defaults();
    for crd in &mut all {
        change_part(crd, "spec", make_optional_fields_nullable);
        change_part(crd, "status", remove_cel_rules);
    }
    all
}

/// Returns the CRDs as derived from the types, including the spec defaults. The published CRDs omit
/// the defaults, and the guard applies them instead.
pub(crate) fn with_defaults() -> Vec<CustomResourceDefinition> {
    static DERIVED: LazyLock<Vec<CustomResourceDefinition>> = LazyLock::new(|| {
        vec![
            Site::crd(),
            App::crd(),
            DeletionRequest::crd(),
            DeletionPolicy::crd(),
            Backup::crd(),
            Restore::crd(),
            RestoreDrill::crd(),
            Notifier::crd(),
        ]
    });
    DERIVED.clone()
}

fn change_part(crd: &mut CustomResourceDefinition, part: &str, change: fn(&mut JSONSchemaProps)) {
    for version in &mut crd.spec.versions {
        let schema = version.schema.as_mut().and_then(|s| s.open_api_v3_schema.as_mut());
        let properties = schema.and_then(|schema| schema.properties.as_mut());
        properties.and_then(|properties| properties.get_mut(part)).into_iter().for_each(change);
    }
}

/// Makes every optional field nullable, because a YAML key without a value is sent as null. Also
/// removes its default: the creator of the object would own a value set by the API server, and
/// later applies of the same manifest would conflict with it.
fn make_optional_fields_nullable(schema: &mut JSONSchemaProps) {
    let required = schema.required.clone().unwrap_or_default();
    for (name, field) in schema.properties.iter_mut().flatten() {
        if !required.contains(name) {
            field.default = None;
            field.nullable = Some(true);
            // An `enum` always rejects null, but the API server skips `anyOf` for null values.
            if let Some(values) = field.enum_.take() {
                let one = JSONSchemaProps { enum_: Some(values), ..JSONSchemaProps::default() };
                field.any_of = Some(vec![one]);
            }
        }
    }
    child_schemas(schema).for_each(make_optional_fields_nullable);
}

/// Removes the CEL rules, which are meant for user input. A status can embed the spec of another
/// kind, where they would reject valid updates. For example, replanning after a Site moves to a
/// policy with another environment would always fail with "environment is immutable".
fn remove_cel_rules(schema: &mut JSONSchemaProps) {
    schema.x_kubernetes_validations = None;
    child_schemas(schema).for_each(remove_cel_rules);
}

/// Returns the schema of a list's items.
pub(crate) fn items(schema: &JSONSchemaProps) -> Option<&JSONSchemaProps> {
    match schema.items.as_ref()? {
        JSONSchemaPropsOrArray::Schema(items) => Some(items),
        JSONSchemaPropsOrArray::Schemas(_) => None,
    }
}

/// Returns the schema of a map's values.
pub(crate) fn values(schema: &JSONSchemaProps) -> Option<&JSONSchemaProps> {
    match schema.additional_properties.as_ref()? {
        JSONSchemaPropsOrBool::Schema(values) => Some(values),
        JSONSchemaPropsOrBool::Bool(_) => None,
    }
}

fn child_schemas(schema: &mut JSONSchemaProps) -> impl Iterator<Item = &mut JSONSchemaProps> {
    let fields = schema.properties.iter_mut().flat_map(|all| all.values_mut());
    let items: &mut [JSONSchemaProps] = match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(items)) => std::slice::from_mut(&mut **items),
        Some(JSONSchemaPropsOrArray::Schemas(all)) => all,
        None => &mut [],
    };
    let values = match &mut schema.additional_properties {
        Some(JSONSchemaPropsOrBool::Schema(values)) => Some(&mut **values),
        _ => None,
    };
    fields.chain(items).chain(values)
}
