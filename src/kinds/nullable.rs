//! Deserializers that treat null in a spec as unset.
//!
//! A YAML key without a value reaches the API server as null. It must stay null: a default in its
//! place would belong to another field manager, and the next apply would conflict. Every optional
//! spec field is therefore nullable.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Fields that embed other APIs' objects, in which nulls are preserved.
const EMBEDDED_FIELDS: [&str; 2] = ["manifests", "template"];

/// Deserializes a spec field after removing nulls at every depth. Returns `None` if the field
/// itself is null.
pub fn given<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let mut value = Value::deserialize(deserializer)?;
    if value.is_null() {
        return Ok(None);
    }
    remove_nulls(&mut value);
    serde_json::from_value(value).map(Some).map_err(D::Error::custom)
}

/// Deserializes like [`given`], but returns the type's default if the field is null.
pub fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    given(deserializer).map(Option::unwrap_or_default)
}

/// The default of a protection.
pub fn on() -> bool {
    true
}

/// Deserializes a switch that is on unless it is `false`.
pub fn or_on<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(given(deserializer)?.unwrap_or_else(on))
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            let ours =
                fields.iter_mut().filter(|(name, _)| !EMBEDDED_FIELDS.contains(&name.as_str()));
            ours.for_each(|(_, value)| remove_nulls(value));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
