//! Reads what each PVC of a site has got, and asks for the verdict.

use super::attempt::{Attempt, AttemptProgress, Interrupted};
use super::context::RestoreContext;
use super::mounts::is_unconfirmed;
use super::volumes::terminating;
use crate::cluster::objects::key::ObjectKey;
use crate::hold::volumes::release_bound;
use crate::kinds::format::{counted, size};
use crate::kinds::{ClaimContent, ClaimResult, ClaimSource, Command, Reason, RestoreFailure};
use crate::restore::archive::{Plan, notice};
use crate::restore::job::{Job, JobScope};
use crate::restore::verdict::{Asked, Claim, Got, Outcome, Problem, Verdict, verdict};
use crate::store::layout::site_directory;
use crate::store::{CatalogueEntry, Hold};

/// Describes a PVC that a Restore leaves as it is.
pub fn existing(
    context: &RestoreContext,
    job: &Job,
    claim: String,
    live: &serde_json::Value,
) -> ClaimResult {
    let has_backup = context.rules.has_backup() || !job.earlier.is_empty();
    let volume = live["spec"]["volumeName"].as_str().map(str::to_owned);
    ClaimResult {
        claim,
        source: ClaimSource::Existing,
        time: Some(context.cluster.now()),
        newer: volume.is_some() && has_backup,
        volume,
        message: "the PVC exists, and keeps the data that it has".to_owned(),
        ..ClaimResult::default()
    }
}

/// Describes an existing PVC whose newest copy lacks much of what the job's backup has.
fn diminished(job: &Job, entries: &[CatalogueEntry], result: &ClaimResult) -> Option<String> {
    let (claim, used) =
        (&result.claim, entries.iter().find(|it| it.location == job.backup.location)?);
    let (then, now) =
        (used.copy_of(claim)?, entries.iter().rev().find_map(|it| it.copy_of(claim))?);
    let [had, has] = [then, now]
        .map(|it| format!("{} in {}", size(it.content.bytes), counted(it.content.files, "file")));
    (now.volume == result.volume && now.has_shrunk_since(then)).then(|| {
        format!(
            "the PVC exists, so it was not changed. It had {had} in backup {}, and only {has} at {}. To get them back, \
             run `{}`",
            used.backup, now.time, used.rollback([claim.clone()])
        )
    })
}

/// Warns about each workload that has got one PVC from the backup, while another one has newer data.
pub fn mixed_notices(job: &Job, plan: &Plan, results: &[ClaimResult]) -> Vec<RestoreFailure> {
    let is_old =
        |it: &&ClaimResult| matches!(it.source, ClaimSource::Snapshot | ClaimSource::Store);
    let describe = |old: &ClaimResult| {
        let key = ObjectKey::of_claim(&old.claim);
        let workloads: Vec<_> =
            plan.index.workloads_of(&key).filter(|it| it.kind != "App").collect();
        let is_beside = |it: &&ClaimResult| {
            plan.index
                .workloads_of(&ObjectKey::of_claim(&it.claim))
                .any(|it| workloads.contains(&it))
        };
        let claims: Vec<_> = results.iter().filter(is_beside).map(|it| it.claim.clone()).collect();
        let newer = &results.iter().filter(is_beside).find(|it| it.newer)?.claim;
        let why = format!(
            "has the data of the backup, but PVC {newer} of the same workload may be newer. If they must fit together, as a \
             database and its log do, run"
        );
        let command = Command::Rollback { id: &job.site.id, at: plan.index.time?, claims };
        Some(plan.notice(&key, Reason::VolumeNewer, why).with_command(Some(command)))
    };
    results.iter().filter(is_old).filter_map(describe).collect()
}

pub fn failures(job: &Job, problems: Vec<Problem>) -> Vec<RestoreFailure> {
    problems
        .into_iter()
        .map(|it| notice(&job.name, &ObjectKey::of_claim(&it.claim), "v1", it.reason, it.message))
        .collect()
}

impl RestoreContext {
    /// Returns the missing PVCs that the plan's workloads need, and that the plan does not restore.
    pub async fn missing_claims(&self, plan: &Plan) -> Result<Vec<ObjectKey>, Interrupted> {
        let mut missing = vec![];
        for key in
            plan.affected_claims().filter(|key| plan.item(key).is_none() && plan.needs_data(key))
        {
            missing
                .extend(self.read_claim(&key.claim_name()).await?.is_none().then(|| key.clone()));
        }
        Ok(missing)
    }

