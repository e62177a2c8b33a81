//! The mutating policy that writes default values into specs, so that users and scripts can read
//! them.
//!
//! The CRD schemas have no defaults. A schema default would be owned by the field manager that
//! created the object, and a later apply with that field set to null would conflict. Values that
//! this policy sets have no owner.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::JSONSchemaProps;

use super::definition::{Match, Mutator};
use super::literal::literal;
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::{names, with_defaults};

/// A cancellation is permanent, even if a manifest with an empty `cancel` is applied again.
const CANCEL: &str = "cancel";

pub(super) fn set_defaults() -> GuardPolicy {
    let kinds = with_defaults().into_iter().filter_map(|crd| {
        let schema = crd.spec.versions.into_iter().next()?.schema?.open_api_v3_schema?;
        let patches = default_patches("object.spec", "/spec", schema.properties?.get("spec")?)?;
        let kind = crd.spec.names.plural;
        Some(format!("(request.resource.resource == '{kind}' ? {patches} : [])"))
    });
    Mutator {
        name: policy::SET_DEFAULTS,
        matches: &[Match {
            group: names::GROUP,
            resources: &[
                "sites",
                "apps",
                "deletionrequests",
                "deletionpolicies",
                "backups",
                "restores",
                "restoredrills",
                "notifiers",
            ],
            operations: &["CREATE", "UPDATE"],
        }],
        variables: &[(
            "cancelled",
            "oldObject != null && dyn(oldObject).?spec.?cancel.orValue(null) == true
                && dyn(object).?spec.?cancel.orValue(null) == null",
        )],
        // Leave a missing or malformed spec to schema validation.
        patch: format!(
            "!has(object.spec) || type(object.spec) != map ? [] : {}",
            kinds.collect::<Vec<_>>().join(" + ")
        ),
    }
    .build()
}

/// Returns CEL for the patches that set missing defaults in the object at `at`, or `None` if it has
/// no defaults. An explicit null is kept, because a field manager owns it.
fn default_patches(at: &str, path: &str, schema: &JSONSchemaProps) -> Option<String> {
    let patches = schema.properties.iter().flatten().filter_map(|(name, field)| {
        let (at, path) = (format!("{at}.{name}"), format!("{path}/{name}"));
        let add = |value: &str| format!("[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]");
        let absent = field.default.as_ref().map(|value| add(&literal(&value.0)));
        let absent = absent.as_deref().unwrap_or("[]");
        if name == CANCEL {
            let cancelled = add("true");
            return Some(format!(
                "(variables.cancelled ? {cancelled} : has({at}) ? [] : {absent})"
            ));
        }
        match default_patches(&at, &path, field) {
            Some(more) => {
                Some(format!("(!has({at}) ? {absent} : type({at}) != map ? [] : {more})"))
            }
            None => field.default.as_ref().map(|_| format!("(has({at}) ? [] : {absent})")),
        }
    });
    let patches = patches.collect::<Vec<_>>().join(" + ");
    (!patches.is_empty()).then(|| format!("({patches})"))
}
