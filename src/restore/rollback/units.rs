//! Plans a database and its PVCs as one unit, so that its status and its volumes come from one moment. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::facts::{Facts, original};
use crate::cluster::objects::disks::claim_record::former_claim;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::{Controller, Member, rules_of};
use crate::hold::operated::Operated;
use crate::journal::facts::Origin;
use crate::kinds::{RollbackPrimary, RollbackVolume};
use crate::restore::undo::databases::{deletion_of, owner_before_backup};

pub struct Unit<'a> {
    facts: &'a Facts,
    pub key: ObjectKey,
    /// Unset while the database does not exist.
    pub live: Option<&'a Operated>,
    pub volumes: Vec<&'a RollbackVolume>,
}

pub fn of<'a>(facts: &'a Facts, volumes: &'a [RollbackVolume]) -> Vec<Unit<'a>> {
    let mut by_key: BTreeMap<ObjectKey, Vec<&RollbackVolume>> = BTreeMap::new();
    for planned in volumes {
        // The plan still knows the owner after the PVC has been deleted.
        let recorded = || Controller::of(&original(planned)).map(|owner| owner.key);
        let key = facts.database_of(&planned.claim).or_else(recorded);
        if let Some(key) = key.filter(|key| rules_of(key).pods.is_some()) {
            by_key.entry(key).or_default().push(planned);
        }
    }

    let unit = |(key, volumes)| {
        let live = facts.operated.iter().find(|it| it.key == key);
        Unit { facts, key, live, volumes }
    };
    by_key.into_iter().map(unit).collect()
}

/// Returns the only distinct item.
fn only<T: Ord>(items: impl Iterator<Item = T>) -> Option<T> {
    let mut distinct: BTreeSet<T> = items.collect();
    distinct.pop_first().filter(|_| distinct.is_empty())
}

impl Unit<'_> {
    /// Returns the primary to write into the database's status, if any, or why it cannot get these volumes.
    pub fn primary(&self) -> Result<Option<RollbackPrimary>, String> {
        if self.live.is_some_and(|live| self.is_continued_by(live)) {
            return Ok(None);
        }
        let instance = self.last_primary().filter(|primary| self.instances().contains(primary));
        if let Some(live) = self.live.filter(|_| !self.facts.restore.spec.accept_data_loss)
            && let Some(why) = self.mismatch(live, instance.is_some())
        {
            let remedy = match self.facts.is_part_of_undo() {
                true => {
                    "If it was recreated, suspend its sync, delete it and undo again; the recycle bin keeps its volumes"
                }
                false => "Roll back all of its PVCs to one backup",
            };
            return Err(format!(
                "{} could lose committed data, because {why}. {remedy}. To go on anyway, add \
                 --accept-data-loss",
                self.key
            ));
        }
        Ok(instance.map(|instance| RollbackPrimary {
            database: self.key.to_string(),
            instance,
            previous: None,
        }))
    }

    fn mismatch(&self, live: &Operated, has_primary: bool) -> Option<String> {
        if rules_of(&self.key).replication.is_none() {
            let is_recreated = self.last_owner().is_some_and(|uid| uid != live.uid());
            let why =
                "it was recreated, and Reprieve cannot make its status fit the earlier volumes";
            return (is_recreated && self.volumes.len() > 1).then(|| why.to_owned());
        }

        let is_planned =
            |name: &str| self.volumes.iter().any(|it| split_claim(&it.claim).1 == name);
        if let Some(other) = live.claims().find(|name| !is_planned(name)) {
            return Some(format!("its PVC {other} would keep data from another time"));
        }
        (!has_primary)
            .then(|| "none of these volumes is known to be that of the primary".to_owned())
    }

    /// Whether the volumes are the live database's own, and its primary keeps those that it has.
    fn is_continued_by(&self, live: &Operated) -> bool {
        let is_replica = |planned: &RollbackVolume| {
            let member = self.member(&original(planned));
            member.zip(live.primary()).is_some_and(|(member, primary)| member.instance != primary)
        };
        self.last_owner().is_some_and(|uid| uid == live.uid())
            && self
                .volumes
                .iter()
                .all(|planned| planned.kept_volume.is_none() || is_replica(planned))
    }

    fn member(&self, claim: &Value) -> Option<Member> {
        Member::in_database(Controller { key: self.key.clone(), uid: String::new() }, claim)
    }

    fn instances(&self) -> BTreeSet<String> {
        self.volumes.iter().filter_map(|it| Some(self.member(&original(it))?.instance)).collect()
    }

    fn volume(&self, planned: &RollbackVolume) -> Option<&Value> {
        self.facts.volumes.get(planned.volume.as_ref()?)
    }

    /// Returns the PVC that has had the planned volume last.
    fn last_claim(&self, planned: &RollbackVolume) -> Option<Value> {
        let volume = self.volume(planned)?;
        let live = self.facts.claims.get(&planned.claim);
        let bound = live.filter(|live| self.facts.volume_of(live) == Some(volume));
        Some(bound.cloned().unwrap_or_else(|| former_claim(volume)))
    }

    /// Returns the UID of each volume's last owner, as far as it is known.
    fn owners(&self) -> impl Iterator<Item = Option<String>> {
        self.volumes.iter().map(|it| Some(Controller::of(&self.last_claim(it)?)?.uid))
    }

    fn last_owner(&self) -> Option<String> {
        only(self.owners()).flatten()
    }

    /// Returns the instance that was the primary at the time of the planned data.
    fn last_primary(&self) -> Option<String> {
        let history = &self.facts.history.versions;
        if self.volumes.iter().all(|planned| planned.volume.is_none()) {
            let saved = history.iter().find(|it| it.origin == Origin::Backup && it.key == self.key);
            return match saved
                .or_else(|| owner_before_backup(&self.facts.history, &self.volumes[0].claim))
            {
                Some(saved) => saved.roles.as_ref()?.primary.clone(),
                None => only(self.instances().into_iter()),
            };
        }

        // The owner has gone on after a rollback has replaced these volumes.
        let is_replaced = self
            .volumes
            .iter()
            .filter_map(|it| self.volume(it))
            .any(|it| Volume::of(it).is_replaced);
        let owner = only(self.owners())?.filter(|_| !is_replaced);
        if let Some(deleted) = owner.and_then(|uid| deletion_of(history, &uid)) {
            return deleted.roles.as_ref()?.primary.clone();
        }

        // The recorded labels miss a failover while Reprieve was down, so a user must confirm them.
        let is_unconfirmed = self.facts.is_part_of_undo()
            && self.live.is_some()
            && !self.facts.restore.spec.accept_data_loss;
        if is_unconfirmed && self.instances().len() > 1 {
            return None;
        }
        let members = self.volumes.iter().filter_map(|it| self.member(&self.last_claim(it)?));
        only(members.filter(|member| member.is_labelled_primary).map(|member| member.instance))
    }
}
