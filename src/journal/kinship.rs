//! Takes from an object what says whether its event belongs with others. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Value, json};

use crate::cluster::objects::key::ObjectKey;

/// Returns a digest that the same manifest has in every namespace. Secrets and PVCs differ in each.
pub fn likeness(key: &ObjectKey, object: &Value) -> Option<u32> {
    let content = match key.kind.as_str() {
        "Secret" | "PersistentVolumeClaim" => return None,
        "Service" => json!(["selector", "type"].map(|it| &object["spec"][it])),
        // The annotations of a template have the checksums of Secrets.
        _ if key.group == "apps" => object["spec"]["template"]["spec"].clone(),
        _ => json!(["spec", "data", "rules", "subjects", "roleRef"].map(|it| &object[it])),
    };

    Some(digest_in(key.namespace.as_ref()?, &content.to_string()))
}

/// Digests a text without the name of its namespace.
pub fn digest_in(namespace: &str, text: &str) -> u32 {
    let words = |text: &str| format!(" {} ", text.replace(|it: char| !it.is_alphanumeric(), "  "));
    let mut hasher = DefaultHasher::new();
    words(text).replace(&words(namespace), " ").hash(&mut hasher);
    hasher.finish() as u32
}

/// Returns the ServiceAccounts and the Role of a RoleBinding.
pub fn bound_by(key: &ObjectKey, object: &Value) -> Vec<ObjectKey> {
    let named = object["subjects"].as_array().into_iter().flatten().chain([&object["roleRef"]]);
    let key_of = |it: &Value| {
        let namespace = it["namespace"].as_str().or(key.namespace.as_deref());
        let kind = it["kind"]
            .as_str()
            .filter(|kind| key.is_rbac() && ["Role", "ServiceAccount"].contains(kind))?;
        Some(ObjectKey::new(
            it["apiGroup"].as_str().unwrap_or_default(),
            kind,
            namespace,
            it["name"].as_str()?,
        ))
    };
    named.filter_map(key_of).collect()
}
