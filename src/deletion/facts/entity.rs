//! The live state of an entity, which is a Site or an App. Pure.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};

use super::{AppFacts, Facts, SiteFacts};
use crate::cluster::ObjectVersion;
use crate::hold::workload::{HeldKind, HeldObject};
use crate::kinds::format::quoted;
use crate::kinds::{
    App, AppliedObject, Deletion, DeletionPhase, DeletionPolicySpec, DeletionRequest, NamespaceRef,
    PlanApp, PlanEntity, Reason, TargetKind, Time, names,
};

#[derive(Clone, Copy, Debug)]
pub enum LiveEntity<'a> {
    Site(&'a SiteFacts),
    /// An App and its Site.
    App(&'a AppFacts, &'a SiteFacts),
}

impl<'a> LiveEntity<'a> {
    /// Returns the Site that is backed up for this entity.
    pub(crate) fn site(self) -> &'a SiteFacts {
        match self {
            Self::Site(site) | Self::App(_, site) => site,
        }
    }

    pub(crate) fn uid(self) -> String {
        self.meta().uid.clone().unwrap_or_default()
    }

    pub(crate) fn meta(self) -> &'a ObjectMeta {
        match self {
            Self::Site(site) => site.site.meta(),
            Self::App(app, _) => app.app.meta(),
        }
    }

    pub(crate) fn precondition(self) -> ObjectVersion {
        match self {
            Self::Site(site) => ObjectVersion::of(&site.site),
            Self::App(app, _) => ObjectVersion::of(&app.app),
        }
    }

    pub(crate) fn namespace(self) -> Option<String> {
        self.meta().namespace.clone()
    }

    pub(crate) fn deletion(self) -> Option<&'a Deletion> {
        match self {
            Self::Site(site) => site.deletion(),
            Self::App(app, _) => deletion_of(&app.app),
        }
    }

    pub(crate) fn deletion_by(self, request_uid: &str) -> Option<&'a Deletion> {
        self.deletion().filter(|deletion| deletion.request_uid == request_uid)
    }

    pub(crate) fn bypassed_guard(self) -> bool {
        match self {
            Self::Site(site) => site.bypassed_guard,
            Self::App(app, _) => app.bypassed_guard,
        }
    }

    /// Describes the legal hold on the entity's Site, as a predicate to follow the entity's name. A
    /// hold counts until the operator has recorded that it was lifted.
    pub(crate) fn legal_hold(self) -> Option<String> {
        let site = &self.site().site;
        let recorded = site.status.as_ref().and_then(|status| status.legal_hold.as_ref());
        let wanted = site.spec.legal_hold.as_ref().map(|hold| &hold.reason);
        let reason = wanted.or(recorded.map(|hold| &hold.reason))?;
        Some(format!("is under a legal hold ({})", quoted(reason, 200)))
    }

    /// Returns the legal hold that stops a started purge. Only the finalizer is left of an entity that is empty and
    /// terminating, and it would block a restore.
    pub(crate) fn hold_on_purge(self) -> Option<String> {
        self.legal_hold().filter(|_| !(self.is_empty() && self.meta().deletion_timestamp.is_some()))
    }

    /// Returns why the request cannot proceed with this entity, as a predicate to follow its name.
    pub(crate) fn blocker(self, request: &DeletionRequest) -> Option<(Reason, String)> {
        let hold = self.legal_hold().map(|why| (Reason::LegalHold, why));
        hold.or_else(|| Some((Reason::EntityNotActive, self.inactive_reason(request)?)))
    }

    fn inactive_reason(self, request: &DeletionRequest) -> Option<String> {
        let request_uid = request.metadata.uid.as_deref().unwrap_or_default();
        let annotations = self.meta().annotations.as_ref();
        let annotation = |key| annotations.and_then(|all| all.get(key));
        if let Some(deletion) = self.deletion().filter(|d| d.request_uid != request_uid) {
            return Some(format!("is held by DeletionRequest {}", deletion.request_ref.name));
        }
        if let Self::Site(_) = self
            && let Some(restore) = annotation(names::ANNOTATION_RESTORE)
        {
            return Some(format!("is being restored by Restore {restore}"));
        }
        if annotation(names::ANNOTATION_RECREATE).is_some() {
            return Some("is being recreated after a deletion that bypassed the gates".to_owned());
        }
        // The operator only deletes an entity in the `Purging` phase.
        let own = self.deletion().is_some_and(|d| d.phase == DeletionPhase::Purging);
        if self.meta().deletion_timestamp.is_some() && !own && !self.bypassed_guard() {
            return Some("is already being deleted without passing the gates".to_owned());
        }
        match self {
            // A release needs no backup, and it must be able to undo a wrong list of namespaces.
            Self::Site(site) => site.namespace_mismatch().filter(|_| request.spec.deletes()),
            Self::App(_, site) => {
                let why = Self::Site(site).inactive_reason(request)?;
                Some(format!("cannot be deleted because its Site {} {why}", site.site.name_any()))
            }
        }
    }

    /// Returns the keys of the objects that are known to differ from the backup.
    pub(crate) fn changed(self) -> &'a [String] {
        match self {
            Self::Site(site) => &site.changed,
            Self::App(app, _) => &app.changed,
        }
    }

    pub(crate) fn workloads(self) -> impl Iterator<Item = &'a HeldObject> {
        let own = self.own_uids();
        let all = self.site().held.iter().filter(|h| h.kind.is_workload());
        all.filter(move |h| {
            own.as_ref().is_none_or(|own| own.contains(h.precondition.uid.as_str()))
        })
    }

    /// Returns the workloads that keep running during the hold. For an App, includes workloads that
    /// an operator runs for one of its objects.
    pub(crate) fn still_running(self) -> impl Iterator<Item = &'a HeldObject> {
        let own = self.own_uids();
        let all = self.site().held.iter();
        let all = all.filter(|h| h.kind == HeldKind::KeepsRunning || h.between_revisions);
        all.filter(move |h| {
            let owned = |own: &BTreeSet<&str>| {
                own.contains(h.precondition.uid.as_str())
                    || h.owners.iter().any(|o| own.contains(o.as_str()))
            };
            own.as_ref().is_none_or(owned)
        })
    }

    /// Returns all workloads and volumes that have, or may get, a hold record.
    pub(crate) fn held(self) -> impl Iterator<Item = &'a HeldObject> {
        self.workloads().chain(self.disks())
    }

    /// Returns the objects to which a controller has copied a hold record.
    pub(crate) fn copies(self) -> impl Iterator<Item = &'a HeldObject> {
        self.site().held.iter().filter(|h| h.kind == HeldKind::Copy)
    }

    /// Returns the UIDs of an App's objects. Returns `None` for a Site, which owns everything in
    /// it.
    pub(crate) fn own_uids(self) -> Option<BTreeSet<&'a str>> {
        match self {
            Self::Site(_) => None,
            Self::App(app, _) => Some(app.applied().map(|o| o.uid.as_str()).collect()),
        }
    }

    pub(crate) fn is_marked(self, request_uid: &str) -> bool {
        let of_app = |app| deletion_of(app).is_some_and(|d| d.request_uid == request_uid);
        self.deletion_by(request_uid).is_some()
            || matches!(self, Self::Site(site) if site.apps.iter().any(of_app)
                || site.namespaces.iter().any(|namespace| is_marked_for_purge(namespace, request_uid)))
    }

    pub(crate) fn read_error(self) -> Option<&'a str> {
        match self {
            Self::App(app, _) => app.read_error.as_deref(),
            Self::Site(site) => site.read_error.as_deref(),
        }
    }

    pub(crate) fn terminating_since(self) -> Option<Time> {
        let deletion_time = |meta: &ObjectMeta| meta.deletion_timestamp.as_ref().map(Time::from);
        let parts = match self {
            Self::App(..) => None,
            Self::Site(site) => {
                let apps = site.apps.iter().filter_map(|app| deletion_time(app.meta()));
                apps.chain(site.namespaces.iter().filter_map(|n| deletion_time(n.meta()))).min()
            }
        };
        parts.into_iter().chain(deletion_time(self.meta())).min()
    }

    /// Whether only the Site or App object itself remains.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            Self::App(app, _) => app.objects.is_empty(),
            Self::Site(live) => live.namespaces.is_empty(),
        }
    }

    /// Whether a namespace of a Site, or an object of an App, exists and is not terminating.
    pub(crate) fn has_data(self) -> bool {
        match self {
            Self::App(app, _) => app.objects.iter().any(|object| !object.deleting),
            Self::Site(site) => {
                site.namespaces.iter().any(|n| n.meta().deletion_timestamp.is_none())
            }
        }
    }

    /// Whether any part of the entity was deleted, which is the point of no return.
    ///
    /// For an App, the first DELETE is that of the App itself. An entity whose deletion bypassed
    /// the guard can be recreated while its finalizer holds it, and so can the Apps of such a Site.
    /// For these, only missing objects and deleted contents count.
    pub fn has_started(self, entity: &PlanEntity) -> bool {
        let terminating = |meta: &ObjectMeta| meta.deletion_timestamp.is_some();
        let is = |uid: &str, meta: &ObjectMeta| meta.uid.as_deref() == Some(uid);
        let itself = terminating(self.meta()) && !self.bypassed_guard();
        match self {
            Self::App(app, _) => itself || (app.bypassed_guard && app.has_deleted_objects()),
            Self::Site(live) => {
                // Treat a terminating namespace like a missing one.
                let namespace = |n: &NamespaceRef| {
                    let mut all = live.namespaces.iter();
                    all.any(|l| is(&n.uid, &l.metadata) && !terminating(&l.metadata))
                };
                let app = |a: &PlanApp| {
                    let held = |meta| live.bypassed_guard || !terminating(meta);
                    live.apps.iter().any(|l| is(&a.uid, &l.metadata) && held(&l.metadata))
                };
                itself || !entity.namespaces.iter().all(namespace) || !entity.apps.iter().all(app)
            }
        }
    }
}

