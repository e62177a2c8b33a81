//! The cached summaries of watched objects. Each has only the fields that affect other objects.

use std::collections::BTreeMap;

use k8s_openapi::api::rbac::v1::RoleBinding;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt;

use crate::cluster::EntityRef;
use crate::cluster::objects::disks::claim_record::stamp;
use crate::cluster::objects::exclusions::is_derived;
use crate::kinds::{
    App, ConditionType, Conditions, Deletion, NamespaceRef, Site, SiteState, TargetKind, Time,
    names,
};

#[derive(Clone, Debug, PartialEq)]
pub struct SiteRow {
    pub(super) uid: String,
    pub(super) id: String,
    pub namespaces: Vec<String>,
    pub(super) policy: String,
    pub(super) deletion: Option<Deletion>,
    pub(super) restore: Option<String>,
    pub(super) awaiting: bool,
    pub(super) recreating: bool,
    pub(super) deleted: bool,
    pub recorded: Vec<NamespaceRef>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AppRow {
    pub namespace: String,
    pub name: String,
    pub(super) uid: String,
    pub(super) id: String,
    pub ready: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceRow {
    pub uid: String,
    /// The owning Site, from the label.
    pub site: Option<String>,
    /// The Site that may adopt the namespace, from the annotation.
    pub adopt: Option<String>,
    /// The ID of the Site that a drill has copied into it.
    pub copy_of: Option<String>,
    /// The annotation with the PVCs that the recycle bin has decided on.
    pub decided_claims: Option<String>,
    pub terminating: bool,
    /// The owner references. The garbage collector deletes the namespace after all owners are
    /// deleted.
    pub owners: Vec<Owner>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingRow {
    /// The kind and name of the bound role, if it is not the expected ClusterRole.
    pub wrong_role: Option<String>,
    pub binds_account: bool,
    pub created: Option<Time>,
}

/// The state of a namespace's default ServiceAccount for Apps and of its RoleBinding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Account {
    /// Both are correct. Contains the RoleBinding's creation time.
    Ready(Option<Time>),
    Missing,
    /// The RoleBinding does not list the ServiceAccount as a subject.
    Unbound,
    /// The RoleBinding refers to this other role.
    WrongRole(String),
}

impl SiteRow {
    pub fn of(site: &Site) -> Self {
        let status = site.status.as_ref();
        let annotations = site.metadata.annotations.as_ref();
        Self {
            uid: site.metadata.uid.clone().unwrap_or_default(),
            id: site.spec.id.clone(),
            namespaces: site.namespace_names(),
            policy: site.spec.policy_ref.name.clone(),
            deletion: status.and_then(|s| s.deletion.clone()),
            restore: annotations.and_then(|a| a.get(names::ANNOTATION_RESTORE).cloned()),
            awaiting: status.is_some_and(|s| s.state == Some(SiteState::AwaitingRestore)),
            recreating: annotations.is_some_and(|a| a.contains_key(names::ANNOTATION_RECREATE)),
            deleted: site.metadata.deletion_timestamp.is_some(),
            recorded: status.map(|s| s.namespaces.clone()).unwrap_or_default(),
        }
    }

    pub(super) fn holder(&self, name: &str) -> EntityRef {
        let (name, uid) = (name.to_owned(), self.uid.clone());
        EntityRef { kind: TargetKind::Site, name, namespace: None, uid }
    }
}

impl AppRow {
    pub fn of(app: &App) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let conditions = app.status.as_ref().map(|s| &s.conditions);
        Self {
            namespace: text(&app.metadata.namespace),
            name: text(&app.metadata.name),
            uid: text(&app.metadata.uid),
            id: app.spec.id.clone(),
            ready: conditions.is_some_and(|c| c.is_true(ConditionType::Ready)),
        }
    }

    pub(super) fn holder(&self) -> EntityRef {
        EntityRef {
            kind: TargetKind::App,
            name: self.name.clone(),
            namespace: Some(self.namespace.clone()),
            uid: self.uid.clone(),
        }
    }
}

impl NamespaceRow {
    pub fn of(metadata: &ObjectMeta) -> Self {
        let entry =
            |map: &Option<BTreeMap<String, String>>, key: &str| map.as_ref()?.get(key).cloned();
        Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            site: entry(&metadata.labels, names::LABEL_SITE),
            // A drill's scratch namespace is deleted later, so a Site must never adopt it.
            adopt: entry(&metadata.annotations, names::ANNOTATION_ADOPT)
                .filter(|_| entry(&metadata.labels, names::LABEL_DRILL).is_none()),
            copy_of: entry(&metadata.labels, names::LABEL_DRILL)
                .and(entry(&metadata.annotations, names::ANNOTATION_DRILL_OF_ID)),
            decided_claims: entry(&metadata.annotations, names::ANNOTATION_DECIDED_CLAIMS),
            terminating: metadata.deletion_timestamp.is_some(),
            owners: metadata.owner_references.iter().flatten().map(Owner::of).collect(),
        }
    }

    /// Returns whether the namespace belongs to this Site and is not terminating.
    pub fn is_owned_by(&self, site: &str) -> bool {
        self.site.as_deref() == Some(site) && !self.terminating
    }
}

impl Owner {
    fn of(reference: &OwnerReference) -> Self {
        Self {
            api_version: reference.api_version.clone(),
            kind: reference.kind.clone(),
            name: reference.name.clone(),
            uid: reference.uid.clone(),
        }
    }
}

impl BindingRow {
    pub(super) fn of(binding: &RoleBinding) -> Self {
        let role = &binding.role_ref;
        let is_expected = role.kind == "ClusterRole" && role.name == names::APP_ACCOUNT;
        let namespace = binding.namespace();
        let subjects = binding.subjects.iter().flatten();
        Self {
            wrong_role: (!is_expected).then(|| format!("{} {}", role.kind, role.name)),
            binds_account: subjects.into_iter().any(|s| {
                s.kind == "ServiceAccount"
                    && s.name == names::APP_ACCOUNT
                    && s.namespace == namespace
            }),
            created: binding.metadata.creation_timestamp.as_ref().map(Time::from),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRow {
    pub uid: String,
    pub stamp: String,
    /// Whether it belongs to a Pod's ephemeral volume.
    pub is_ephemeral: bool,
}

impl ClaimRow {
    pub fn of(metadata: &impl serde::Serialize) -> Self {
        let claim = serde_json::json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata });
        Self {
            uid: claim["metadata"]["uid"].as_str().unwrap_or_default().to_owned(),
            stamp: stamp(&claim),
            is_ephemeral: is_derived(&claim),
        }
    }
}
