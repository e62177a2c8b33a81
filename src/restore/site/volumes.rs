//! Checks that the PVCs of a site have their data, and records those that do not on the Site.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::untyped;
use crate::cluster::{is_not_found, patch_site_status};
use crate::hold::volumes as held;
use crate::hold::write::apply_edit;
use crate::kinds::{
    ClaimContent, Reason, RestoreFailure, RestoredVolume, Site, VolumeSource, names,
};
use crate::restore::archive::Item;
use crate::restore::archive::claims::ClaimPolicy;
use crate::restore::archive::index::notice;
use crate::restore::archive::plan::Plan;
use crate::restore::job::Job;
use crate::restore::objects::volumes::wanted;
use crate::restore::objects::{ObjectWriter, WriteError, WriteOutcome, Written};
use crate::restore::volume::Provider;
use crate::restore::volume::decide::present;
use crate::restore::volume::facts::{Facts, Stop, Wanted};
use crate::restore::volume::wording::{other_data, other_data_advice};

/// The maximum number of missing volumes that a Site lists.
const MAX_LISTED: usize = 100;

fn recorded(site: &Site) -> &[RestoredVolume] {
    site.status.as_ref().map_or(&[], |status| &status.missing_volumes)
}

fn is_same_volume(a: &RestoredVolume, b: &RestoredVolume) -> bool {
    a.claim == b.claim && a.volume == b.volume
}

/// Whether a PVC is in a namespace that was not lost.
fn is_in_use(plan: &Plan, key: &ObjectKey) -> bool {
    plan.is_in_running_part(key) || plan.shares_namespaces
}

/// Reads the facts about a PVC that may exist. `since` is the start of this Restore.
async fn observe(
    provider: &Provider<'_>,
    plan: &Plan,
    key: &ObjectKey,
    live: Option<&Value>,
    since: &str,
) -> Result<Facts, Stop> {
    // An unfinished earlier Restore may have created the PVC.
    let since =
        if is_in_use(plan, key) && !plan.claims.was_empty(&key.claim_name()) { since } else { "" };
    let mut facts =
        provider.observe_existing(Wanted { controller: None, ..wanted(plan, key) }, live).await?;
    facts
        .live
        .iter_mut()
        .for_each(|it| it.is_ours = live.is_some_and(|live| created_by_us(live, since)));
    Ok(facts)
}

/// Retains the volume of a PVC that is being deleted, and describes it. Such a PVC is never restored,
/// because it is gone as soon as its Pods stop.
pub async fn terminating(
    provider: &Provider<'_>,
    site: &str,
    key: &ObjectKey,
    live: &Value,
) -> Result<Option<String>, Stop> {
    if live["metadata"]["deletionTimestamp"].is_null() {
        return Ok(None);
    }
    let Some(volume) = held::bound_to(provider.ctx, live).await? else {
        return Ok(Some("the PVC is being deleted; restore again when it is gone".to_owned()));
    };
    if let Some(edit) = held::retain(&volume, live, site, provider.site_id) {
        apply_edit(provider.ctx, &edit).await?;
    }
    let name = volume["metadata"]["name"].as_str().unwrap_or_default();
    Ok(Some(held::describe_terminating(&[(&key.claim_name(), name)], provider.site_id)))
}

/// Checks a live PVC against the plan. Returns `None` if it has its original volume, and a notice if the
/// restore may continue with another one.
pub async fn check(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    key: &ObjectKey,
    live: &Value,
) -> Result<Option<String>, Stop> {
    if let Some(why) = terminating(writer.provider(), &plan.index.site_key.name, key, live).await? {
        return Err(Stop::Failed(Reason::ClaimTerminating, why));
    }
    if plan.item(key).and_then(Item::data_name).is_none() {
        return Ok(None);
    }
    let facts = observe(writer.provider(), plan, key, Some(live), writer.since).await?;
    match present(&facts) {
        VolumeSource::Original => Ok(None),
        source if plan.claims.allows(&key.claim_name(), source, is_in_use(plan, key)) => {
            let restored = facts.live.as_ref().and_then(|live| live.restored.clone());
            Ok(Some(restored.map_or_else(|| other_data(&facts), |result| result.message)))
        }
        _ => Err(Stop::Failed(Reason::DiskMissing, other_data_advice(&facts))),
    }
}

