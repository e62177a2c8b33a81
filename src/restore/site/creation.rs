//! Runs the stage of an attempt that writes: it reverts, swaps and creates the objects of a Site.

use std::collections::HashSet;
use std::sync::atomic::AtomicI64;

use kube::ResourceExt;

use super::actions::Planner;
use super::attempt::{AttemptProgress, Created, Interrupted};
use super::context::RestoreContext;
use super::create::create;
use super::namespaces;
use super::redeployed::outdated_history;
use super::verify::find_existing;
use crate::cluster::objects::key::ObjectKey;
use crate::journal::archives::write_reversal;
use crate::journal::reversals::Reversal;
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure, Site};
use crate::restore::action::rules::{Archive, Differing};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::site::swap::with_workloads;
use crate::restore::volume::dead_disks::Probe;

pub struct Creation<'a> {
    pub context: &'a RestoreContext,
    pub writer: &'a ObjectWriter<'a>,
    pub job: &'a Job,
    pub site: &'a Site,
    /// The number of objects that exist, for progress reports.
    pub done: &'a AtomicI64,
}

impl Creation<'_> {
    /// `is_fresh` says that the Site was just created, so that none of its objects exists.
    pub async fn run(
        self,
        plan: &mut Plan,
        progress: &mut AttemptProgress,
        is_fresh: bool,
    ) -> Result<Created, Interrupted> {
        let Self { context, writer, job, site, done } = self;
        if is_fresh {
            return create(context, writer, job, plan, None, done, progress.wait_expired).await;
        }

        // The finalizer may need one of the missing objects in order to finish.
        let deleters = Box::pin(context.deleters(plan)).await?;
        if let Some(deleter) = deleters.first().filter(|_| context.is_settling()) {
            return Err(Interrupted::waiting(Reason::StillTerminating, &deleter.message));
        }

        // Nothing is overwritten unless the data can come back too.
        let replaced = match context.rules.archive {
            Archive::Events => None,
            Archive::Backup => {
                Box::pin(context.next_replacement(writer, job, plan, &progress.swaps)).await?
            }
        };

        // Passwords and state come first, because a swap starts the workloads that read them.
        let mut seen = find_existing(writer, plan).await?;
        let planner = Planner::new(context, writer, job, plan, &seen, &progress.swaps);
        let dead = Box::pin(planner.dead_disks(Probe::Mount)).await?;
        let (permit, saved) =
            Box::pin(planner.prepare_writes(site, &progress.overwritten, dead)).await?;
        if !progress.has_stored_reversal {
            self.store_reversal().await?;
            progress.has_stored_reversal = true;
        }

        let mut applied =
            Box::pin(planner.overwrite(&permit, &saved, &mut progress.overwritten)).await?;
        progress.has_restored_password |= applied.has_password;

        let mut notices = vec![];
        let held_back = with_workloads(plan, &applied.claims);
        for claim in held_back.iter().filter(|key| key.is_pvc()) {
            let why = "not restored, because its password or recorded state was not changed back";
            notices.push(plan.notice(claim, Reason::ChangesNotUndone, why.to_owned()));
        }
        held_back.iter().for_each(|key| plan.leave_out(key));

        let swapped = match context.rules.archive {
            Archive::Events => context.swap_claims(job, plan, &seen, progress).await?,
            Archive::Backup => context.replace_claims(job, plan, replaced, progress).await?,
        };
        let outdated = outdated_history(&context.cluster, plan, &seen).await?;
        for key in swapped.left_out.iter().chain(&outdated) {
            plan.leave_out(key);
            seen.remove(key);
        }

        let purged = match namespaces::recorded(site) {
            Some(_) => context.purged_apps(plan, &seen).await?,
            None => HashSet::new(),
        };
        for key in &purged {
            let why = "not restored, because it belongs to an App that was purged after the backup";
            notices.push(plan.notice(key, Reason::PurgedOnPurpose, why.to_owned()));
            plan.leave_out(key);
        }

        let created =
            create(context, writer, job, plan, Some(&seen), done, progress.wait_expired).await;
        let is_clean = created.as_ref().is_ok_and(|it| it.refused.is_empty() && it.kept.is_empty());
        if !context.rules.has_backup() && !is_clean {
            // A controller may have been quicker to create a PVC.
            let seen = find_existing(writer, plan).await?;
            context.swap_claims(job, plan, &seen, progress).await?;
        }
        let mut created = created?;

        // What the other objects need is back now.
        if job.overwrites.values().any(|it| !it.needs.is_empty()) {
            let seen = find_existing(writer, plan).await?;
            let planner = Planner::new(context, writer, job, plan, &seen, &progress.swaps);
            applied =
                Box::pin(planner.overwrite(&permit, &saved, &mut progress.overwritten)).await?;
        }

        // These may differ from the archive in their routine fields, so the final plan verifies them.
        let reverted = Vec::from_iter(progress.overwritten.keys().cloned());
        for key in job.overwrites.keys().chain(&reverted).filter(|key| seen.contains_key(key)) {
            let object = plan.object_label(key);
            created.notices.retain(|it| it.object != object);
            created.kept.insert(key.clone());
        }
        notices.extend(self.describe_overwrites(plan, &reverted, &created));

        applied.failures.extend(
            Box::pin(context.remove_additions(job, site, plan, &saved, &mut created)).await?,
        );
        applied.failures.extend(swapped.failures);
        context.restart_readers(job, site, plan, &reverted, &progress.swaps, &mut created).await?;

        // The workloads may not start until these are resolved.
        progress.wait_expired |=
            !applied.failures.is_empty() || !deleters.is_empty() || job.follow_up.stays_down;
        created.refused.extend(applied.failures);
        if !outdated.is_empty() {
            let names = listed(&Vec::from_iter(outdated.iter().map(ToString::to_string)), 30);
            let why =
                format!("not restored, because the new deployment has its own history: {names}");
            notices.push(failure(&job.name, None, Reason::Excluded, why));
        }
        created.unswapped = [swapped.left_out, held_back, outdated].concat();
        created.kept.extend(created.existed.iter().filter(|key| plan.is_redeployed(key)).cloned());
        created.left_out.extend(purged);
        for (key, grant) in plan.index.grants.iter().filter(|(key, _)| plan.item(key).is_some()) {
            let is_new =
                seen.get(key).is_none_or(|it| it.is_ours) && !created.left_out.contains(key);
            if is_new || reverted.contains(key) {
                let notice = plan.notice(key, Reason::AccessGranted, grant.clone());
                // The status has room for only some notices.
                tracing::info!(
                    restore = context.restore,
                    object = notice.object,
                    "{}",
                    notice.message
                );
                notices.insert(0, notice);
            }
        }
        created.notices.extend(notices.into_iter().chain(swapped.notices));
        Ok(created)
    }

    async fn store_reversal(&self) -> Result<(), Interrupted> {
        let Self { context, job, .. } = self;
        let Some((reversal, keep_seconds)) = &job.follow_up.reversal else { return Ok(()) };

        let reversal = Reversal { restore: context.restore.clone(), ..reversal.clone() };
        let written = write_reversal(
            &context.store,
            &job.site,
            &reversal,
            context.cluster.now(),
            *keep_seconds,
        )
        .await;
        written.map(drop).map_err(|error| Interrupted::waiting(Reason::StoreUnavailable, error))
    }

    fn describe_overwrites(
        &self,
        plan: &Plan,
        keys: &[ObjectKey],
        created: &Created,
    ) -> Vec<RestoreFailure> {
        let Self { context, job, site, .. } = self;
        let source = match context.rules.archive {
            Archive::Events => "the recycle bin".to_owned(),
            Archive::Backup => format!("backup {}", job.backup.name),
        };

        let is_idle = keys.is_empty() && plan.items().all(|(key, _)| created.existed.contains(key));
        if is_idle && context.rules.differing == Differing::OverwriteNamed {
            return vec![nothing_to_revert(job)];
        }

        let why = format!(
            "overwritten from {source}; Backup {} has the previous version",
            context.safety_backup(site).name_any()
        );
        keys.iter().map(|key| plan.notice(key, Reason::Reverted, why.clone())).collect()
    }
}

pub fn nothing_to_revert(job: &Job) -> RestoreFailure {
    let why = format!(
        "the named objects match backup {}; choose an earlier one with atTime (see kubectl reprieve backup ls site/{})",
        job.backup.name, job.name
    );
    failure(&job.name, None, Reason::NothingToRestore, why)
}
