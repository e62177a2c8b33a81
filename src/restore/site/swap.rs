//! Lets an undo or a restore give existing PVCs other volumes. It creates a rollback for them, and waits for its end.

use std::collections::{BTreeSet, HashMap};

use kube::{Api, ResourceExt};
use serde_json::json;

use super::attempt::{Interrupted, Seen};
use super::changes::unswappable_volume;
use super::context::{RestoreContext, RollbackPreview};
use super::replacements;
use super::verify::find_existing;
use super::volumes::claim_key;
use crate::cluster::create_if_absent;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::{
    ConditionType, Conditions, Reason, Restore, RestoreFailure, RestoreIds, RollbackClaim,
    RollbackStatus, names,
};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, Overwrite, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::volumes::wanted;
use crate::restore::volume::decide::needs_rebinding;

/// The limit of `spec.rollback.claims`.
const MAX_CLAIMS: usize = 32;
/// A rollback is refused while controllers still react to the deletion, so it is repeated with growing pauses.
const MAX_RETRIES: usize = 4;
/// For the same reason, a refused preview is final only after this time.
const SETTLE_SECONDS: i64 = 30;

fn outcome(rollback: &Restore) -> (bool, String) {
    let conditions = rollback.status.as_ref().map(|it| &it.conditions);
    let message = conditions
        .and_then(|it| it.get(ConditionType::Succeeded))
        .map_or("starting", |it| &it.message);
    (
        conditions.is_some_and(|it| it.is_true(ConditionType::Succeeded)),
        format!("Restore {}: {message}", rollback.name_any()),
    )
}

/// The result of the rollbacks of one Site.
#[derive(Default)]
pub struct Swapped {
    pub notices: Vec<RestoreFailure>,
    pub failures: Vec<RestoreFailure>,
    /// The PVCs that did not get their volumes, with their workloads and what those own.
    pub left_out: Vec<ObjectKey>,
}

/// Whether a known operator is at work for this PVC, so that even creating it needs a rollback.
fn has_running_owner(plan: &Plan, seen: &HashMap<ObjectKey, Seen>, claim: &ObjectKey) -> bool {
    let owner = plan.index.owner_of(claim).filter(|owner| rules_of(owner).pods.is_some());
    owner.is_some_and(|owner| {
        plan.owner_uids.contains_key(&owner)
            || seen.get(&owner).is_some_and(|it| !it.live.unfinished)
    })
}

/// Returns these PVCs, the workloads that must not start without them, and what those own.
fn with_workloads(plan: &Plan, claims: &[ObjectKey]) -> Vec<ObjectKey> {
    let workloads: Vec<_> =
        claims.iter().flat_map(|claim| plan.index.workloads_of(claim)).collect();
    let is_affected = |key: &&ObjectKey| {
        claims.contains(key)
            || workloads.contains(key)
            || plan.index.owner_of(key).is_some_and(|owner| workloads.contains(&&owner))
    };
    plan.items().map(|(key, _)| key).filter(is_affected).cloned().collect()
}

impl RestoreContext {
    fn rollback_name(&self, job: &Job, number: usize) -> String {
        let digest = digest_of(format!("{}/{}", self.uid, job.name).as_bytes());
        let prefix = if self.options.is_undo { "undo" } else { "replace" };
        format!("{prefix}-{}-{number}", &digest["sha256:".len()..][..12])
    }

    /// Returns the rollbacks that this undo has created for a Site, once they have all ended.
    pub async fn ended_swaps(&self, job: &Job, plan: &Plan) -> Result<Vec<Restore>, Interrupted> {
        let (api, mut all) = (Api::<Restore>::all(self.cluster.client.clone()), vec![]);
        let may_have =
            plan.items().any(|(_, it)| it.volume_name.is_some() || it.data_name().is_some());
        while may_have && let Some(it) = api.get_opt(&self.rollback_name(job, all.len())).await? {
            if !it.has_ended() {
                return Err(Interrupted::Waiting(Reason::RollingBack, outcome(&it).1));
            }
            all.push(it);
        }
        Ok(all)
    }

