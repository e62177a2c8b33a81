//! What the planner knows at its start, and what it asks for when a decision depends on it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::value::Swap;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ClaimResult, Reason, RestoreFailure, RollbackStateObject};
use crate::restore::gate::addresses::Holders;
use crate::restore::gate::facts::Tenant;
use crate::restore::removal::Neighbour;
use crate::restore::site::attempt::{Interrupted, Saved, Seen};
use crate::restore::site::reader::Entries;
use crate::restore::site::restart::{Cause, Outdated};
use crate::store::RawEntry;

#[derive(Default)]
pub struct Observed {
    pub seen: HashMap<ObjectKey, Seen>,
    /// The namespaces that are being deleted. A run waits for their end.
    pub terminating: BTreeSet<String>,
    /// The Apps that only those namespaces have, because the guard has kept them there.
    pub kept_apps: Vec<ObjectKey>,
    /// The revisions of what has started anew.
    pub outdated: Vec<ObjectKey>,
    /// The objects of the Apps that were purged after the backup.
    pub purged: HashSet<ObjectKey>,
    /// The PVCs outside the archive's selection that do not exist.
    pub missing_claims: Vec<ObjectKey>,
    /// The GitOps objects that would delete the restored objects again.
    pub deleters: Vec<RestoreFailure>,
    /// Unset while there is no safety backup.
    pub saved: Option<Saved>,
    pub swap: Swap,
    /// The missing PVCs with data, in a namespace that still has other PVCs.
    pub beside_others: BTreeSet<ObjectKey>,
    pub state: BTreeMap<ObjectKey, ReturningState>,
    pub hooks: Vec<ObjectKey>,
    /// Whether the plan is shown or held to a confirmed one. Only then is each PVC's source chosen in advance.
    pub is_reviewed: bool,
}

/// An existing object that describes the data of missing PVCs, and goes back with them.
pub struct ReturningState {
    /// An error says why it stays as it is.
    pub object: Result<RollbackStateObject, String>,
    pub claims: BTreeSet<ObjectKey>,
}

impl Observed {
    /// Whether an object is missing, or a recovery has written it already.
    pub fn has_work(&self, key: &ObjectKey) -> bool {
        self.seen.get(key).is_none_or(|it| it.is_restored)
    }
}

/// A write that the API server checks without storing it.
pub enum Trial<'a> {
    Overwrite { target: &'a Value, live: &'a Value },
    Remove { live: &'a Value },
    Restart { uid: &'a str },
}

pub struct Source {
    pub result: ClaimResult,
    /// Whether it is a copy or a snapshot, although a retained volume may be newer.
    pub is_older: bool,
}

pub struct Refusal {
    pub why: String,
    /// Whether the API server finds the result invalid, as it does for a change to an immutable field.
    pub is_invalid: bool,
}

pub type Answer<T> = Result<T, Interrupted>;

/// The cluster answers in the operator, and a model of it in the simulation.
#[async_trait]
pub trait Reads: Sync {
    async fn entries<'a>(&'a self) -> Answer<Entries<'a>>;

    async fn live(&self, key: &ObjectKey) -> Answer<Option<Value>>;

    async fn is_autoscaled(&self, key: &ObjectKey, replicas: Option<i64>) -> Answer<bool>;

    /// Whether stateful software maintains an object, so that only a rollback may write it.
    async fn is_state(&self, key: &ObjectKey, live: &Value) -> Answer<bool>;

    /// Returns the archived PVCs whose workloads have this password.
    async fn opened_by(&self, key: &ObjectKey, secret: &Value) -> Answer<Vec<ObjectKey>>;

    /// Returns where the data of a missing PVC would come from, or why it has no source.
    async fn source(&self, claim: RawEntry) -> Answer<Result<Source, String>>;

    /// Returns all objects in the namespaces of these, or why nothing may be removed.
    async fn neighbours(
        &self,
        wanted: &BTreeSet<ObjectKey>,
    ) -> Answer<Result<Vec<Neighbour>, (Reason, String)>>;

    /// Returns the workloads whose Pods hold one of these values.
    async fn outdated(&self, causes: &[Cause<'_>]) -> Answer<BTreeMap<ObjectKey, Outdated>>;

    /// It also has the custom kinds of the `touched` objects.
    async fn tenant(&self, touched: &[&ObjectKey]) -> Answer<Tenant>;

    /// Returns the routes of the whole cluster, and the namespaces of this Site.
    async fn routes(&self) -> Answer<(Arc<Holders>, BTreeSet<String>)>;

    /// Tries a write as the identity that will make it.
    async fn refusal(&self, key: &ObjectKey, trial: Trial<'_>) -> Answer<Option<Refusal>>;
}
