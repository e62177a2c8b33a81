//! What lives of an entity, Sites and Apps alike. Pure.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};

use super::workload::{HeldKind, HeldObject};
use super::{AppFacts, Facts, SiteFacts};
use crate::api::{
    App, AppliedObject, Deletion, DeletionPhase, NamespaceRef, PlanApp, PlanEntity, TargetKind,
    Time, names,
};
use crate::cluster::ObjectVersion;

#[derive(Clone, Copy, Debug)]
pub enum LiveEntity<'a> {
    Site(&'a SiteFacts),
    /// An App, and the Site that it is in.
    App(&'a AppFacts, &'a SiteFacts),
}

impl<'a> LiveEntity<'a> {
    /// Its Site: the one that is backed up.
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

    pub(crate) fn exact(self) -> ObjectVersion {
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

    pub(crate) fn past_guard(self) -> bool {
        match self {
            Self::Site(site) => site.past_guard,
            Self::App(app, _) => app.past_guard,
        }
    }

    /// Why it cannot be asked to be deleted now, to be read after its name.
    pub(crate) fn not_active(self, request_uid: &str) -> Option<String> {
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
            return Some("is being created anew after a delete past the gates".to_owned());
        }
        // Only what is purged is deleted by us.
        let own = self.deletion().is_some_and(|d| d.phase == DeletionPhase::Purging);
        if self.meta().deletion_timestamp.is_some() && !own && !self.past_guard() {
            return Some("is being deleted past the gates".to_owned());
        }
        match self {
            Self::Site(site) => site.not_whole(),
            Self::App(_, site) => {
                let why = Self::Site(site).not_active(request_uid)?;
                Some(format!("cannot be taken out: its Site {} {why}", site.site.name_any()))
            }
        }
    }

