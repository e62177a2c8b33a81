//! Reads the owner references of an object. Pure.

use serde_json::Value;

/// Returns the owner references.
pub fn owners(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the reference to the object's controller.
pub fn controller(object: &Value) -> Option<&Value> {
    controller_among(owners(object))
}

/// Returns the reference that is marked as the controller. Kubernetes allows only one.
pub fn controller_among(owners: &[Value]) -> Option<&Value> {
    owners.iter().find(|owner| owner["controller"] == true)
}
