//! The App kind: one product instance inside a Site.

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::condition::Condition;
use super::names;
use super::nullable;
use super::site::{Deletion, UnexpectedDelete};

/// The desired state of an App.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "App",
    plural = "apps",
    namespaced,
    shortname = "app",
    category = "reprieve",
    status = "AppStatus",
    derive = "PartialEq",
    selectable = ".spec.id",
    validation = Rule::new("self.metadata.name.size() <= 63").message("metadata.name must be at most 63 characters, because it is used as a label value on the \
         App's objects"),
    doc = "An App is one product instance inside a Site. It is created in one of the Site's \
         namespaces and owns the objects that its manifests describe. To delete it, create a \
         DeletionRequest instead of running `kubectl delete`.",
    printcolumn(
        name = "Id",
        type_ = "string",
        json_path = ".spec.id",
        description = "ID of the App in your platform"
    ),
    printcolumn(
        name = "Product",
        type_ = "string",
        json_path = ".spec.product",
        description = "Product that the App is an instance of"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.state",
        description = "Active, PendingDeletion, Purging, Restoring or Degraded"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether every object is applied and ready"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "Message of the Ready condition",
        priority = "1"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since creation"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct AppSpec {
    /// The ID of the App in your platform: an opaque string of 1 to 253 printable ASCII characters
    /// without spaces. Must be unique across all Sites and Apps. Immutable. Example: `app-0815`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("id is immutable"))]
    pub id: String,
    /// The product that the App is an instance of. Example: `wiki`.
    #[schemars(length(min = 1, max = 253))]
    pub product: String,
    /// The objects of the App, 1 to 500. Each requires `apiVersion`, `kind` and `metadata.name`.
    /// The operator applies them to the App's namespace with server-side apply.
    #[schemars(schema_with = "manifests_schema")]
    pub manifests: Vec<Value>,
    /// The ServiceAccount in the App's namespace that applies the manifests. The App is limited to
    /// the permissions of this ServiceAccount. Defaults to `reprieve-app`.
    #[serde(default = "default_account", deserialize_with = "account")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: String,
}

fn default_account() -> String {
    names::APP_ACCOUNT.to_owned()
}

fn account<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(nullable::given(deserializer)?.unwrap_or_else(default_account))
}

fn manifests_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "minItems": 1,
        "maxItems": 500,
        "x-kubernetes-list-type": "atomic",
        "items": {
            "type": "object",
            "x-kubernetes-embedded-resource": true,
            "x-kubernetes-preserve-unknown-fields": true
        }
    })
}

/// The observed state of an App.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A one-word summary for display. Automation should read the conditions instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<AppState>,
    /// The conditions of the App: `Ready`, `Reconciling` and `Stalled`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The objects that the App has applied and owns, with their UIDs. An object that is removed
    /// from `spec.manifests` stays in this list with `orphaned: true`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<AppliedObject>,
    /// The first 50 manifests whose current version is not applied, with the cause. The `Ready`
    /// condition gives the total number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 50))]
    pub failures: Vec<ManifestFailure>,
    /// The deletion in progress, if any. Only the operator can write this field, and the guard
    /// relies on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
    /// Set if a DELETE of this App bypassed the guard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unexpected_delete: Option<UnexpectedDelete>,
}

/// A one-word summary of the state of an App.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum AppState {
    /// The App is in service and matches its spec.
    Active,
    /// The App or its Site is held for deletion. It is intact and can be released immediately.
    PendingDeletion,
    /// The App is being purged. Only a Restore can recover it.
    Purging,
    /// The App or its Site is being restored.
    Restoring,
    /// The App does not match its spec. See the `Ready` condition.
    Degraded,
}

/// An object that an App has applied.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub struct AppliedObject {
    /// The API group and version of the object. Example: `apps/v1`.
    pub api_version: String,
    /// The kind of the object. Example: `Deployment`.
    pub kind: String,
    /// The name of the object in the App's namespace.
    pub name: String,
    /// The UID of the object, which distinguishes it from a later object with the same name.
    pub uid: String,
    /// Why the object is not ready. Unset if it is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// True if the object was removed from `spec.manifests`. The operator does not change or delete
    /// it. To remove it from this list, delete it or remove its `reprieve.dev/app` label.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub orphaned: bool,
    /// The digest of the last applied manifest. The operator applies the manifest again when the
    /// digest changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// The digest of the fields that the App owned after the last apply, according to
    /// `metadata.managedFields`. The operator uses it to detect drift.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<String>,
}

/// A manifest whose current version is not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ManifestFailure {
    /// The zero-based index of the manifest in `spec.manifests`.
    pub index: i64,
    /// The kind in the manifest. Empty if the manifest has none.
    #[serde(default)]
    pub kind: String,
    /// The name in the manifest. Empty if the manifest has none.
    #[serde(default)]
    pub name: String,
    /// A machine-readable, CamelCase reason for the failure. Example: `NotOwned`.
    pub reason: String,
    /// A human-readable description of the failure.
    pub message: String,
}
