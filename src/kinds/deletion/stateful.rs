//! What a DeletionPolicy declares about the kinds that run stateful software.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A kind whose objects run Pods on PVCs, directly or through the workloads that they own.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.pause) || self.group != 'apps'").message("only a custom resource can have pause")
)]
pub struct StatefulKind {
    /// The API group of a custom resource, or `apps`. Example: `db.example.com`.
    #[schemars(length(max = 253), regex(pattern = r"^(apps|[a-z0-9-]+(\.[a-z0-9-]+)+)$"))]
    pub group: String,
    /// The kind. Example: `StatefulSet`.
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z][A-Za-z0-9]*$"))]
    pub kind: String,
    /// Limits the entry to the objects that have these labels. Example: `{"app": "db"}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: BTreeMap<String, String>,
    /// Makes the operator ignore the object. Reprieve sets it while the object's PVCs are fenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseSetting>,
    /// The objects that describe the data on the volumes, at most 16. They go back only together
    /// with the volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub state_objects: Vec<StateObject>,
    /// The object's own fields that describe that data, at most 16. Example: `["status.clusterId"]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[schemars(inner(length(max = 253), regex(pattern = r"^(spec|status)(\.[A-Za-z0-9_-]+)+$")))]
    pub state_fields: Vec<String>,
    /// If true, the PVCs whose names differ only in their last number have the same data. Deleting
    /// one is then no loss while another one serves. Never set it for shards. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
}

/// An annotation or a field that pauses an operator.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.annotation) != has(self.field)").message("set either annotation or field")
)]
pub struct PauseSetting {
    /// The annotation that is set to `value`. Example: `db.example.com/paused`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 317), regex(pattern = r"^([a-z0-9.-]+/)?[A-Za-z0-9][A-Za-z0-9._-]*$"))]
    pub annotation: Option<String>,
    /// The field that is set to `value`. Example: `spec.paused`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^spec(\.[A-Za-z0-9_-]+)+$"))]
    pub field: Option<String>,
    /// The value. In a field, `true` and `false` are written as booleans. Example: `"true"`.
    #[schemars(length(min = 1, max = 253))]
    pub value: String,
}

/// An object in the same namespace, whose annotations, data, spec and status are state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StateObject {
    /// The API group of a custom resource. Omit it for the core group. Example: `db.example.com`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9-]+(\.[a-z0-9-]+)+$"))]
    pub group: Option<String>,
    /// The kind. Example: `ConfigMap`.
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z][A-Za-z0-9]*$"))]
    pub kind: String,
    /// The name, in which `$(NAME)` stands for the name of the described object. Example:
    /// `$(NAME)-members`.
    #[schemars(length(max = 253), regex(pattern = r"^([a-z0-9.-]|\$\(NAME\))+$"))]
    pub name: String,
}