    /// Returns the result of every PVC that exists, and what the verdict needs to know about all of them.
    pub async fn results(
        &self,
        job: &Job,
        plan: &Plan,
    ) -> Result<(Vec<ClaimResult>, Outcome), Interrupted> {
        let (mut results, mut claims, mut entries, provider) =
            (vec![], vec![], None, self.provider(job));
        for key in plan.affected_claims() {
            let (name, asked) =
                (key.claim_name(), if plan.needs_data(key) { Asked::Data } else { Asked::Nothing });
            let live = self.read_claim(&name).await?;
            let mut claim = Claim::of(&name, asked, live.as_ref(), &self.uid);
            if let Some(live) = &live {
                if let Some(why) = terminating(&provider, &job.site.name, key, live).await? {
                    claim.got = Got::Terminating(why);
                } else if let Got::Restored(result) = &claim.got {
                    if result.source != ClaimSource::Empty {
                        release_bound(&self.cluster, live, &self.uid, &job.site.id).await?;
                    }
                    let unconfirmed = is_unconfirmed(&self.cluster.client, &name, live).await?;
                    results.push(ClaimResult { unconfirmed, ..result.clone() });
                    if unconfirmed {
                        claim.got = Got::Unconfirmed;
                    }
                } else {
                    // A rollback of this Restore, or an earlier Restore, may have bound an untested disk.
                    if !plan.is_in_running_part(key)
                        && is_unconfirmed(&self.cluster.client, &name, live).await?
                    {
                        claim.got = Got::Unconfirmed;
                    }
                    let is_compared = !self.options.wants_latest
                        && plan.claims.content(&name) == ClaimContent::Data;
                    let result = existing(self, job, name, live);
                    if is_compared && entries.is_none() {
                        let all = self.store.backups_of(&job.site.id).await;
                        let mut all = all.map_err(|error| Interrupted::unreadable(job, &error))?;
                        let history = provider.history().await?;
                        all.retain(|it| history.owns(it.time));
                        entries = Some(all);
                    }
                    let why = entries
                        .as_ref()
                        .filter(|_| is_compared)
                        .and_then(|all| diminished(job, all, &result));
                    claim.got = why.map_or(claim.got, Got::Diminished);
                    results.push(result);
                }
            }
            claims.push(claim);
        }
        results.sort_by(|a, b| a.claim.cmp(&b.claim));
        Ok((results, Outcome { claims, accepts_loss: self.accept_data_loss, ..Outcome::default() }))
    }

    /// Names the rollback for the existing PVCs of a Site that lacks no object. It selects those that are known to
    /// lack files, or else all. It advises no backup in which a loss of volume data was detected.
    pub async fn advise_rollback(
        &self,
        job: &Job,
        all: Vec<ClaimResult>,
        problems: &[Problem],
    ) -> Result<String, Interrupted> {
        for it in &all {
            if let Some(report) = self.disk_report(job, &it.claim, it.volume.as_deref()).await? {
                return Ok(format!("; PVC {}: {report}", it.claim));
            }
        }

        let unreadable = |error| Interrupted::unreadable(job, &error);
        let Some(entry) = self.store.entry_of(&job.backup.location).await.map_err(unreadable)?
        else {
            return Ok(String::new());
        };
        let holds = self
            .store
            .extra_retention(&site_directory(&job.site.id))
            .await
            .map_err(unreadable)?
            .holds;
        let history = self.provider(job).history().await?;
        let is_fuller = |it: &&Hold| {
            history.owns(it.backup.time)
                && !entry.covers_holds.contains(&it.location)
                && it.backup.time < entry.time
                && it.backup.reason == Reason::VolumeLost.as_str()
        };
        if let Some(hold) = holds.iter().rfind(is_fuller).filter(|_| self.options.wants_latest) {
            return Ok(format!("; {}", hold.backup.describe()));
        }
        let is_wanted = |claim: &String| {
            entry.has_data_of(claim)
                && (problems.is_empty() || problems.iter().any(|it| it.claim == *claim))
        };
        let claims: Vec<String> = all.into_iter().map(|it| it.claim).filter(is_wanted).collect();
        Ok(match claims.is_empty() {
            true => String::new(),
            false => format!(
                "; to get the data of its PVCs back, run `{}`, or use restore-volume for single files",
                entry.rollback(claims)
            ),
        })
    }

    /// Applies the verdict to an attempt that has ended.
    pub async fn conclude(
        &self,
        job: &Job,
        plan: &Plan,
        progress: &mut AttemptProgress,
        attempt: Attempt,
    ) -> Attempt {
        let outcome = self.results(job, plan).await.map(|(results, outcome)| {
            let swapped =
                progress.swaps.iter().flat_map(|it| &it.status).flat_map(|it| &it.volumes);
            let with_source =
                |result: ClaimResult| match swapped.clone().rfind(|it| it.claim == result.claim) {
                    Some(swap) if swap.volume.is_none() => swap.clone(),
                    Some(swap) if swap.volume == result.volume => {
                        ClaimResult { newer: result.newer, unconfirmed: false, ..swap.clone() }
                    }
                    _ => result,
                };
            progress.volumes = results.into_iter().map(with_source).collect();
            outcome
        });
        let mut verified = attempt?;
        let mut found = match verdict(&Outcome { lacks_objects: verified.left_out > 0, ..outcome? })
        {
            Verdict::Verified => return Ok(verified),
            Verdict::Waiting(why) => {
                return Err(Interrupted::Waiting(Reason::WaitingForReady, why));
            }
            Verdict::Failed(problems) => failures(job, problems),
        };
        let refused = &mut progress.stage.created_mut().refused;
        found.retain(|it| {
            refused.iter().all(|known| known.object != it.object) || verified.left_out == 0
        });
        // A Site whose PVC only lacks files or a test returns to service, so that its backups continue.
        let minor = [Reason::FilesLost, Reason::VolumeUnconfirmed].map(Reason::as_str);
        let may_serve = job.scope == JobScope::Site
            && found.iter().all(|it| minor.contains(&it.reason.as_str()));
        if verified.left_out == 0 && !may_serve {
            return Err(Interrupted::Failed(found));
        }
        verified.left_out += found.len() as i64;
        refused.extend(found);
        Ok(verified)
    }
}