    /// Returns the rollback that the Site needs, if any. It includes the missing PVCs, which a restarted StatefulSet would create empty.
    pub async fn next_swap(
        &self,
        job: &Job,
        plan: &Plan,
        seen: &HashMap<ObjectKey, Seen>,
        number: usize,
    ) -> Result<Option<Restore>, Interrupted> {
        let is_taken = |key: &ObjectKey| {
            seen.get(key).map_or_else(|| has_running_owner(plan, seen, key), |it| !it.same)
        };
        if !self.options.is_undo || !plan.items().any(|(key, _)| key.is_pvc() && is_taken(key)) {
            return Ok(None);
        }
        let (provider, mut claims, mut exists) = (self.provider(job), vec![], false);
        for key in
            plan.items().map(|(key, _)| key).filter(|key| key.is_pvc()).collect::<BTreeSet<_>>()
        {
            let live = self.read_claim(&key.claim_name()).await?;
            let facts = provider.observe_existing(wanted(plan, key), live.as_ref()).await?;
            if needs_rebinding(&facts) {
                exists |= live.is_some() || has_running_owner(plan, seen, key);
                claims.push(RollbackClaim { claim: key.claim_name(), volume: facts.wanted.volume });
            }
        }
        Ok(exists.then(|| self.rollback(job, claims, number)))
    }

    fn rollback(&self, job: &Job, mut claims: Vec<RollbackClaim>, number: usize) -> Restore {
        claims.truncate(MAX_CLAIMS);
        let owner = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "name": self.restore, "uid": self.uid });
        let rollback = json!({
            "metadata": { "name": self.rollback_name(job, number), "ownerReferences": [owner] },
            "spec": {
                "source": { "sites": { "ids": [job.site.id] } },
                "rollback": { "claims": claims },
                "acceptDataLoss": self.accept_data_loss,
            },
        });
        serde_json::from_value(rollback).expect("a valid Restore")
    }

    /// Returns the rollback that gives existing PVCs the data of the job's backup, if any need that.
    pub async fn next_replacement(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        plan: &Plan,
        number: usize,
    ) -> Result<Option<Restore>, Interrupted> {
        let claims = replacements::prepare(writer.provider(), plan).await?;
        if claims.is_empty() {
            return Ok(None);
        }

        let entry = self.store.entry_of(&job.backup.location).await;
        let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
        let at_time = entry.map(|it| it.time).or(plan.index.time);
        let mut next = self.rollback(job, claims, number);
        next.spec.source.sites = Some(RestoreIds { ids: vec![job.site.id.clone()], at_time });
        next.spec.data = Some(self.data.clone());
        next.spec.include_purged = self.include_purged;
        if plan.redeployed.is_empty() || number > 0 {
            return Ok(Some(next));
        }

        // The Secrets are overwritten first, and would not fit a volume that has to stay.
        let preview = (self.preview_rollback)(self, next.clone()).await?;
        match preview.into_iter().find_map(|(claim, planned)| Some((claim, planned.err()?))) {
            None => Ok(Some(next)),
            Some((_, why)) if self.cluster.now().seconds_since(self.created) < SETTLE_SECONDS => {
                Err(Interrupted::Waiting(Reason::RollingBack, why))
            }
            Some((claim, why)) => Err(Interrupted::Failed(vec![plan.notice(
                &claim_key(&claim),
                Reason::DiskMissing,
                why,
            )])),
        }
    }

    /// Returns once that rollback has succeeded. A Site must not go into service without its data.
    pub async fn replace_claims(
        &self,
        job: &Job,
        plan: &Plan,
        next: Option<Restore>,
        ended: &[Restore],
    ) -> Result<Swapped, Interrupted> {
        let swapped = self.run_swap(job, plan, next, ended).await?;
        if swapped.failures.is_empty() {
            return Ok(swapped);
        }
        let lacks_data = |it| RestoreFailure { reason: Reason::DiskMissing.to_string(), ..it };
        Err(Interrupted::Failed(swapped.failures.into_iter().map(lacks_data).collect()))
    }

    /// Plans the next rollback if recorded state depends on it. What the rollback does not move
    /// is written first, so that the Pods find it when they start on their earlier volumes.
    pub async fn preview_swap(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        plan: &Plan,
    ) -> Result<RollbackPreview, Interrupted> {
        if job.overwrites.values().all(|it| it.volumes.is_empty()) {
            return Ok(RollbackPreview::new());
        }
        let seen = find_existing(writer, plan).await?;
        let Some(swap) = self.next_swap(job, plan, &seen, 0).await? else {
            return Ok(RollbackPreview::new());
        };

        let preview = (self.preview_rollback)(self, swap).await?;
        let refusal = job.overwrites.values().find_map(|it| unswappable_volume(it, plan, &preview));
        match refusal {
            Some(why) if self.cluster.now().seconds_since(self.created) < SETTLE_SECONDS => {
                Err(Interrupted::Waiting(Reason::RollingBack, why))
            }
            _ => Ok(preview),
        }
    }

    /// Returns once no PVC needs a rollback, or the remaining ones have been refused for good.
    pub async fn swap_claims(
        &self,
        job: &Job,
        plan: &Plan,
        seen: &HashMap<ObjectKey, Seen>,
        ended: &[Restore],
    ) -> Result<Swapped, Interrupted> {
        let next = self.next_swap(job, plan, seen, ended.len()).await?;
        self.run_swap(job, plan, next, ended).await
    }

    async fn run_swap(
        &self,
        job: &Job,
        plan: &Plan,
        next: Option<Restore>,
        ended: &[Restore],
    ) -> Result<Swapped, Interrupted> {
        let done = ended.iter().map(outcome).filter(|it| it.0);
        let of_swaps = ended
            .iter()
            .filter(|it| outcome(it).0)
            .flat_map(|it| &it.status)
            .flat_map(|it| &it.notices);
        let notices = done
            .map(|(_, message)| failure(&job.name, None, Reason::RolledBack, message))
            .chain(of_swaps.filter(|it| it.reason == Reason::ChangesNotUndone.as_str()).cloned())
            .collect();
        let Some(next) = next else {
            return Ok(Swapped { notices, ..Swapped::default() });
        };
        if let Some(last) = ended.last() {
            let (succeeded, why) = outcome(last);
            if last.spec.cancel || ended.len() > MAX_RETRIES + plan.index.claims.len() / MAX_CLAIMS
            {
                let why = if succeeded {
                    "its PVCs are deleted again and again; stop that first".to_owned()
                } else {
                    why
                };
                let refused = next.spec.rollback.iter().flat_map(|rollback| &rollback.claims);
                let claims: Vec<_> = refused.map(|it| claim_key(&it.claim)).collect();
                let fail = |claim| plan.notice(claim, Reason::RollbackRefused, why.clone());
                let failures = claims.iter().map(fail).collect();
                return Ok(Swapped { notices, failures, left_out: with_workloads(plan, &claims) });
            }
            let retry = last
                .status
                .as_ref()
                .and_then(|it| it.completion_time)
                .map(|it| it.plus_seconds(1 << ended.len().min(MAX_RETRIES)));
            if !succeeded && retry > Some(self.cluster.now()) {
                return Err(Interrupted::Waiting(
                    Reason::RollingBack,
                    format!("about to retry {why}"),
                ));
            }
        }
        create_if_absent(&Api::all(self.cluster.client.clone()), &next).await?;
        Err(Interrupted::Waiting(Reason::RollingBack, outcome(&next).1))
    }
}

