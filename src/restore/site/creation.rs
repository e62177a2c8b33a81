//! Runs the stage of an attempt that writes: it reverts, swaps and creates the objects of a Site.

use std::collections::HashSet;
use std::sync::atomic::AtomicI64;

use super::attempt::{AttemptProgress, Created, Interrupted};
use super::changes::CHANGED_AGAIN;
use super::context::RestoreContext;
use super::create::create;
use super::namespaces;
use super::redeployed::outdated_history;
use super::revert::Reverted;
use super::swap::{has_resumed, held_back};
use super::verify::find_existing;
use crate::kinds::format::listed;
use crate::kinds::{Reason, Site};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;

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
        if let Some(deleter) = deleters.first().filter(|_| context.awaits_finalizers()) {
            return Err(Interrupted::waiting(Reason::StillTerminating, &deleter.message));
        }

        // Nothing is overwritten unless the data can come back too.
        let replaced = match context.options.is_undo {
            true => None,
            false => {
                Box::pin(context.next_replacement(writer, job, plan, progress.swaps.len())).await?
            }
        };

        let saved = Box::pin(context.save_additions(job, plan, site)).await?;

        // The Secrets come first, because a swap starts the workloads that read them.
        let mut notices = vec![];
        let mut reverted = context.revert_named(writer, job, site, plan).await?;

        let held_back = held_back(job, plan, &reverted.refused, &progress.swaps);
        for claim in held_back.iter().filter(|key| key.is_pvc()) {
            let why =
                "not restored, because the state that describes its data was not changed back";
            notices.push(plan.notice(claim, Reason::ChangesNotUndone, why.to_owned()));
        }
        held_back.iter().for_each(|key| plan.leave_out(key));

        let mut seen = find_existing(writer, plan).await?;
        let swapped = match context.options.is_undo {
            true => context.swap_claims(job, plan, &seen, &progress.swaps).await?,
            false => context.replace_claims(job, plan, replaced, &progress.swaps).await?,
        };
        let outdated = outdated_history(&context.cluster, plan, &seen).await?;
        for key in swapped.left_out.iter().chain(&outdated) {
            plan.leave_out(key);
            seen.remove(key);
        }
        let mut taken = context.check_taken(writer, job, plan, &seen).await?;
        taken.retain(|it| reverted.refused.iter().all(|known| known.object != it.object));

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
        if context.options.is_undo && !is_clean {
            // A controller may have been quicker to create a PVC.
            let seen = find_existing(writer, plan).await?;
            context.swap_claims(job, plan, &seen, &progress.swaps).await?;
        }
        let mut created = created?;

        // What the other objects need is back now.
        if job.overwrites.values().any(|it| !it.needs.is_empty()) {
            reverted = context.revert_named(writer, job, site, plan).await?;
        }
        let Reverted { keys: reverted, notices: of_reverts, refused } = reverted;
        notices.extend(of_reverts);
        taken.extend(refused);
        for (key, planned) in &job.overwrites {
            if has_resumed(&progress.swaps, planned) {
                let object = plan.object_label(key);
                taken.retain(|it| it.object != object || it.message != CHANGED_AGAIN);
            }
        }

        // `check_taken` has verified these. They may differ from the archive in their routine fields.
        for key in job.overwrites.keys().filter(|key| seen.contains_key(key)) {
            let object = plan.object_label(key);
            created.notices.retain(|it| it.object != object);
            created.kept.insert(key.clone());
        }
        let refusals = created.refused.len();
        Box::pin(context.remove_additions(job, &saved, &mut created)).await?;
        progress.wait_expired |= created.refused.len() > refusals;
        context.restart_readers(job, plan, &reverted, &progress.swaps, &mut created).await?;

        // The workloads may not start until these are resolved.
        progress.wait_expired |=
            !taken.is_empty() || !swapped.failures.is_empty() || !deleters.is_empty();
        created.refused.extend(swapped.failures.into_iter().chain(taken));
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
}
