//! The steps of a purge or a release from Reprieve, and the reasons for taking none. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;
use serde_json::json;

use crate::cluster::ObjectVersion;
use crate::deletion::facts::OwnObject;
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::finalizers::WithFinalizers;
use crate::kinds::{Deletion, DeletionPhase, NamespaceRef, ObjectRef, names};

/// One step. Each carries the UID and resourceVersion of the object that it was decided on.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Mark the Site as `Purging`. The guard denies its DELETE without this marker.
    MarkSite(ObjectVersion, Deletion),
    MarkApp(String, ObjectVersion, Deletion),
    DeleteApp(String, ObjectVersion),
    /// Remove our finalizer from a terminating App, leaving these finalizers.
    FinishApp(String, ObjectVersion, Vec<String>),
    /// Replace the owners of a surviving PVC in this namespace.
    Disown(String, ObjectVersion, Vec<OwnerReference>),
    /// Delete an App's object as this user, which is the App's ServiceAccount.
    DeleteObject(OwnObject, String),
    /// Annotate a namespace with the UID of the request that purges it.
    MarkNamespace(ObjectVersion, String),
    DeleteNamespace(ObjectVersion),
    DeleteSite(ObjectVersion),
    /// Remove our finalizer from the terminating Site, leaving these finalizers.
    FinishSite(ObjectVersion, Vec<String>),
}

/// One step of a release from Reprieve. The namespace is `None` for the Site, and set for an App.
#[derive(Clone, Debug, PartialEq)]
pub enum UnmanageStep {
    /// Set or clear `status.deletion`.
    Mark(Option<String>, ObjectVersion, Option<Deletion>),
    /// Delete the Site or App, and keep the objects that it owns.
    Orphan(Option<String>, ObjectVersion),
    /// Remove our finalizer, leaving these finalizers.
    Finish(Option<String>, ObjectVersion, Vec<String>),
    /// Remove the Site's label and the adopt annotation from a namespace.
    Unlabel(ObjectVersion),
    /// Replace the Site's `status.namespaces`.
    SetOwned(ObjectVersion, Vec<NamespaceRef>),
    /// Replace the Site's `spec.namespaces`.
    SetListed(ObjectVersion, Vec<String>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Next<S = Step> {
    Steps(Vec<S>),
    /// Wait for the described deletion to finish.
    Wait(String),
    /// Wait for a third-party finalizer. The message says how to remove it.
    Finalizer(Advice),
    /// The purge is blocked for this reason, and waiting will not help.
    Stalled(String),
}

/// Describes the finalizers that a terminating object is waiting for.
pub(super) fn finalizers_of<K: Resource<DynamicType = ()>, S>(object: &K) -> Next<S> {
    let (kind, meta) = (K::kind(&()), object.meta());
    let resource = format!("{}.{}", K::plural(&()), K::group(&()));
    match WithFinalizers::of(&kind, resource, meta) {
        Some(object) => Next::Finalizer(object.removal_advice()),
        None => {
            let all = meta.finalizers.iter().flatten().map(String::as_str).collect::<Vec<_>>();
            let name = meta.name.as_deref().unwrap_or_default();
            Next::Wait(format!("{kind} {name} is waiting for the finalizers {}", all.join(", ")))
        }
    }
}

pub(crate) fn mark(request: &str, request_uid: &str, phase: DeletionPhase) -> Deletion {
    Deletion {
        request_ref: ObjectRef { name: request.to_owned() },
        request_uid: request_uid.to_owned(),
        phase,
        retention_end_time: None,
    }
}

/// Returns the finalizers without ours, or `None` if ours is not among them.
pub(super) fn without_ours(finalizers: &[String]) -> Option<Vec<String>> {
    let remaining: Vec<String> =
        finalizers.iter().filter(|f| *f != names::FINALIZER).cloned().collect();
    (remaining.len() < finalizers.len()).then_some(remaining)
}

impl Step {
    pub fn is_delete(&self) -> bool {
        matches!(
            self,
            Self::DeleteApp(..)
                | Self::DeleteObject(..)
                | Self::DeleteNamespace(..)
                | Self::DeleteSite(..)
                | Self::FinishApp(..)
                | Self::FinishSite(..)
        )
    }

    /// Whether this step removes the last trace of the entity with this UID. That is a Site or a
    /// requested App, not an App that is deleted with its Site. An App's DELETE is not the last
    /// step, because our finalizer keeps the App until its objects are deleted.
    pub fn is_last_of(&self, entity_uid: &str) -> bool {
        match self {
            Self::DeleteSite(_) | Self::FinishSite(..) => true,
            Self::FinishApp(_, precondition, _) => precondition.uid == entity_uid,
            _ => false,
        }
    }

    pub(crate) fn metadata_patch(&self) -> Option<serde_json::Value> {
        match self {
            Self::MarkNamespace(_, request_uid) => Some(
                json!({ "metadata": { "annotations": { (names::ANNOTATION_PURGE): request_uid } } }),
            ),
            Self::Disown(_, _, remaining) => {
                Some(json!({ "metadata": { "ownerReferences": remaining } }))
            }
            Self::FinishApp(_, _, remaining) | Self::FinishSite(_, remaining) => {
                Some(json!({ "metadata": { "finalizers": remaining } }))
            }
            _ => None,
        }
    }
}
