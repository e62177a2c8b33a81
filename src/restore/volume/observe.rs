//! Reads the facts about one PVC.

use serde_json::Value;

use super::decide::choose;
use super::facts::{Cluster, Facts, LiveClaim, Operation, Source, Stop, Wanted};
use super::provider::{Provider, readable};
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::warnings::lost_disk;
use crate::data::supply::{Supply, matches};
use crate::data::volumes;
use crate::hold::volumes::bound_to;
use crate::kinds::{ClaimResult, ClaimSource, SiteHistory, Time};
use crate::snapshots::api;
use crate::snapshots::objects::{class_of, provision_from};
use crate::store::catalogue::sets::Mixed;
use crate::store::{CatalogueEntry, CataloguedData, Mark, Repository, Safety};

impl Provider<'_> {
    /// Reads what is needed to judge the PVC `live`, which has the target's name.
    pub async fn observe_existing(
        &self,
        wanted: Wanted,
        live: Option<&Value>,
    ) -> Result<Facts, Stop> {
        let entries = self.entries().await?;
        let mut facts = Facts::new(
            wanted,
            entries.as_deref().unwrap_or_default(),
            self.site_id,
            self.ctx.now(),
        );
        facts.backup.unreadable = entries.as_ref().err().cloned();
        let Facts { wanted, backup, .. } = &facts;
        let volume = match &wanted.volume {
            Some(name) if wanted.operation != Operation::Drill => {
                volumes::volume(self.ctx, name).await?
            }
            _ => None,
        };
        let mut live = match live {
            Some(live) => {
                let is_its = volume
                    .as_ref()
                    .filter(|it| it["spec"]["claimRef"]["uid"] == live["metadata"]["uid"]);
                let bound = match is_its {
                    Some(volume) => Some(volume.clone()),
                    None => bound_to(self.ctx, live).await?,
                };
                Some(LiveClaim::of(live, bound.as_ref(), &self.owner.uid))
            }
            None => None,
        };
        let mut cluster = Cluster { has_movers: self.movers.is_some(), ..Cluster::default() };
        // A volume that this Restore has provisioned is not lost, and an undo binds only what the bin has.
        let is_new = |it: &ClaimResult| {
            matches!(it.source, ClaimSource::Store | ClaimSource::Snapshot)
                || it.source.starts_empty()
        };
        if let Some(live) = live
            .as_mut()
            .filter(|it| !self.options.trusts_volume_name && !it.restored.iter().any(is_new))
            && let Some(bound) = &live.volume
        {
            live.disk_error = lost_disk(&self.ctx.client, &wanted.target, &bound.name).await?;
            cluster.unreachable = self.unreachable(vec![bound]).await?;
        }
        if volume.is_some() && backup.volume_uid.is_none() && backup.cluster.is_some() {
            cluster.id = Some(self.ctx.cluster_id().await?.to_string());
        }
        if wanted.controller.is_some() {
            let classes = api::classes(&self.ctx.client).await?.unwrap_or_default();
            let drivers = classes.iter().filter_map(|class| class["driver"].as_str());
            cluster.snapshot_drivers =
                drivers.filter(|it| class_of(it, &classes).is_ok()).map(str::to_owned).collect();
        }
        let volume = volume.as_ref().map(Volume::of);
        Ok(Facts { options: self.options.clone(), live, volume, cluster, ..facts })
    }

    /// Reads the facts for a PVC that is to be created from `manifest`. It writes nothing.
    pub async fn observe(
        &self,
        wanted: Wanted,
        live: Option<&Value>,
        manifest: &Value,
    ) -> Result<Facts, Stop> {
        let mut facts = self.observe_existing(wanted, live).await?;
        let (all, spec) =
            (self.index.get(&self.ctx.client, &self.owner.uid).await?, &manifest["spec"]);
        let is_other =
            |it: &&Volume| Some(&it.name) != facts.wanted.volume.as_ref() && !it.is_temporary;
        facts.cluster.others =
            all.of(Some(&facts.wanted.target)).iter().filter(is_other).cloned().collect();
        // The recycle bin works without a backup, and without the store.
        if !facts.cluster.others.is_empty() && self.locations.iter().any(|it| !it.is_empty()) {
            let history = self.history().await?;
            facts.cluster.others.retain(|it| it.is_of_history(&history));
        }
        let unreachable =
            self.unreachable(facts.volume.iter().chain(&facts.cluster.others).collect()).await?;
        facts.cluster.unreachable.extend(unreachable);
        // Most restores end here, and need nothing else.
        if choose(&facts).is_ok_and(|it| it.source == Source::Original) && !facts.backup.has_data()
        {
            return Ok(facts);
        }
        let (class, unbound) = (api::class_for(&self.ctx.client, spec).await?, all.of(None));
        let saved = facts
            .wanted
            .volume
            .as_deref()
            .or_else(|| facts.backup.copy.as_ref()?.volume.as_deref());
        let recorded =
            self.manifest(&facts.wanted.claim, saved).await?.map(|(it, _)| Volume::of(&it));
        let known = recorded.iter().chain(all.of(Some(&facts.wanted.claim)));
        let class = class.map(|it| known.fold(it, Class::judged_by));
        let (mut cloned, mut empty) = (manifest.clone(), spec.clone());
        provision_from(&mut cloned, "", facts.backup.snapshot.as_ref().and_then(|it| it.bytes));
        empty["dataSource"].take();
        let available = unbound.iter().find(|it| matches(it, &cloned["spec"], class.as_ref()));
        facts.cluster.available = available.map(|it| it.name.clone());
        facts.cluster.supply = Supply::of(&empty, class.as_ref(), unbound);
        facts.cluster.class = spec["storageClassName"].as_str().map(str::to_owned);
        facts.cluster.storage_class = class;
        if facts.volume.is_none() && facts.wanted.operation == Operation::Restore {
            facts.recorded = self.recorded(&facts, &all).await?;
            let recorded = facts.recorded.as_ref().map(|it| Volume::of(&it.manifest));
            facts.cluster.unreachable.extend(self.unreachable(recorded.iter().collect()).await?);
        }
        if let Some(copy) = facts.backup.copy.as_ref().filter(|_| self.movers.is_some()) {
            let repository = Repository::new(self.site_id, &copy.generation);
            facts.is_damaged =
                readable(self.store.has_mark(&repository, Mark::Damaged).await)? == Ok(true);
            facts.is_filling = self.fills.contains(&facts.wanted.target)
                || volumes::has_begun(self.ctx, &self.transfer(&facts.wanted.target, copy)).await?;
            if !facts.is_filling
                && matches!(readable(self.store.data_key(&repository).await)?, Ok(None))
            {
                facts.missing_key = Some(repository.describe_missing_key());
            }
        }
        if matches!(choose(&facts), Err(Stop::Failed(..))) {
            facts.other_backup = self.other_backup(&facts).await?;
        }
        Ok(facts)
    }

    async fn unreachable(&self, volumes: Vec<&Volume>) -> Result<Vec<String>, Stop> {
        let mut names = vec![];
        for volume in volumes {
            if self.index.is_unreachable(&self.ctx.client, volume).await? {
                names.push(volume.name.clone());
            }
        }
        Ok(names)
    }

    /// Returns the history to which the backup belongs.
    pub async fn history(&self) -> Result<SiteHistory, Stop> {
        let lineage = readable(self.store.lineage(self.site_id, None).await)?.unwrap_or_default();
        let entries = self.entries().await?.as_deref().unwrap_or_default();
        Ok(entries.first().map_or_else(|| lineage.current(), |entry| lineage.of(entry.time)))
    }

    /// Finds the newest backup with other data of the PVC. A later copy in the same generation
    /// would share any damage, but an earlier one may not.
    pub(super) async fn other_backup(&self, facts: &Facts) -> Result<Option<(String, Time)>, Stop> {
        let (claim, backup) = (&facts.wanted.claim, &facts.backup);
        let history = self.history().await?;
        let has_other = |entry: &CatalogueEntry| {
            let is_other = |other: &CataloguedData| {
                let has_failed = facts.is_damaged
                    || facts.failed.iter().any(|(it, _)| matches!(it, Source::Store(_)));
                backup.copy.as_ref().is_none_or(|it| {
                    it.generation != other.generation || has_failed && other.time < it.time
                })
            };
            let is_new =
                |handle: &String| backup.snapshot.as_ref().is_none_or(|it| it.handle != *handle);
            entry.backup != backup.name
                && history.owns(entry.time)
                && entry.safety != Some(Safety::Volumes)
                && entry.mixed(claim) == Mixed::default()
                && (backup.mixed != Mixed::default() && entry.has_data_of(claim)
                    || entry.copy_of(claim).is_some_and(is_other)
                    || entry.own_snapshot_of(claim).is_some_and(|it| is_new(&it.handle)))
        };
        let newest =
            async { self.store.site_catalogue(self.site_id).await?.newest(has_other).await };
        Ok(readable(newest.await)?.unwrap_or_default().map(|entry| (entry.backup, entry.time)))
    }
}
