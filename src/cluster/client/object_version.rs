//! The identity and version of an object, used as write preconditions. Pure.

use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

/// The name, UID and resourceVersion of the object that a decision was based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectVersion {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
}

impl ObjectVersion {
    pub fn of<K: Resource>(object: &K) -> Self {
        Self {
            name: object.name_any(),
            uid: object.uid().unwrap_or_default(),
            resource_version: object.resource_version().unwrap_or_default(),
        }
    }

    pub(crate) fn metadata(&self) -> Value {
        json!({ "uid": self.uid, "resourceVersion": self.resource_version })
    }
}
