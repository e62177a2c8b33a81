//! Treats a replicated database and its PVCs as one unit: it gets the volumes that it had last,
//! and the status that it had with them. Pure.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Member, Roles, rules_of};
use crate::hold::operated::Described;
use crate::journal::facts::{Entries, Origin, Version};
use crate::kinds::Time;

/// How long after the deletion of an owner an undo waits for that of its PVCs.
const COLLECTION_SECONDS: i64 = 120;

/// An existing PVC of a replicated database.
#[derive(Clone, Debug)]
pub struct LiveMember {
    pub key: ObjectKey,
    member: Member,
    volume: Option<String>,
    is_deleting: bool,
}

impl LiveMember {
    pub fn of(claim: &Value) -> Option<Self> {
        Some(Self {
            member: Member::of(claim)?,
            key: ObjectKey::of(claim)?,
            volume: claim["spec"]["volumeName"].as_str().map(str::to_owned),
            is_deleting: !claim["metadata"]["deletionTimestamp"].is_null(),
        })
    }
}

/// Whether the journal's versions of this object can tell a database's primary.
pub fn is_evidence(key: &ObjectKey) -> bool {
    key.is_pvc() || rules_of(key).replication.is_some()
}

/// Returns the last state of the deleted database with this UID.
pub fn deletion_of<'a>(versions: &'a [Version], uid: &str) -> Option<&'a Version> {
    versions.iter().find(|it| it.origin == Origin::Deletion && it.instance.uid == uid)
}

/// Returns the deleted database that had the volume of a PVC before a backup. A restore takes its
/// safety backup before it creates the database, so the volume was then as that one had left it.
pub fn owner_before_backup<'a>(history: &'a Entries, claim: &str) -> Option<&'a Version> {
    let versions = &history.versions;
    let saved =
        versions.iter().find(|it| it.origin == Origin::Backup && it.key.claim_name() == claim)?;
    let deleted = versions.iter().rfind(|it| {
        it.origin == Origin::Deletion && it.volume == saved.volume && it.seen <= saved.seen
    })?;

    let is_last = history.gaps_after(deleted).all(|gap| gap.from > saved.seen);
    deletion_of(versions, &deleted.member.as_ref()?.owner.uid).filter(|_| is_last)
}

/// Returns a PVC that is about to be deleted with its owner. An undo would not include it yet.
pub fn awaiting_collection<'a>(
    versions: &[Version],
    live: &'a [LiveMember],
    now: Time,
) -> Option<&'a ObjectKey> {
    let is_doomed = |claim: &&LiveMember| {
        let owner = deletion_of(versions, &claim.member.owner.uid);
        owner.is_some_and(|owner| now.seconds_since(owner.seen) < COLLECTION_SECONDS)
    };
    live.iter().filter(|claim| !claim.is_deleting).find(is_doomed).map(|claim| &claim.key)
}

/// Returns the volumes of the declared replicas that have left while another one has kept its volume
/// throughout the period, and serves.
pub fn retired_replicas(
    described: &[Described],
    versions: &[Version],
    volumes: &HashMap<String, Volume>,
) -> HashSet<String> {
    let deleted = || versions.iter().filter(|it| it.key.is_pvc() && it.origin != Origin::Backup);
    let is_retired = |claim: &&Version| {
        let has_survived = |peer: String| {
            deleted().all(|it| it.key.claim_name() != peer)
                && volumes.values().any(|it| {
                    it.is_bound && it.claim.as_ref() == Some(&peer) && it.created < Some(claim.seen)
                })
        };
        let is_in_use =
            claim.volume.iter().any(|name| volumes.get(name).is_some_and(|it| it.is_bound));
        !is_in_use
            && described
                .iter()
                .flat_map(|it| it.serving_peers(&claim.key.claim_name()))
                .any(has_survived)
    };
    deleted().filter(is_retired).filter_map(|it| it.volume.clone()).collect()
}

