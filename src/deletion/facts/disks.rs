//! Which disks, and snapshots in the storage, a hold keeps and a release gives back. Pure.
//!
//! Of a Site all. Of an App what may go with it, and that is more than is written anywhere: operators
//! make claims for a custom resource, tie them to nothing, and delete them when it goes.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use super::SiteFacts;
use super::entity::LiveEntity;
use super::workload::{Claim, HeldKind, HeldObject};
use crate::api::AppliedObject;
use crate::cluster::objects::disks::volumes::is_made_by;

impl<'a> LiveEntity<'a> {
    /// The claims whose disks its hold keeps. Of an App: its own, and in doubt those that are no other
    /// App's. Whoever runs something for an object of the App may delete claims that nothing ties to it.
    pub(crate) fn claims(self) -> impl Iterator<Item = &'a Claim> {
        self.claims_told().map(|(claim, _)| claim)
    }

    /// These claims, and of each whether it surely is its own.
    fn claims_told(self) -> impl Iterator<Item = (&'a Claim, bool)> {
        let (own, site) = (self.own(), self.site());
        let namespace = self.namespace().unwrap_or_default();
        let others = self.others();
        let has_custom = matches!(self, Self::App(app, _) if app.applied().any(is_custom));
        site.claims.iter().filter_map(move |claim| {
            let Some(own) = &own else { return Some((claim, true)) };
            if claim.namespace() != namespace {
                return None;
            }
            let has = |held: &&HeldObject| {
                let mut templates = held.claim_templates.iter();
                claim.owners.iter().any(|owner| owner.uid == held.exact.uid)
                    || held.namespace.as_deref() == Some(&*namespace)
                        && templates.any(|t| is_made_by(claim.short_name(), t, &held.exact.name))
            };
            let above = site.held.iter().filter(has);
            let above = above.flat_map(|held| held.owners.iter().chain([&held.exact.uid]));
            // All that it may go with.
            let with: Vec<&str> =
                claim.owners.iter().map(|o| &o.uid).chain(above).map(String::as_str).collect();
            let itself = claim.exact.uid.as_str();
            let sure = own.contains(itself) || with.iter().any(|uid| own.contains(uid));
            let anothers = others.contains(itself) || with.iter().any(|uid| others.contains(uid));
            let doubtful = !anothers && (has_custom || with.iter().any(|uid| site.may_go(uid)));
            (sure || doubtful).then_some((claim, sure))
        })
    }

    /// The volumes, and contents of snapshots, that its hold keeps. Of an App: those of its claims, and of
    /// VolumeSnapshots that are its own, or in doubt no other App's.
    pub(crate) fn disks(self) -> impl Iterator<Item = &'a HeldObject> {
        self.disks_told().map(|(disk, _)| disk)
    }

    /// The disks that get their former policy back when it is released, if they were kept for it. Not those
    /// that would go then: their claim, or VolumeSnapshot, is being deleted. Of an App all in its namespace;
    /// once another one was purged there, only what surely is its own.
    pub(crate) fn disks_to_release(
        self,
        other_purged: bool,
    ) -> impl Iterator<Item = &'a HeldObject> {
        let (sure, all) = match other_purged {
            true => (Some(self.disks_told()), None),
            false => (None, Some(self.disks_around())),
        };
        let sure = sure.into_iter().flatten().filter(|(_, sure)| *sure).map(|(disk, _)| disk);
        sure.chain(all.into_iter().flatten()).filter(|disk| !disk.going)
    }

    /// Every disk, and content of a snapshot, in its namespace; of a Site in all of them.
    fn disks_around(self) -> impl Iterator<Item = &'a HeldObject> {
        let (namespace, site) = (self.namespace(), self.site());
        let contents = site.held.iter().filter(|h| h.kind == HeldKind::SnapshotContent);
        let all = site.claims.iter().map(|claim| (claim.namespace(), claim.volume()));
        let contents = contents.map(|h| (h.namespace.as_deref().unwrap_or_default(), Some(h)));
        let here = move |of: &str| namespace.as_deref().is_none_or(|namespace| namespace == of);
        all.chain(contents).filter_map(move |(of, disk)| disk.filter(|_| here(of)))
    }

    /// These disks, and of each whether it surely is its own.
    fn disks_told(self) -> impl Iterator<Item = (&'a HeldObject, bool)> {
        let (own, namespace, others) = (self.own(), self.namespace(), self.others());
        let site = self.site();
        let told: Vec<(&Claim, bool)> = self.claims_told().collect();
        let claims: BTreeMap<&str, bool> =
            told.iter().map(|(claim, sure)| (claim.name.as_str(), *sure)).collect();
        let contents = site.held.iter().filter(|h| h.kind == HeldKind::SnapshotContent);
        let contents = contents.filter_map(move |content| {
            let Some(own) = &own else { return Some((content, true)) };
            let of = content.claim.as_deref().and_then(|claim| claims.get(claim));
            let with = || content.owners.iter().map(String::as_str).chain(content.snapshot_uid());
            let sure = of == Some(&true) || with().any(|uid| own.contains(uid));
            let anothers = with().any(|uid| others.contains(uid));
            let owned = content.owners.iter().any(|uid| site.may_go(uid));
            let doubtful = of.is_some() || !anothers && owned;
            (content.namespace == namespace && (sure || doubtful)).then_some((content, sure))
        });
        let volumes = told.into_iter().filter_map(|(claim, sure)| Some((claim.volume()?, sure)));
        volumes.chain(contents)
    }

    /// What would be lost with it of disks, and of snapshots in the storage, in words, and what to do
    /// about the first of it.
    pub fn unretained(self) -> Option<String> {
        if let Some(claim) = self.claims().find(|c| !c.is_retained()) {
            return Some(format!(
                "the disk of claim {} would be deleted: set its volume's persistentVolumeReclaimPolicy to Retain",
                claim.name
            ));
        }
        let content = self.disks().find(|h| !h.is_retained())?;
        Some(format!(
            "{} would be deleted, and the snapshot with it: set its deletionPolicy to Retain",
            content.describe()
        ))
    }

    /// UIDs of what the other Apps of its Site have applied.
    pub(super) fn others(self) -> BTreeSet<&'a str> {
        let uid = self.uid();
        let apps = self.site().apps.iter().filter(|app| app.uid().as_deref() != Some(&*uid));
        let objects = apps.filter_map(|app| app.status.as_ref()).flat_map(|status| &status.objects);
        objects.map(|object| object.uid.as_str()).collect()
    }
}

impl SiteFacts {
    /// Whether an object of this UID may go with others, as far as known: not a workload without owners.
    fn may_go(&self, uid: &str) -> bool {
        !self.held.iter().any(|h| h.exact.uid == uid && h.owners.is_empty())
    }
}

/// Whether an object is of a kind that somebody has added to the cluster, and acts upon.
pub(super) fn is_custom(object: &AppliedObject) -> bool {
    let group = object.api_version.split_once('/').map_or("", |(group, _)| group);
    group.contains('.') && !group.ends_with(".k8s.io")
}

#[cfg(test)]
#[path = "disks_tests.rs"]
mod tests;