    /// The keys of what is not as its backup has it, as far as known.
    pub(crate) fn changed(self) -> &'a [String] {
        match self {
            Self::Site(site) => &site.changed,
            Self::App(app, _) => &app.changed,
        }
    }

    pub(crate) fn workloads(self) -> impl Iterator<Item = &'a HeldObject> {
        let own = self.own();
        let all = self.site().held.iter().filter(|h| h.kind.is_workload());
        all.filter(move |h| own.as_ref().is_none_or(|own| own.contains(h.exact.uid.as_str())))
    }

    /// What goes on while it is held. Of an App also what somebody runs for an object of it.
    pub(crate) fn runs_on(self) -> impl Iterator<Item = &'a HeldObject> {
        let own = self.own();
        let all = self.site().held.iter();
        let all = all.filter(|h| h.kind == HeldKind::RunsOn || h.between_revisions);
        all.filter(move |h| {
            let owned = |own: &BTreeSet<&str>| {
                own.contains(h.exact.uid.as_str())
                    || h.owners.iter().any(|o| own.contains(o.as_str()))
            };
            own.as_ref().is_none_or(owned)
        })
    }

    /// Everything that bears, or may come to bear, a record of its hold.
    pub(crate) fn held(self) -> impl Iterator<Item = &'a HeldObject> {
        self.workloads().chain(self.disks())
    }

    /// Copies that controllers have made of records of a hold.
    pub(crate) fn copies(self) -> impl Iterator<Item = &'a HeldObject> {
        self.site().held.iter().filter(|h| h.kind == HeldKind::Copy)
    }

    /// UIDs of the objects that are an App's own; none for a Site, of which everything is its own.
    pub(crate) fn own(self) -> Option<BTreeSet<&'a str>> {
        match self {
            Self::Site(_) => None,
            Self::App(app, _) => Some(app.applied().map(|o| o.uid.as_str()).collect()),
        }
    }

    pub(crate) fn is_marked(self, request_uid: &str) -> bool {
        let of_app = |app| deletion_of(app).is_some_and(|d| d.request_uid == request_uid);
        self.deletion_by(request_uid).is_some()
            || matches!(self, Self::Site(site) if site.apps.iter().any(of_app)
                || site.namespaces.iter().any(|namespace| is_to_purge(namespace, request_uid)))
    }

    pub(crate) fn unread(self) -> Option<&'a str> {
        match self {
            Self::App(app, _) => app.unread.as_deref(),
            Self::Site(site) => site.unread.as_deref(),
        }
    }

    pub(crate) fn going_since(self) -> Option<Time> {
        let going = |meta: &ObjectMeta| meta.deletion_timestamp.as_ref().map(Time::from);
        let parts = match self {
            Self::App(..) => None,
            Self::Site(site) => {
                let apps = site.apps.iter().filter_map(|app| going(app.meta()));
                apps.chain(site.namespaces.iter().filter_map(|n| going(n.meta()))).min()
            }
        };
        parts.into_iter().chain(going(self.meta())).min()
    }

    /// Whether nothing is left of it but itself.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            Self::App(app, _) => app.objects.is_empty(),
            Self::Site(live) => live.namespaces.is_empty(),
        }
    }

    /// Whether it has a namespace, or an App has an object, that is not being deleted yet.
    pub(crate) fn has_data(self) -> bool {
        match self {
            Self::App(app, _) => app.objects.iter().any(|object| !object.deleting),
            Self::Site(site) => {
                site.namespaces.iter().any(|n| n.meta().deletion_timestamp.is_none())
            }
        }
    }

    /// Whether a DELETE of something of it was seen: its point of no return. Of an App, its own
    /// DELETE comes first. An entity that was deleted past the guard, and the Apps of such a Site,
    /// can still be created anew while they are held by their finalizers: of these only what is
    /// gone counts, and what is inside.
    pub fn has_started(self, entity: &PlanEntity) -> bool {
        let terminating = |meta: &ObjectMeta| meta.deletion_timestamp.is_some();
        let is = |uid: &str, meta: &ObjectMeta| meta.uid.as_deref() == Some(uid);
        let itself = terminating(self.meta()) && !self.past_guard();
        match self {
            Self::App(app, _) => itself || (app.past_guard && app.objects_went()),
            Self::Site(live) => {
                // What is gone and what is on its way: neither is there any more as planned.
                let namespace = |n: &NamespaceRef| {
                    let mut all = live.namespaces.iter();
                    all.any(|l| is(&n.uid, &l.metadata) && !terminating(&l.metadata))
                };
                let app = |a: &PlanApp| {
                    let held = |meta| live.past_guard || !terminating(meta);
                    live.apps.iter().any(|l| is(&a.uid, &l.metadata) && held(&l.metadata))
                };
                itself || !entity.namespaces.iter().all(namespace) || !entity.apps.iter().all(app)
            }
        }
    }
}

impl AppFacts {
    /// The objects that go with the App: those that it applied and still describes.
    pub(crate) fn applied(&self) -> impl Iterator<Item = &AppliedObject> {
        self.app.status.iter().flat_map(|s| &s.objects).filter(|o| !o.orphaned)
    }

    /// Whether one of its objects is known to be gone or on its way.
    fn objects_went(&self) -> bool {
        if self.unread.is_some() {
            return false;
        }
        self.objects.len() < self.applied().count() || self.objects.iter().any(|o| o.deleting)
    }
}

pub(crate) fn deletion_of(app: &App) -> Option<&Deletion> {
    app.status.as_ref()?.deletion.as_ref()
}

/// Whether a namespace bears the mark without which the guard lets no DELETE of it pass.
pub(crate) fn is_to_purge(namespace: &Namespace, request_uid: &str) -> bool {
    namespace.annotations().get(names::ANNOTATION_PURGE).is_some_and(|uid| uid == request_uid)
}

/// In words: `Site acme`, `App acme/wiki`.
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
    pub fn live(&self, entity: &PlanEntity) -> Option<LiveEntity<'_>> {
        let live = match (entity.kind, entity.namespaces.first()) {
            (TargetKind::Site, _) => LiveEntity::Site(self.sites.get(&entity.name)?),
            (TargetKind::App, Some(namespace)) => self.app(&namespace.name, &entity.name)?,
            (TargetKind::App, None) => return None,
        };
        (live.uid() == entity.uid).then_some(live)
    }

    /// Whether a planned entity is gone. Not whenever [`Facts::live`] knows nothing of it: an App
    /// lives on when the label of its namespace is lost.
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
