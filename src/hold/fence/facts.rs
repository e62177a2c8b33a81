//! The record of a fence. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Namespace;
use kube::{Resource, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::objects::disks::users::ClaimUser;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::names::{FENCE_ALL, FENCE_PREFIX, LABEL_FENCED};

/// A Restore or a DeletionRequest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation {
    pub kind: String,
    pub name: String,
    pub uid: String,
}

impl Operation {
    pub fn of<K: Resource<DynamicType = ()>>(object: &K) -> Self {
        let kind = K::kind(&()).into_owned();
        Self { kind, name: object.name_any(), uid: object.uid().unwrap_or_default() }
    }

    pub fn is_restore(&self) -> bool {
        self.kind == "Restore"
    }

    pub fn holder(&self) -> Holder {
        match self.is_restore() {
            true => Holder::Rollback(self.uid.clone()),
            false => Holder::request(&self.uid),
        }
    }
}

/// Asks to fence PVCs of one namespace, and then to stop Pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub operation: Operation,
    pub namespace: String,
    /// The name of the Site's DeletionPolicy.
    pub policy: String,
    /// The names of the PVCs.
    pub claims: BTreeSet<String>,
    /// The Pods to stop, by name.
    pub pods: BTreeMap<String, ClaimUser>,
}

impl Order {
    pub fn is_done(&self, namespace: &Namespace) -> bool {
        self.pods.is_empty()
            && Fence::claims_in(namespace, &self.operation.uid).is_superset(&self.claims)
    }
}

/// Its annotation has the words `Kind/name`, `*` if it keeps all objects, the names of the PVCs, and `affected` as
/// JSON. An admission policy can split words, but cannot parse JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    pub operation: Operation,
    /// Whether the guard refuses deletions in the namespace.
    pub keeps_objects: bool,
    /// Empty while the fence is being raised or lifted.
    pub claims: BTreeSet<String>,
    pub affected: Affected,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Affected {
    /// The objects whose controllers may have backed off.
    pub refused: BTreeSet<ObjectKey>,
    /// The paused custom resources, with the path of the setting.
    pub paused: BTreeSet<(ObjectKey, Vec<String>)>,
}

impl Fence {
    pub fn new(operation: Operation) -> Self {
        Self {
            operation,
            keeps_objects: false,
            claims: BTreeSet::new(),
            affected: Affected::default(),
        }
    }

    pub fn all_in(namespace: &Namespace) -> impl Iterator<Item = Self> {
        let annotations = namespace.annotations().iter();
        annotations
            .filter_map(|(key, text)| Some(Self::parse(key.strip_prefix(FENCE_PREFIX)?, text)))
    }

    /// Returns the fence of the operation with this UID.
    pub fn of(namespace: &Namespace, uid: &str) -> Option<Self> {
        Self::all_in(namespace).find(|it| it.operation.uid == uid)
    }

    /// Returns the PVCs for which that fence is in force.
    pub fn claims_in(namespace: &Namespace, uid: &str) -> BTreeSet<String> {
        let fence = Self::of(namespace, uid).filter(|_| is_enforced_in(namespace));
        fence.map(|it| it.claims).unwrap_or_default()
    }

    fn parse(uid: &str, text: &str) -> Self {
        let mut words = text.split(' ');
        let (kind, name) = words.next().and_then(|it| it.split_once('/')).unwrap_or_default();
        let affected = words.next_back().and_then(|it| serde_json::from_str(it).ok());
        let mut claims: BTreeSet<_> = words.map(str::to_owned).collect();

        Self {
            operation: Operation {
                kind: kind.to_owned(),
                name: name.to_owned(),
                uid: uid.to_owned(),
            },
            keeps_objects: claims.remove(FENCE_ALL),
            claims,
            affected: affected.unwrap_or_default(),
        }
    }

    /// Returns the patch that records it, unless the namespace has that.
    pub fn patch(&self, namespace: &Namespace) -> Option<Value> {
        let Operation { kind, name, uid } = &self.operation;
        let needs_label =
            (self.keeps_objects || !self.claims.is_empty()) && !is_enforced_in(namespace);
        if Self::of(namespace, uid).as_ref() == Some(self) && !needs_label {
            return None;
        }

        let words = self
            .keeps_objects
            .then_some(FENCE_ALL)
            .into_iter()
            .chain(self.claims.iter().map(String::as_str));
        let claims: String = words.map(|word| format!("{word} ")).collect();
        let affected = json!(self.affected).to_string().replace(' ', "\\u0020");
        let mut patch = self.annotation(json!(format!("{kind}/{name} {claims}{affected}")));
        if needs_label || !namespace.labels().contains_key(LABEL_FENCED) {
            patch["metadata"]["labels"][LABEL_FENCED] = json!("true");
        }
        Some(patch)
    }

    /// Returns the patch that removes it. The label goes with the last fence.
    pub fn removal(&self, namespace: &Namespace) -> Value {
        let mut patch = self.annotation(Value::Null);
        if Self::all_in(namespace).all(|it| it.operation == self.operation) {
            patch["metadata"]["labels"][LABEL_FENCED] = Value::Null;
        }
        patch
    }

    fn annotation(&self, value: Value) -> Value {
        json!({ "metadata": { "annotations": { format!("{FENCE_PREFIX}{}", self.operation.uid): value } } })
    }
}

/// An administrator can set the label to `false`, which lifts all fences and keeps their records.
fn is_enforced_in(namespace: &Namespace) -> bool {
    namespace.labels().get(LABEL_FENCED).is_some_and(|it| it == "true")
}
