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

/// The file of each CustomResourceDefinition under `crds/`, in the order of [`crds`].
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

/// Every CustomResourceDefinition of the project.
pub fn crds() -> Vec<CustomResourceDefinition> {
    let mut all = with_defaults();
    for crd in &mut all {
        change_part(crd, "spec", blank_is_absent);
        change_part(crd, "status", forget_rules);
    }
    all
}

/// The same as the types have them, with the defaults of each spec. The guard fills them in: see there.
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

/// What may be absent may be null, as a form has it that was left blank. The API server must not put a
/// default there: it would be the value of whoever created the object, and a conflict for everybody who
/// applies the form later.
fn blank_is_absent(schema: &mut JSONSchemaProps) {
    let required = schema.required.clone().unwrap_or_default();
    for (name, field) in schema.properties.iter_mut().flatten() {
        if !required.contains(name) {
            field.default = None;
            field.nullable = Some(true);
            // Null is in no `enum`, whatever that lists; of what is null, the API server asks no `anyOf`.
            if let Some(values) = field.enum_.take() {
                let one = JSONSchemaProps { enum_: Some(values), ..JSONSchemaProps::default() };
                field.any_of = Some(vec![one]);
            }
        }
    }
    below(schema).for_each(blank_is_absent);
}

/// Rules are for what people write. In a status, where the spec of another kind is recorded, they
/// would refuse what was true: a plan that is made again after the site came under a policy of the
/// other environment, for example, would break "environment is immutable", for ever.
fn forget_rules(schema: &mut JSONSchemaProps) {
    schema.x_kubernetes_validations = None;
    below(schema).for_each(forget_rules);
}

/// What the items of a list are.
pub(crate) fn items(schema: &JSONSchemaProps) -> Option<&JSONSchemaProps> {
    match schema.items.as_ref()? {
        JSONSchemaPropsOrArray::Schema(items) => Some(items),
        JSONSchemaPropsOrArray::Schemas(_) => None,
    }
}

/// What the values of a map are.
pub(crate) fn values(schema: &JSONSchemaProps) -> Option<&JSONSchemaProps> {
    match schema.additional_properties.as_ref()? {
        JSONSchemaPropsOrBool::Schema(values) => Some(values),
        JSONSchemaPropsOrBool::Bool(_) => None,
    }
}

fn below(schema: &mut JSONSchemaProps) -> impl Iterator<Item = &mut JSONSchemaProps> {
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