impl AppFacts {
    /// Returns the objects that are deleted with the App: those it applied and still lists.
    pub(crate) fn applied(&self) -> impl Iterator<Item = &AppliedObject> {
        self.app.status.iter().flat_map(|s| &s.objects).filter(|o| !o.orphaned)
    }

    /// Whether one of the App's objects is known to be missing or terminating.
    fn has_deleted_objects(&self) -> bool {
        if self.read_error.is_some() {
            return false;
        }
        self.objects.len() < self.applied().count() || self.objects.iter().any(|o| o.deleting)
    }
}

pub(crate) fn deletion_of(app: &App) -> Option<&Deletion> {
    app.status.as_ref()?.deletion.as_ref()
}

/// Whether a namespace has the purge annotation, without which the guard denies its DELETE.
pub(crate) fn is_marked_for_purge(namespace: &Namespace, request_uid: &str) -> bool {
    namespace.annotations().get(names::ANNOTATION_PURGE).is_some_and(|uid| uid == request_uid)
}

/// Formats an entity as `Site acme` or `App acme/wiki`.
impl fmt::Display for PlanEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, self.namespaces.first()) {
            (TargetKind::App, Some(namespace)) => {
                write!(f, "App {}/{}", namespace.name, self.name)
            }
            (kind, _) => write!(f, "{kind} {}", self.name),
        }
    }
}