/// Checks a PVC that already existed. `outcome` is the result of comparing it with the backup.
pub async fn check_existing(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    key: &ObjectKey,
    outcome: WriteOutcome,
) -> Written {
    let live =
        writer.read(writer.kind("v1", key)?, key).await?.ok_or_else(WriteError::just_deleted)?;
    let Some(why) = check(writer, plan, key, &live).await? else {
        return Ok(outcome);
    };
    Ok(match outcome {
        WriteOutcome::Conflict(live, _) => WriteOutcome::Accepted(live, Reason::DiskMissing, why),
        WriteOutcome::Matches(live) | WriteOutcome::Differs(live, ..) if is_in_use(plan, key) => {
            WriteOutcome::Accepted(live, Reason::DiskMissing, why)
        }
        outcome => outcome,
    })
}

impl RestoreContext {
    pub fn claim_policy(&self, job: &Job, site: &Site) -> ClaimPolicy {
        // A hook that is skipped, because it loads a dump, fills nothing.
        let runs_all = self.hooks_of(site).len() == site.hooks().after_restore.len();
        ClaimPolicy::new(site, runs_all && job.is_site(), self.accept_data_loss)
    }

    pub async fn read_claim(&self, claim: &str) -> Result<Option<Value>, Interrupted> {
        let ObjectKey { namespace, name, .. } = ObjectKey::of_claim(claim);
        Ok(untyped::get(&self.cluster.client, "PersistentVolumeClaim", namespace.as_deref(), &name)
            .await?)
    }

    /// Reads where the data of each PVC in the plan comes from. A PVC that does not exist counts as
    /// `Empty`.
    pub async fn volumes(
        &self,
        job: &Job,
        plan: &Plan,
    ) -> Result<Vec<RestoredVolume>, Interrupted> {
        let (mut all, since, provider) = (vec![], self.created.to_string(), self.provider(job));
        for (key, item) in plan.items() {
            let Some(old) = item.data_name() else { continue };
            let live = self.read_claim(&key.claim_name()).await?;
            let source = present(&observe(&provider, plan, key, live.as_ref(), &since).await?);
            all.push(RestoredVolume { claim: key.claim_name(), volume: old.to_owned(), source });
        }
        all.sort_by(|a, b| a.claim.cmp(&b.claim));
        Ok(all)
    }

    /// Reads the facts about a PVC that should have the data of the volume in `it`.
    async fn observe_recorded(
        &self,
        job: &Job,
        it: &RestoredVolume,
        seed: Option<&str>,
    ) -> Result<Facts, Interrupted> {
        let (claim, volume) = (it.claim.clone(), Some(it.volume.clone()));
        let wanted = Wanted {
            target: claim.clone(),
            claim,
            volume,
            seed: seed.map(str::to_owned),
            ..Wanted::default()
        };
        Ok(self
            .provider(job)
            .observe_existing(wanted, self.read_claim(&it.claim).await?.as_ref())
            .await?)
    }

    /// Returns the failure for a PVC that exists without its data.
    pub async fn lacks_data(
        &self,
        job: &Job,
        it: &RestoredVolume,
    ) -> Result<RestoreFailure, Interrupted> {
        let why = other_data_advice(&self.observe_recorded(job, it, None).await?);
        Ok(notice(&job.name, &ObjectKey::of_claim(&it.claim), "v1", Reason::DiskMissing, why))
    }

