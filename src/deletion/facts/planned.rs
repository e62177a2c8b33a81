//! Converts a live entity to its entry in the plan. Pure.

use std::collections::BTreeSet;

use kube::ResourceExt;

use super::api_backends::ApiBackend;
use super::entity::LiveEntity;
use super::finalizers::WithFinalizers;
use super::{SiteFacts, count};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::references::Target;
use crate::hold::workload::{Claim, HeldObject};
use crate::kinds::format::listed;
use crate::kinds::{
    App, AppliedObject, ConditionType, Conditions, DeletionRequestSpec, EntityPhase, NamespaceRef,
    PlanApp, PlanApplied, PlanEntity, PlanServed, PlanSite, Protection, Site, TargetKind,
    VolumeProtection, names,
};

/// The plan of a thousand tenants that are down must fit into its status.
const MAX_OUTAGE_BYTES: usize = 60;

/// Returns the entry of a Site with nothing in it.
pub(super) fn bare(id: &str, name: &str, uid: &str, tenant: &str) -> PlanEntity {
    PlanEntity {
        kind: TargetKind::Site,
        id: id.to_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
        tenant: tenant.to_owned(),
        priority: Default::default(),
        outage: None,
        loss: None,
        namespaces: vec![],
        apps: vec![],
        site: None,
        applied: None,
        objects: 0,
        bytes: 0,
        claims: 0,
        unprotected: 0,
        stored_claims: 0,
        stored_bytes: 0,
        backups: 0,
        disks: vec![],
        external: vec![],
        external_count: 0,
        paused: 0,
        runs_on: vec![],
        scratch: vec![],
        finalizers: vec![],
        serves: vec![],
        referenced_by: vec![],
        remaining_claims: vec![],
        last_backup: None,
        last_drill: None,
        phase: EntityPhase::Planned,
        wave: None,
        backup: None,
        initial_backup: None,
        purged_time: None,
        approved_digest: None,
    }
}

fn unrepaired_loss(site: &Site) -> Option<String> {
    let status = site.status.as_ref()?;
    let own = status.held_backups.iter().filter(|it| site.history().owns(it.time));
    let held: Vec<_> = own.rev().map(|it| it.name.clone()).collect();

    let backups =
        (!held.is_empty()).then(|| format!("a restore also uses backup {}", listed(&held, 2)));
    let has_volumes = status.conditions.is_true(ConditionType::VolumesInBin);
    let all: Vec<_> =
        backups.into_iter().chain(has_volumes.then(|| "deleted PVCs".to_owned())).collect();
    (!all.is_empty()).then(|| all.join("; "))
}

impl SiteFacts {
    pub fn planned(&self) -> PlanEntity {
        LiveEntity::Site(self).planned()
    }
}

