//! Selects the volumes and snapshot contents that a hold retains and a release reverts. Pure.
//!
//! A hold on a Site retains all of them. A hold on an App retains those that may be deleted with
//! the App. Owner references do not show all of these, because some operators create unowned PVCs
//! for a custom resource and delete them with it.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use super::SiteFacts;
use super::entity::LiveEntity;
use crate::cluster::objects::disks::volumes::is_created_by;
use crate::hold::workload::{Claim, HeldKind, HeldObject};
use crate::kinds::AppliedObject;

impl<'a> LiveEntity<'a> {
    /// Returns the PVCs whose volumes the hold retains. For an App, these are its own and, in case
    /// of doubt, those that belong to no other App. An operator that serves one of the App's
    /// objects may delete PVCs that have no owner reference.
    pub(crate) fn claims(self) -> impl Iterator<Item = &'a Claim> {
        self.claims_with_certainty().map(|(claim, _)| claim)
    }

    /// Names the PVCs that an App's StatefulSets have created. The purge deletes only what the App has applied.
    pub(crate) fn remaining_claims(self) -> Vec<String> {
        let Some(own) = self.own_uids() else { return vec![] };
        let remains = |claim: &Claim| {
            !own.contains(claim.precondition.uid.as_str())
                && claim.owners.iter().all(|it| it.kind == "StatefulSet")
        };
        let all = self
            .claims_with_certainty()
            .filter(|(claim, is_certain)| *is_certain && remains(claim));
        all.map(|(claim, _)| claim.name.clone()).collect()
    }

    /// Returns the PVCs of [`Self::claims`], each with whether it certainly belongs to the entity.
    fn claims_with_certainty(self) -> impl Iterator<Item = (&'a Claim, bool)> {
        let (own, site) = (self.own_uids(), self.site());
        let namespace = self.namespace().unwrap_or_default();
        let others = self.other_apps_uids();
        let has_custom = matches!(self, Self::App(app, _) if app.applied().any(is_custom));
        site.claims.iter().filter_map(move |claim| {
            let Some(own) = &own else { return Some((claim, true)) };
            if claim.namespace() != namespace {
                return None;
            }
            let has = |held: &&HeldObject| {
                let mut templates = held.claim_templates.iter();
                claim.owners.iter().any(|owner| owner.uid == held.precondition.uid)
                    || held.namespace.as_deref() == Some(&*namespace)
                        && templates
                            .any(|t| is_created_by(claim.short_name(), t, &held.precondition.name))
            };
            let ancestors = site.held.iter().filter(has);
            let ancestors =
                ancestors.flat_map(|held| held.owners.iter().chain([&held.precondition.uid]));
            // Collect the UIDs of all objects whose deletion may delete this PVC.
            let owner_uids: Vec<&str> =
                claim.owners.iter().map(|o| &o.uid).chain(ancestors).map(String::as_str).collect();
            let itself = claim.precondition.uid.as_str();
            let certain = own.contains(itself) || owner_uids.iter().any(|uid| own.contains(uid));
            let of_other_app =
                others.contains(itself) || owner_uids.iter().any(|uid| others.contains(uid));
            let doubtful = !of_other_app
                && (has_custom || owner_uids.iter().any(|uid| site.may_be_collected(uid)));
            (certain || doubtful).then_some((claim, certain))
        })
    }

    /// Returns the volumes and snapshot contents that the hold retains. For an App, these belong to
    /// its PVCs, to its VolumeSnapshots and, in case of doubt, to VolumeSnapshots of no other App.
    pub(crate) fn disks(self) -> impl Iterator<Item = &'a HeldObject> {
        self.disks_with_certainty().map(|(disk, _)| disk)
    }

    /// Returns the volumes whose original policy a release reverts, if this request retained them.
    ///
    /// For an App, covers its whole namespace. After another App in that namespace was purged,
    /// covers only volumes that certainly belong to this App.
    pub(crate) fn disks_to_release(
        self,
        other_purged: bool,
    ) -> impl Iterator<Item = &'a HeldObject> {
        let (certain, all) = match other_purged {
            true => (Some(self.disks_with_certainty()), None),
            false => (None, Some(self.disks_in_namespaces())),
        };
        let certain =
            certain.into_iter().flatten().filter(|(_, certain)| *certain).map(|(disk, _)| disk);
        certain.chain(all.into_iter().flatten())
    }

    /// Returns all volumes and snapshot contents in an App's namespace, or in a Site's namespaces.
    fn disks_in_namespaces(self) -> impl Iterator<Item = &'a HeldObject> {
        let (namespace, site) = (self.namespace(), self.site());
        let contents = site.held.iter().filter(|h| h.kind == HeldKind::SnapshotContent);
        let all = site.claims.iter().map(|claim| (claim.namespace(), claim.volume()));
        let contents = contents.map(|h| (h.namespace.as_deref().unwrap_or_default(), Some(h)));
        let here = move |of: &str| namespace.as_deref().is_none_or(|namespace| namespace == of);
        all.chain(contents).filter_map(move |(of, disk)| disk.filter(|_| here(of)))
    }

    /// Returns the retained volumes, each with whether it certainly belongs to the entity.
    fn disks_with_certainty(self) -> impl Iterator<Item = (&'a HeldObject, bool)> {
        let (own, namespace, others) = (self.own_uids(), self.namespace(), self.other_apps_uids());
        let site = self.site();
        let owned_claims: Vec<(&Claim, bool)> = self.claims_with_certainty().collect();
        let claims: BTreeMap<&str, bool> =
            owned_claims.iter().map(|(claim, certain)| (claim.name.as_str(), *certain)).collect();
        let contents = site.held.iter().filter(|h| h.kind == HeldKind::SnapshotContent);
        let contents = contents.filter_map(move |content| {
            let Some(own) = &own else { return Some((content, true)) };
            let of = content.claim.as_deref().and_then(|claim| claims.get(claim));
            let owner_uids =
                || content.owners.iter().map(String::as_str).chain(content.snapshot_uid());
            let certain = of == Some(&true) || owner_uids().any(|uid| own.contains(uid));
            let of_other_app = owner_uids().any(|uid| others.contains(uid));
            let owned = content.owners.iter().any(|uid| site.may_be_collected(uid));
            let doubtful = of.is_some() || !of_other_app && owned;
            (content.namespace == namespace && (certain || doubtful)).then_some((content, certain))
        });
        let volumes = owned_claims
            .into_iter()
            .filter_map(|(claim, certain)| Some((claim.volume()?, certain)));
        volumes.chain(contents)
    }

    /// Describes the first volume or snapshot that a purge would destroy, and how to retain it.
    pub fn unretained(self) -> Option<String> {
        if let Some(claim) = self.claims().find(|c| !c.is_retained()) {
            return Some(format!(
                "the volume of PVC {} would be deleted; set its persistentVolumeReclaimPolicy to \
                 Retain",
                claim.name
            ));
        }
        let content = self.disks().find(|h| !h.is_retained())?;
        Some(format!(
            "{} and its snapshot would be deleted; set its deletionPolicy to Retain",
            content.describe()
        ))
    }

    /// Returns the UIDs of the objects that the other Apps of the Site have applied.
    pub(super) fn other_apps_uids(self) -> BTreeSet<&'a str> {
        let uid = self.uid();
        let apps = self.site().apps.iter().filter(|app| app.uid().as_deref() != Some(&*uid));
        let objects = apps.filter_map(|app| app.status.as_ref()).flat_map(|status| &status.objects);
        objects.map(|object| object.uid.as_str()).collect()
    }
}

impl SiteFacts {
    /// Whether this object may be garbage collected. Only known workloads without owners are safe.
    fn may_be_collected(&self, uid: &str) -> bool {
        !self.held.iter().any(|h| h.precondition.uid == uid && h.owners.is_empty())
    }
}

/// Whether an object is a custom resource, which an operator may act on.
pub(super) fn is_custom(object: &AppliedObject) -> bool {
    let group = object.api_version.split_once('/').map_or("", |(group, _)| group);
    group.contains('.') && !group.ends_with(".k8s.io")
}

#[cfg(test)]
#[path = "disks_tests.rs"]
mod tests;