/// Returns the PVCs whose recorded state could not go back, with their workloads. They stay as they
/// are, so that the next undo can take both back.
pub fn held_back(
    job: &Job,
    plan: &Plan,
    refused: &[RestoreFailure],
    swaps: &[Restore],
) -> Vec<ObjectKey> {
    let is_refused = |key| refused.iter().any(|it| it.object == plan.object_label(key));
    let stuck =
        job.overwrites.iter().filter(|(key, it)| is_refused(key) && !has_resumed(swaps, it));
    let claims: Vec<_> = stuck.flat_map(|(_, planned)| planned.volumes.clone()).collect();
    with_workloads(plan, &claims)
}

/// Whether these rollbacks have started Pods on the volumes that an object describes. Their software
/// has maintained the object since then.
pub fn has_resumed(swaps: &[Restore], planned: &Overwrite) -> bool {
    let done = swaps.iter().filter(|swap| outcome(swap).0).flat_map(|swap| &swap.spec.rollback);
    let mut claims = done.flat_map(|it| &it.claims);
    claims.any(|it| planned.volumes.contains(&claim_key(&it.claim)))
}

/// Returns the workloads that these rollbacks have stopped and started, as `Kind/namespace/name`.
pub fn restarted(swaps: &[Restore]) -> BTreeSet<String> {
    plans(swaps).flat_map(|plan| plan.workloads.clone()).collect()
}

/// Returns the plans of those that have succeeded.
pub fn plans(swaps: &[Restore]) -> impl Iterator<Item = &RollbackStatus> {
    swaps
        .iter()
        .filter(|swap| outcome(swap).0)
        .flat_map(|swap| &swap.status)
        .flat_map(|it| &it.rollback)
}