impl Facts {
    /// Returns the policy in the plan and the current policies.
    pub(crate) fn all_policies(&self) -> impl Iterator<Item = &DeletionPolicySpec> {
        let plan = self.request.status.as_ref().and_then(|status| status.plan.as_ref());
        let planned = plan.and_then(|plan| plan.head.as_ref()).map(|head| &head.policy);
        planned.into_iter().chain(self.policies.values().map(|policy| &policy.spec))
    }

    pub fn live(&self, entity: &PlanEntity) -> Option<LiveEntity<'_>> {
        let live = match (entity.kind, entity.namespaces.first()) {
            (TargetKind::Site, _) => LiveEntity::Site(self.sites.get(&entity.name)?),
            (TargetKind::App, Some(namespace)) => self.app(&namespace.name, &entity.name)?,
            (TargetKind::App, None) => return None,
        };
        (live.uid() == entity.uid).then_some(live)
    }

    /// Whether a planned entity was deleted. This is stricter than [`Facts::live`] returning
    /// `None`, because an App still exists after its namespace loses the Site label.
    pub(crate) fn is_gone(&self, entity: &PlanEntity) -> bool {
        match (entity.kind, entity.namespaces.first()) {
            (TargetKind::Site, _) => self.live(entity).is_none(),
            (TargetKind::App, Some(namespace)) => {
                let key = (namespace.name.clone(), entity.name.clone());
                let live = self.apps.get(&key).and_then(|live| live.app.uid());
                live.as_ref() != Some(&entity.uid)
            }
            (TargetKind::App, None) => false,
        }
    }

    pub(crate) fn app(&self, namespace: &str, name: &str) -> Option<LiveEntity<'_>> {
        let app = self.apps.get(&(namespace.to_owned(), name.to_owned()))?;
        Some(LiveEntity::App(app, self.sites.get(&app.site)?))
    }
}
