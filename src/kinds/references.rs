//! References from one object to another.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// A reference to a cluster-scoped object by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRef {
    /// The name of the object.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A reference to a namespace. The UID distinguishes it from a later namespace with the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceRef {
    /// The name of the namespace.
    #[schemars(length(max = 63))]
    pub name: String,
    /// The UID of the namespace.
    pub uid: String,
}

/// A record of an entity's backup that stays usable after the Backup object is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanBackup {
    /// The name of the Backup.
    pub name: String,
    /// The path of the archive, relative to the backup store.
    pub location: String,
    /// The root digest of the objects.
    pub digest: String,
    /// The number of objects in the backup.
    pub objects: i64,
    /// The archive is kept at least until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
}
