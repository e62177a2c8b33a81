//! How objects are named by others.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// A reference to a cluster-scoped object by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRef {
    /// Name of the object.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A namespace and the UID that tells it from a later one of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceRef {
    /// Name of the namespace.
    #[schemars(length(max = 63))]
    pub name: String,
    /// UID of the namespace.
    pub uid: String,
}

/// The backup of an entity, recorded so that it outlives the Backup object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanBackup {
    /// Name of the Backup.
    pub name: String,
    /// Where the archive lies, relative to the operator's store.
    pub location: String,
    /// The root digest over its objects.
    pub digest: String,
    /// Number of objects in it.
    pub objects: i64,
    /// Until when it is kept at least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
}
