//! Lets an undo or a restore give existing PVCs other volumes. It creates a rollback for them, and waits for its end.

use std::collections::{BTreeSet, HashMap};

use kube::Api;
use serde_json::json;

use super::attempt::{AttemptProgress, Interrupted, Seen};
use super::context::RestoreContext;
use super::replacements;
use super::swapped::{outcome, plans};
use super::volumes::claim_key;
use crate::cluster::create_if_absent;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::{Reason, Restore, RestoreFailure, RestoreIds, RollbackClaim, names};
use crate::restore::archive::Plan;
use crate::restore::archive::plan::is_named;
use crate::restore::gate::facts::{Consent, Mandate};
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::objects::volumes::wanted;
use crate::restore::volume::decide::needs_rebinding;

/// The limit of `spec.rollback.claims`.
const MAX_CLAIMS: usize = 32;
/// A rollback is refused while controllers still react to the deletion, so it is repeated with growing pauses.
const MAX_RETRIES: usize = 4;
/// Controllers and finalizers get this long to react to the accident before a refusal is final.
const SETTLE_SECONDS: i64 = 30;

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
pub fn with_workloads(plan: &Plan, claims: &[ObjectKey]) -> Vec<ObjectKey> {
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
    pub(super) fn is_settling(&self) -> bool {
        self.cluster.now().seconds_since(self.created) < SETTLE_SECONDS
    }

    fn rollback_name(&self, job: &Job, number: usize) -> String {
        let digest = digest_of(format!("{}/{}", self.uid, job.name).as_bytes());
        let prefix = if self.rules.has_backup() { "replace" } else { "undo" };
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
        if self.rules.has_backup() || !plan.items().any(|(key, _)| key.is_pvc() && is_taken(key)) {
            return Ok(None);
        }
        let (provider, mut claims, mut exists) = (self.provider(job), vec![], false);
        let mut mandate = Mandate { consent: Consent::Named, ..Mandate::default() };
        for key in
            plan.items().map(|(key, _)| key).filter(|key| key.is_pvc()).collect::<BTreeSet<_>>()
        {
            let live = self.read_claim(&key.claim_name()).await?;
            let facts = provider.observe_existing(wanted(plan, key), live.as_ref()).await?;
            if needs_rebinding(&facts) {
                exists |= live.is_some() || has_running_owner(plan, seen, key);
                let is_replaced = facts.live.iter().any(|it| it.volume_name != facts.wanted.volume);
                if is_replaced && !is_named(&self.selection.include, key) {
                    mandate.consent = Consent::None;
                }
                claims.push(RollbackClaim { claim: key.claim_name(), volume: facts.wanted.volume });
            } else if seen.get(key).is_some_and(|it| it.is_ours) {
                mandate.returning.insert(key.clone());
            }
        }
        Ok(exists.then(|| self.rollback(job, claims, mandate, number)))
    }

    fn rollback(
        &self,
        job: &Job,
        mut claims: Vec<RollbackClaim>,
        mut mandate: Mandate,
        number: usize,
    ) -> Restore {
        mandate.returning.extend(claims.iter().skip(MAX_CLAIMS).map(|it| claim_key(&it.claim)));
        let annotations = json!({ (names::ANNOTATION_CONSENT): json!(mandate).to_string() });
        claims.truncate(MAX_CLAIMS);
        let owner = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "name": self.restore, "uid": self.uid });
        let rollback = json!({
            "metadata": { "name": self.rollback_name(job, number), "ownerReferences": [owner], "annotations": annotations },
            "spec": {
                "source": { "sites": { "ids": [job.site.id] } },
                "rollback": { "claims": claims },
                "acceptDataLoss": self.accept_data_loss,
                "data": { "skipSafetyBackup": self.options.skips_safety },
            },
        });
        serde_json::from_value(rollback).expect("a valid Restore")
    }

    /// Returns the rollback that gives these PVCs the data of the job's backup.
    pub(super) async fn replacement(
        &self,
        job: &Job,
        plan: &Plan,
        claims: Vec<RollbackClaim>,
        ended: &[Restore],
    ) -> Result<Restore, Interrupted> {
        let entry = self.store.entry_of(&job.backup.location).await;
        let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
        let at_time = entry.map(|it| it.time).or(plan.index.time);

        let all = |holds: &dyn Fn(&ObjectKey) -> bool| {
            claims.iter().all(|it| holds(&claim_key(&it.claim)))
        };
        let consent = if all(&|key| !plan.is_in_running_part(key)) {
            Consent::Redeployed
        } else if all(&|key| is_named(&self.selection.include, key)) {
            Consent::Named
        } else {
            Consent::None
        };
        let returning =
            plans(ended).flat_map(|it| &it.volumes).map(|it| claim_key(&it.claim)).collect();

        let mut next = self.rollback(job, claims, Mandate { consent, returning }, ended.len());
        next.spec.source.sites = Some(RestoreIds { ids: vec![job.site.id.clone()], at_time });
        next.spec.data = Some(self.data.clone());
        // This Restore has checked that the purge was of the same tenant, but the Site does not show that yet.
        next.spec.include_purged = self.include_purged || self.names_request;
        Ok(next)
    }

    /// Returns the rollback that gives existing PVCs the data of the job's backup, if any need that.
    pub async fn next_replacement(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        plan: &Plan,
        ended: &[Restore],
    ) -> Result<Option<Restore>, Interrupted> {
        let number = ended.len();
        let claims = replacements::prepare(writer.provider(), plan, ended).await?;
        if claims.is_empty() {
            return Ok(None);
        }

        let next = self.replacement(job, plan, claims, ended).await?;
        if plan.redeployed.is_empty() && !plan.is_second_try || number > 0 {
            return Ok(Some(next));
        }

        // The Secrets are overwritten first, and would not fit a volume that has to stay.
        let preview = (self.preview_rollback)(self, next.clone()).await?;
        match preview.into_iter().find_map(|(claim, planned)| Some((claim, planned.err()?))) {
            None => Ok(Some(next)),
            Some((_, why)) if self.is_settling() => {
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
        progress: &AttemptProgress,
    ) -> Result<Swapped, Interrupted> {
        let swapped = self.run_swap(job, plan, next, progress).await?;
        if swapped.failures.is_empty() {
            return Ok(swapped);
        }
        let lacks_data = |it| RestoreFailure { reason: Reason::DiskMissing.to_string(), ..it };
        Err(Interrupted::Failed(swapped.failures.into_iter().map(lacks_data).collect()))
    }

    /// Returns once no PVC needs a rollback, or the remaining ones have been refused for good.
    pub async fn swap_claims(
        &self,
        job: &Job,
        plan: &Plan,
        seen: &HashMap<ObjectKey, Seen>,
        progress: &AttemptProgress,
    ) -> Result<Swapped, Interrupted> {
        let next = self.next_swap(job, plan, seen, progress.swaps.len()).await?;
        self.run_swap(job, plan, next, progress).await
    }

    async fn run_swap(
        &self,
        job: &Job,
        plan: &Plan,
        next: Option<Restore>,
        progress: &AttemptProgress,
    ) -> Result<Swapped, Interrupted> {
        let ended = &progress.swaps;
        let done = ended.iter().map(outcome).filter(|it| it.0);
        let of_swaps = ended
            .iter()
            .filter(|it| outcome(it).0)
            .flat_map(|it| &it.status)
            .flat_map(|it| &it.notices);
        let replaced = plans(ended).flat_map(|it| &it.volumes).filter(|_| !self.rules.has_backup());
        let left_behind = replaced.filter_map(|it| {
            let kept = it.kept_volume.as_ref().filter(|kept| it.volume.as_ref() != Some(kept))?;
            let why = format!("what was written to the new disk of PVC {} is only on the volume {kept}; copy what you need", it.claim);
            Some(failure(&job.name, None, Reason::DataLeftBehind, why))
        });
        let notices = done
            .map(|(_, message)| failure(&job.name, None, Reason::RolledBack, message))
            .chain(left_behind)
            .chain(
                of_swaps
                    .filter(|it| {
                        [Reason::ChangesNotUndone, Reason::SavedSeparately]
                            .iter()
                            .any(|of| it.reason == of.as_str())
                    })
                    .cloned(),
            )
            .collect();
        let Some(mut next) = next else {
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
        for it in next.spec.rollback.iter().flat_map(|it| &it.claims) {
            self.attribute(job, &claim_key(&it.claim));
        }
        if progress.has_restored_password {
            let annotations = next.metadata.annotations.get_or_insert_default();
            annotations.insert(names::ANNOTATION_PASSWORD_RESTORED.to_owned(), "true".to_owned());
        }
        create_if_absent(&Api::all(self.cluster.client.clone()), &next).await?;
        Err(Interrupted::Waiting(Reason::RollingBack, outcome(&next).1))
    }
}