    /// Fails if the Site still lacks a volume that this backup does not contain, in a namespace
    /// that was not lost. Otherwise a backup of the empty volume would hide the loss.
    pub async fn check_recorded(
        &self,
        job: &Job,
        site: &Site,
        plan: &Plan,
    ) -> Result<(), Interrupted> {
        let mut failures = vec![];
        for it in recorded(site) {
            let key = ObjectKey::of_claim(&it.claim);
            let item = plan.item(&key);
            if !plan.is_in_running_part(&key)
                || item.is_some_and(|item| item.data_name() == Some(&it.volume))
            {
                continue;
            }
            let seed = item.and_then(|item| item.seed.as_deref());
            let source = present(&self.observe_recorded(job, it, seed).await?);
            if plan.claims.lacks_data(&it.claim, source) {
                failures.push(self.lacks_data(job, it).await?);
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(Interrupted::Failed(failures)) }
    }

    /// Updates the Site's missing volumes with this restore's findings. Entries for other PVCs are
    /// kept.
    pub async fn record_volumes(
        &self,
        job: &Job,
        plan: &Plan,
        volumes: &[RestoredVolume],
    ) -> Result<(), Interrupted> {
        let Some(site) = self.live(job).await? else { return Ok(()) };
        let mut all = recorded(&site).to_vec();
        for found in volumes {
            let old = all.iter().position(|it| is_same_volume(it, found));
            match (old, plan.claims.lacks_data(&found.claim, found.source)) {
                (None, true) => all.push(found.clone()),
                (Some(at), false) => drop(all.remove(at)),
                _ => {}
            }
        }
        all.truncate(MAX_LISTED);
        self.write_missing(&site, &all).await
    }

    pub async fn write_missing(
        &self,
        site: &Site,
        all: &[RestoredVolume],
    ) -> Result<(), Interrupted> {
        if recorded(site) == all {
            return Ok(());
        }
        let (status, uid) = (json!({ "missingVolumes": all }), site.uid().unwrap_or_default());
        Ok(patch_site_status(&self.cluster.client, &site.name_any(), &uid, status).await?)
    }

    /// Completes a successful restore of these volumes. PVCs that were restored empty have been
    /// filled by a hook, or their loss was accepted. An annotation keeps later restores and backups
    /// from reporting them.
    pub async fn settle_volumes(
        &self,
        job: &Job,
        plan: &Plan,
        volumes: &[RestoredVolume],
    ) -> Result<(), Interrupted> {
        let is_filled = |it: &&RestoredVolume| {
            let is_given_to_hooks = !it.source.has_data()
                && plan.claims.hooks_fill(
                    &it.claim,
                    it.source,
                    is_in_use(plan, &ObjectKey::of_claim(&it.claim)),
                );
            it.source == VolumeSource::Empty
                && plan.claims.content(&it.claim) != ClaimContent::Scratch
                || is_given_to_hooks
        };
        let mut refused = vec![];
        for it in volumes.iter().filter(is_filled) {
            let key = ObjectKey::of_claim(&it.claim);
            let namespace = key.namespace.as_deref().unwrap_or_default();
            let api: Api<PersistentVolumeClaim> =
                Api::namespaced(self.cluster.client.clone(), namespace);
            let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_REPLACES_VOLUME): it.volume } } });
            match api.patch(&key.name, &PatchParams::default(), &Patch::Merge(&patch)).await {
                // The cluster rejected this PVC, which the Restore already reports.
                Err(error) if is_not_found(&error) => refused.push(&it.claim),
                result => drop(result?),
            }
        }
        // A restore of the whole site clears the list when it releases the Site.
        if self.marks(job) && !self.is_partial() || volumes.is_empty() {
            return Ok(());
        }
        let Some(site) = self.live(job).await? else { return Ok(()) };
        let mut missing = recorded(&site).to_vec();
        for settled in volumes.iter().filter(|it| !refused.contains(&&it.claim)) {
            missing.retain(|it| !is_same_volume(it, settled));
        }
        self.write_missing(&site, &missing).await
    }
}
