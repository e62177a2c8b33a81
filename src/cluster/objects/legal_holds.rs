//! How legal holds appear in the cluster: on a Site, or in a ConfigMap for IDs that have no Site. Pure.
//!
//! A user adds an [`Order`] to the ConfigMap. The operator records it in the backup store and removes it, or adds why it is
//! refused. The key [`LIST`] only mirrors the store, so editing or deleting it lifts nothing.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kinds::legal_hold::Change;
use crate::kinds::{Condition, ConditionType, Conditions, Site, names};

pub const LIST: &str = "holds.v1.json";
pub const ORDER_PREFIX: &str = "order.v1.";

#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    pub id: String,
    pub change: Change,
    pub refused: Option<String>,
}

pub fn config_map() -> Value {
    let metadata = json!({ "name": names::LEGAL_HOLDS, "namespace": names::OPERATOR_NAMESPACE });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata })
}

/// The condition outlasts a hold that was only omitted.
pub fn condition(site: &Site) -> Option<&Condition> {
    site.status.as_ref()?.conditions.get(ConditionType::LegalHoldInForce)
}

/// Whether a Site has a hold, or one that has not ended completely.
pub fn shows_hold(site: &Site) -> bool {
    site.spec.legal_hold.is_some()
        || site.status.as_ref().is_some_and(|it| it.legal_hold.is_some())
        || condition(site).is_some()
}