pub struct Databases<'a> {
    /// The result of [`retired_replicas`].
    retired: &'a HashSet<String>,
    versions: &'a [Version],
    /// The versions of the databases' bound PVCs, oldest first.
    claims: Vec<(&'a Version, &'a Member)>,
    live: &'a [LiveMember],
    volumes: &'a HashMap<String, Volume>,
}

impl<'a> Databases<'a> {
    pub fn new(
        versions: &'a [Version],
        live: &'a [LiveMember],
        volumes: &'a HashMap<String, Volume>,
        retired: &'a HashSet<String>,
    ) -> Self {
        let bound = versions.iter().filter(|it| it.volume.is_some());
        let mut claims: Vec<_> = bound.filter_map(|it| Some((it, it.member.as_ref()?))).collect();
        claims.sort_by_key(|(claim, _)| claim.seen);
        Self { retired, versions, claims, live, volumes }
    }

    /// Returns the PVCs that have had the volume of this one, oldest first.
    fn history(&self, claim: &Version) -> impl Iterator<Item = (&'a Version, &'a Member)> {
        self.claims.iter().copied().filter(|(other, _)| other.volume == claim.volume)
    }

    fn is_in_use(&self, claim: &Version) -> bool {
        self.live.iter().any(|live| live.volume == claim.volume)
    }

    /// Whether the database has gone on without the volume of this PVC, whose data is thus outdated.
    pub fn is_retired(&self, claim: &Version) -> bool {
        let Some((last, member)) = self.history(claim).last().filter(|_| !self.is_in_use(claim))
        else {
            return claim.volume.iter().any(|it| self.retired.contains(it));
        };

        let is_replaced = |name: &String| self.volumes.get(name).is_some_and(|it| it.is_replaced);
        let had_successor = self.claims.iter().any(|(later, its)| {
            later.key == last.key
                && its.owner == member.owner
                && later.seen > last.seen
                && !later.volume.iter().any(is_replaced)
        });
        let serves_without_it = self.live.iter().any(|live| {
            let is_other_primary =
                live.member.is_labelled_primary && live.member.instance != member.instance;
            live.member.owner == member.owner
                && !live.is_deleting
                && (live.key == last.key || is_other_primary)
        });
        // A database that has lost all its PVCs lists no instances.
        let omits_it = |roles: &Roles| {
            roles.primary.iter().any(|primary| roles.instances.contains(primary))
                && !roles.instances.contains(&member.instance)
        };
        let owner = deletion_of(self.versions, &member.owner.uid);

        had_successor || serves_without_it || owner.iter().flat_map(|it| &it.roles).any(omits_it)
    }

    /// Corrects versions that were chosen name by name. The PVC that a database lost first says
    /// which database is meant, because an empty replacement has the same name.
    pub fn as_units(&self, chosen: &[&'a Version]) -> Vec<&'a Version> {
        let first_claim = |owner: &ObjectKey| {
            let is_its = |claim: &&&Version| {
                claim.volume.is_some()
                    && claim.member.iter().any(|member| member.owner.key == *owner)
            };
            chosen.iter().filter(is_its).min_by_key(|claim| claim.seen)
        };
        let owners = |claim: &Version| -> HashSet<&str> {
            self.history(claim).map(|(_, member)| member.owner.uid.as_str()).collect()
        };

        let correct = |version: &'a Version| match (&version.member, &version.roles) {
            (Some(member), _) if let Some(first) = first_claim(&member.owner.key) => {
                (!owners(first).is_disjoint(&owners(version))).then_some(version)
            }
            (_, Some(_)) if let Some(first) = first_claim(&version.key) => {
                self.last_owner(first, version)
            }
            _ => Some(version),
        };
        chosen.iter().copied().filter_map(correct).collect()
    }

    /// Returns the version of a database whose status fits the volume of this PVC, if there is one.
    fn last_owner(&self, claim: &Version, chosen: &'a Version) -> Option<&'a Version> {
        let (_, member) = self.history(claim).last()?;
        // The restore itself checks the primary of a version from a backup.
        let is_harmless = chosen.origin == Origin::Backup || self.is_in_use(claim);
        deletion_of(self.versions, &member.owner.uid).or(is_harmless.then_some(chosen))
    }
}