impl<'a> LiveEntity<'a> {
    /// Returns the objects with third-party finalizers. For an App, includes objects that its own
    /// objects own.
    fn with_finalizers(self) -> impl Iterator<Item = &'a WithFinalizers> {
        let own = self.own_uids();
        self.site().with_finalizers.iter().filter(move |object| {
            let mut with = object.owners.iter().chain([&object.uid]);
            own.as_ref().is_none_or(|own| with.any(|uid| own.contains(uid.as_str())))
        })
    }

    /// Returns the third-party finalizers on a Site itself and on its namespaces.
    fn own_finalizers(self) -> Vec<WithFinalizers> {
        let Self::Site(site) = self else { return vec![] };
        let own = WithFinalizers::of("Site", format!("sites.{}", names::GROUP), self.meta());
        site.namespaces.iter().flat_map(WithFinalizers::of_namespace).chain(own).collect()
    }

    /// Returns the objects outside the entity that refer to it. For an App, they must name one of its
    /// objects.
    fn referrers(self) -> Vec<String> {
        let (namespace, own) = (self.namespace(), self.site().site.namespace_names());
        let is_target = |target: &Target| match self {
            Self::Site(_) => true,
            Self::App(app, _) => {
                namespace.as_ref() == Some(&target.namespace)
                    && app.applied().any(|object| target.name.as_ref() == Some(&object.name))
            }
        };
        let is_outside = |key: &ObjectKey| {
            namespace.is_some() || key.namespace.as_ref().is_none_or(|it| !own.contains(it))
        };
        let all = self.site().referrers.iter().filter(|(key, to)| is_target(to) && is_outside(key));
        let keys: BTreeSet<&ObjectKey> = all.map(|(key, _)| key).collect();
        keys.into_iter().map(ToString::to_string).collect()
    }

    /// Returns the entity's API backends. For an App, these are among the objects that it applied.
    fn serves(self) -> impl Iterator<Item = &'a ApiBackend> {
        let namespace = self.namespace();
        self.site().api_backends.iter().filter(move |backend| match self {
            Self::Site(_) => true,
            Self::App(app, _) => {
                namespace.as_ref() == Some(&backend.namespace)
                    && app.applied().any(|object| backend.is(object))
            }
        })
    }

    /// Returns the requests that the API server would refuse outside the Site during the hold.
    pub(crate) fn cluster_dependencies(self) -> impl Iterator<Item = &'a PlanServed> {
        let site = self.site();
        let (name, namespaces) = (site.site.name_any(), site.site.namespace_names());
        let needed = self.serves().filter(|backend| backend.summary.refused);
        needed
            .filter(move |s| !s.is_confined_to(&name, &namespaces))
            .map(|backend| &backend.summary)
    }

    /// Returns the entry for this request. A release covers only namespaces and Apps.
    pub(crate) fn planned_for(self, spec: &DeletionRequestSpec) -> PlanEntity {
        let mut all = self.planned();
        if spec.deletes() {
            return all;
        }
        let is_named = |name: &String| spec.namespaces.as_ref().is_none_or(|it| it.contains(name));
        let is_owned = |name: &String| {
            let mut live = self.site().namespaces.iter().filter(|it| it.name_any() == *name);
            live.any(|it| it.labels().get(names::LABEL_SITE) == Some(&all.name))
        };
        all.namespaces.retain(|it| is_named(&it.name) && is_owned(&it.name));
        all.apps.retain(|app| is_named(&app.namespace) && is_owned(&app.namespace));
        let site = bare(&all.id, &all.name, &all.uid, &all.tenant);
        PlanEntity {
            namespaces: all.namespaces,
            apps: all.apps,
            priority: all.priority,
            outage: all.outage,
            ..site
        }
    }

    pub(crate) fn planned(self) -> PlanEntity {
        let is_lost = |d: &VolumeProtection| d.protection == Protection::None;
        let mut disks: Vec<VolumeProtection> =
            self.claims().filter_map(Claim::protection).collect();
        disks.sort_by_key(|d| (!is_lost(d), d.claim.clone()));
        let site = self.site();
        let status = site.site.status.as_ref();
        let outage = site.site.serving().and_then(|it| it.open_outage());
        let mut entity = PlanEntity {
            claims: count(self.claims().count()),
            unprotected: count(disks.iter().filter(|d| is_lost(d)).count()),
            disks,
            runs_on: self.expected_to_run(),
            scratch: self.workloads().filter(|w| w.scratch).map(HeldObject::path).collect(),
            finalizers: self
                .with_finalizers()
                .chain(&self.own_finalizers())
                .map(WithFinalizers::describe)
                .collect(),
            referenced_by: self.referrers(),
            remaining_claims: self.remaining_claims(),
            serves: self.serves().map(|backend| backend.summary.clone()).collect(),
            last_backup: status.and_then(|s| s.last_backup.clone()),
            last_drill: status.and_then(|s| s.last_drill.clone()),
            priority: site.site.spec.priority,
            outage: outage.map(|it| crate::kinds::format::displayed(&it.cause, MAX_OUTAGE_BYTES)),
            ..bare(
                &site.site.spec.id,
                self.meta().name.as_deref().unwrap_or_default(),
                &self.uid(),
                &site.site.spec.tenant.name,
            )
        };
        self.record_external(&mut entity);
        self.record_stored(&mut entity);
        let namespaces = site.namespaces.iter();
        let mut namespaces = namespaces
            .map(|n| NamespaceRef { name: n.name_any(), uid: n.uid().unwrap_or_default() });
        match self {
            Self::Site(_) => {
                if let Some(inventory) = status.and_then(|s| s.inventory.as_ref()) {
                    (entity.objects, entity.bytes) = (inventory.objects, inventory.bytes);
                }
                entity.loss = unrepaired_loss(&site.site);
                entity.namespaces = namespaces.collect();
                entity.namespaces.sort();
                let planned = |app: &App| PlanApp {
                    id: app.spec.id.clone(),
                    namespace: app.namespace().unwrap_or_default(),
                    name: app.name_any(),
                    uid: app.uid().unwrap_or_default(),
                };
                entity.apps = site.apps.iter().map(planned).collect();
                entity.apps.sort();
            }
            Self::App(app, _) => {
                let line = |o: &AppliedObject| {
                    format!("{} {} {} {}\n", o.api_version, o.kind, o.name, o.uid)
                };
                let mut lines: Vec<String> = app.applied().map(line).collect();
                lines.sort();
                let digest = digest_of(lines.concat().as_bytes());
                let name = self.namespace().unwrap_or_default();
                let uid = namespaces.find(|n| n.name == name).map(|n| n.uid).unwrap_or_default();
                entity.kind = TargetKind::App;
                entity.id.clone_from(&app.app.spec.id);
                entity.namespaces = vec![NamespaceRef { name, uid }];
                entity.site = Some(PlanSite { name: site.site.name_any(), uid: site.uid() });
                entity.objects = count(lines.len());
                entity.applied = Some(PlanApplied { count: entity.objects, digest });
                let manifests = app.app.spec.manifests.iter();
                entity.bytes = manifests.map(|m| m.to_string().len() as i64).sum();
            }
        }
        entity
    }
}
