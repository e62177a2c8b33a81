//! What a restore of the whole store knows about the stored DeletionPolicies.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::store::StoredPolicy;

/// The stored policies by name, as one reconcile has found them.
pub type Policies = Arc<Mutex<BTreeMap<String, (StoredPolicy, State)>>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Missing,
    /// The API server does not let the operator create it.
    Refused(String),
    Created,
    Differs,
}
