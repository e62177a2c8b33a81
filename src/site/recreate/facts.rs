//! The observed state of a Site or App whose deletion bypassed the guard, or that is being
//! recreated.

use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::kinds::{TargetKind, Time, UnexpectedDelete};
use crate::store::Record;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub kind: TargetKind,
    pub namespace: Option<String>,
    pub name: String,
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{}", self.kind, self.name),
            None => write!(f, "{} {}", self.kind, self.name),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Facts {
    pub key: Key,
    pub live: Option<Live>,
    pub request: RequestFacts,
    /// The newest open record for this name.
    pub record: Option<Record>,
    /// The namespaces with the Site's label, or the App's namespace.
    pub namespaces: Vec<NamespaceFacts>,
    pub crd: CrdState,
    pub site: OwningSite,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Live {
    pub uid: String,
    pub precondition: ObjectVersion,
    pub terminating: Option<Time>,
    pub has_finalizer: bool,
    pub finalizers: Vec<String>,
    /// The value of the recreate annotation, which is the UID of the deleted object.
    pub previous_uid: Option<String>,
    /// Whether a request is holding or purging the object.
    pub in_deletion: bool,
    pub reported: Option<UnexpectedDelete>,
    pub id: String,
    pub object: Value,
    /// The status fields to restore after recreating the object.
    pub status: Value,
    pub managed_fields: Vec<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestFacts {
    /// No request can be created, because the CRD is missing or an unrelated request has the name.
    Unavailable,
    Absent,
    Open,
    /// The request ended with a purge.
    Completed,
    /// The request ended without a purge.
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceFacts {
    pub precondition: ObjectVersion,
    pub terminating: bool,
    pub record: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CrdState {
    Served,
    /// The CRD is being deleted, so no objects of its kind can be created.
    Terminating,
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OwningSite {
    /// The Site is not being deleted, the App has no Site, or the object is not an App.
    Steady,
    /// The Site is terminating or being purged. Its outcome comes first.
    Busy,
    /// The Site was released and will be recreated before its Apps.
    Returning,
}

#[derive(Clone, Copy, Debug)]
pub struct Crds {
    pub sites: CrdState,
    pub apps: CrdState,
    pub requests: CrdState,
}
