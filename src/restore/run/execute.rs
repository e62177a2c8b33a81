//! Carries out the plan of a Site: it overwrites, swaps, creates, removes and restarts, in that order.

use std::collections::HashMap;
use std::sync::atomic::AtomicI64;

use kube::{Api, ResourceExt};

use crate::cluster::objects::key::ObjectKey;
use crate::journal::archives::write_reversal;
use crate::journal::reversals::Reversal;
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure, Site};
use crate::restore::action::Action;
use crate::restore::action::facts::Disk;
use crate::restore::action::rules::{Archive, Differing};
use crate::restore::archive::Plan;
use crate::restore::backups;
use crate::restore::consent::{NEEDS_CONSENT, UNCONFIRMED};
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::plan::live::Live;
use crate::restore::plan::reads::{Answer, Observed};
use crate::restore::plan::value::{SitePlan, State};
use crate::restore::plan::wording::{RETURNS_EMPTY, nothing_to_revert};
use crate::restore::plan::{self, swap};
use crate::restore::site::attempt::{AttemptProgress, Created, Interrupted};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::create::create;
use crate::restore::site::create::inputs::Inputs;
use crate::restore::site::namespaces::NamespaceStates;
use crate::restore::site::verify::find_existing;
use crate::restore::volume::dead_disks::Probe;

#[derive(Clone, Copy)]
pub struct Executor<'a> {
    pub context: &'a RestoreContext,
    pub writer: &'a ObjectWriter<'a>,
    pub job: &'a Job,
    /// A drill has none.
    pub site: Option<&'a Site>,
    /// The number of objects that exist, for progress reports.
    pub done: &'a AtomicI64,
}

impl<'a> Executor<'a> {
    pub(super) fn live(&self, plan: &'a Plan) -> Live<'a> {
        Live::new(self.context, self.writer, self.job, plan, self.site)
    }

    /// `states` is unset for a Site that was just created.
    pub async fn plan_and_execute(
        self,
        plan: &mut Plan,
        states: Option<&NamespaceStates>,
        progress: &mut AttemptProgress,
    ) -> Answer<Created> {
        let live = self.live(plan);
        let observed = match states {
            Some(states) => Box::pin(live.observe(states, &progress.swaps)).await?,
            None => live.observe_new(),
        };
        let mut planned = Box::pin(plan::site(&live.planner(&observed, progress))).await?;

        if let (None, Some(why)) = (&self.context.confirmed, &planned.needs_consent) {
            let why = format!(
                "nothing was changed, because the tenant shows no symptom, and {why}. {NEEDS_CONSENT}"
            );
            return Err(Interrupted::failed(self.job, Reason::ConsentNeeded, why));
        }
        if let Some(confirmed) = &self.context.confirmed
            && let Some(key) = planned.confine(confirmed, self.job, plan)
        {
            // Somebody else may have created the namespace of a new Site. The next attempt looks.
            if states.is_none() {
                return Err(Interrupted::waiting(
                    Reason::Progressing,
                    format!("{key} is not in the confirmed plan"),
                ));
            }
            let what =
                if planned.has_begun { "the recovery has stopped" } else { "nothing was changed" };
            let why = format!("{what}, because this write {UNCONFIRMED}");
            return Err(Interrupted::Failed(vec![plan.notice(&key, Reason::PlanChanged, why)]));
        }
        Box::pin(self.execute(&planned, &observed, plan, progress, states.is_none())).await
    }

    async fn execute(
        self,
        planned: &SitePlan,
        observed: &Observed,
        plan: &mut Plan,
        progress: &mut AttemptProgress,
        is_fresh: bool,
    ) -> Answer<Created> {
        let Self { context, writer, job, done, .. } = self;
        let mut failures = self.refusals(planned, plan)?;
        self.save(planned, observed).await?;
        let saved = Box::pin(self.save_members(planned)).await?;
        if let Some(site) = self.site.filter(|_| job.is_site()) {
            context.take_turn(job, site, (planned, plan), &mut progress.watch).await?;
        }
        if let Some((reversal, keep_seconds)) = &job.follow_up.reversal
            && !progress.has_stored_reversal
        {
            let reversal = Reversal { restore: context.restore.clone(), ..reversal.clone() };
            context.store_reversal(job, &reversal, *keep_seconds).await?;
            progress.has_stored_reversal = true;
        }

        // Passwords and state come first, because a swap starts the workloads that read them.
        let returned = Box::pin(self.return_state(planned, observed, plan)).await?;
        for notice in saved.into_iter().chain(returned) {
            progress.precautions.retain(|it| *it != notice);
            progress.precautions.push(notice);
        }
        let mut pending =
            Vec::from_iter(planned.steps.iter().filter(|it| it.1.reverts()).map(|it| it.0));
        failures.extend(
            Box::pin(self.overwrite(planned, observed, plan, &mut pending, progress)).await?,
        );
        let mut notices = Box::pin(self.swap(&planned.swap, progress)).await?;

        let excluded = planned.steps.iter().filter(|(_, it)| matches!(it.state, State::Excluded));
        let excluded = Vec::from_iter(excluded.map(|(key, _)| key.clone()));
        notices.extend(describe_exclusions(planned, plan, observed, &excluded));
        let (left, taken): (Vec<_>, Vec<_>) = progress
            .precautions
            .iter()
            .cloned()
            .partition(|it| it.reason == Reason::ChangesNotUndone.as_str());
        failures.extend(left);
        notices.extend(taken);
        excluded.iter().for_each(|key| plan.leave_out(key));

        let missing = planned.steps.iter().filter(|(_, it)| matches!(it.state, State::Missing));
        let missing = &HashMap::from_iter(missing.map(|(key, it)| (key, &it.action)));
        let seen = &observed.seen;
        let inputs =
            Inputs { context, writer, job, plan, missing, seen: (!is_fresh).then_some(seen) };
        let wait_expired = progress.wait_expired && job.is_site();
        let created = Box::pin(create(inputs, done, wait_expired)).await;
        if !created.as_ref().is_ok_and(|it| it.refused.is_empty() && it.kept.is_empty()) {
            self.check_claims(plan, progress).await?;
        }
        let mut created = created?;
        for (key, step) in planned
            .steps
            .iter()
            .filter(|(key, it)| it.command.is_some() && missing.contains_key(key))
        {
            let own = created.notices.iter_mut().filter(|it| it.is_about(key));
            own.for_each(|it| it.command.clone_from(&step.command));
        }

        // What the other objects need is back now.
        if !pending.is_empty() {
            let now = Observed { seen: find_existing(writer, plan).await?, ..Observed::default() };
            failures.extend(
                Box::pin(self.overwrite(planned, &now, plan, &mut pending, progress)).await?,
            );
            let why = "not changed back, because an object that it needs is missing";
            failures.extend(
                pending.iter().map(|key| plan.notice(key, Reason::Conflict, why.to_owned())),
            );
        }

        // These may differ from the archive in their routine fields, so the final plan verifies them.
        let reverted = Vec::from_iter(progress.overwritten.keys().cloned());
        let returned = observed.state.iter().filter(|it| it.1.object.is_ok()).map(|it| it.0);
        let written = job.overwrites.keys().chain(&reverted).chain(returned);
        for key in written.filter(|key| seen.contains_key(key)) {
            let object = plan.object_label(key);
            created.notices.retain(|it| it.object != object);
            created.kept.insert(key.clone());
        }
        notices.extend(self.describe_overwrites(plan, observed, &reverted));

        failures
            .extend(Box::pin(self.remove(planned, observed, plan, progress, &mut created)).await?);
        self.restart(planned, plan, &reverted, &mut created).await?;

        // The workloads may not start until these are resolved.
        progress.wait_expired |=
            !failures.is_empty() || !observed.deleters.is_empty() || job.follow_up.stays_down;
        created.refused.extend(failures);
        created.refused.extend(emptied(plan, observed, &created));
        created.unswapped = excluded;
        created.kept.extend(created.existed.iter().filter(|key| plan.is_redeployed(key)).cloned());
        if !is_fresh && job.is_site() {
            notices.splice(..0, self.describe_grants(plan, observed, &reverted, &created));
        }
        created.notices.extend(notices);
        Ok(created)
    }

    /// Returns the planned refusals. Interrupts the attempt if one may yet pass, or must stop the other writes.
    fn refusals(&self, planned: &SitePlan, plan: &Plan) -> Answer<Vec<RestoreFailure>> {
        let is_settling = self.context.is_settling();
        let has_backup = self.context.rules.has_backup();
        // The finalizer may need one of the missing objects in order to finish.
        if let Some(deleter) = planned.deleters.first().filter(|_| is_settling) {
            return Err(Interrupted::waiting(Reason::StillTerminating, deleter.in_words()));
        }

        let mut failures = vec![];
        let mut is_final = false;
        let steps = planned
            .steps
            .iter()
            .filter(|(_, it)| !matches!(it.state, State::Missing | State::Added));
        for (key, step) in steps {
            let Action::Refuse(reason, why) = &step.action else { continue };
            let awaits_disk = step.found().is_some_and(|it| matches!(it.disk, Disk::Stays(..)))
                || key.is_pvc() && planned.swap.is_refused_by_rollback;
            if is_settling && *reason == Reason::StillTerminating {
                return Err(Interrupted::Waiting(*reason, format!("{key} {why}")));
            }
            if is_settling && awaits_disk {
                return Err(Interrupted::Waiting(Reason::RollingBack, why.clone()));
            }

            // The objects of one backup fit only each other, and a Site must not go into service without its data.
            is_final |= has_backup && *reason != Reason::StillTerminating;
            failures.extend(step.failure(plan, key));
        }
        if is_final { Err(Interrupted::Failed(failures)) } else { Ok(failures) }
    }

    /// A value is overwritten or removed only while a verified backup contains it. The next attempt reads that.
    async fn save(&self, planned: &SitePlan, observed: &Observed) -> Answer<()> {
        let destroys = planned
            .steps
            .values()
            .any(|it| matches!(it.action, Action::Overwrite | Action::Remove));
        let Some(site) = self.site.filter(|_| destroys && observed.saved.is_none()) else {
            return Ok(());
        };

        let api = Api::all(self.context.cluster.client.clone());
        backups::await_end(&api, &self.context.safety_backup(site), None).await?;
        Ok(())
    }

    /// Plans again if a controller was quicker to create a PVC.
    async fn check_claims(&self, plan: &Plan, progress: &AttemptProgress) -> Answer<()> {
        if self.context.rules.has_backup() {
            return Ok(());
        }

        let seen = find_existing(self.writer, plan).await?;
        let changes =
            swap::changes(&self.live(plan), &seen, &progress.swaps, Probe::Events).await?;
        changes.first().map_or(Ok(()), |it| {
            Err(Interrupted::waiting(
                Reason::Progressing,
                format!("{} needs its volume back", it.key),
            ))
        })
    }

    fn describe_overwrites(
        &self,
        plan: &Plan,
        observed: &Observed,
        keys: &[ObjectKey],
    ) -> Vec<RestoreFailure> {
        let Self { context, job, site: Some(site), .. } = self else { return vec![] };
        let has_work = !keys.is_empty() || plan.items().any(|(key, _)| observed.has_work(key));
        if !has_work && context.rules.differing == Differing::OverwriteNamed {
            return vec![nothing_to_revert(job)];
        }

        let source = match context.rules.archive {
            Archive::Events => "the recycle bin".to_owned(),
            Archive::Backup => format!("backup {}", job.backup.name),
        };
        let why = format!(
            "overwritten from {source}; Backup {} has the previous version",
            context.safety_backup(site).name_any()
        );
        keys.iter().map(|key| plan.notice(key, Reason::Reverted, why.clone())).collect()
    }

    fn describe_grants(
        &self,
        plan: &Plan,
        observed: &Observed,
        reverted: &[ObjectKey],
        created: &Created,
    ) -> Vec<RestoreFailure> {
        let mut notices = vec![];
        for (key, grant) in plan.index.grants.iter().filter(|(key, _)| plan.item(key).is_some()) {
            let is_new = observed.seen.get(key).is_none_or(|it| it.is_ours)
                && !created.left_out.contains(key);
            if is_new || reverted.contains(key) {
                let notice = plan.notice(key, Reason::AccessGranted, grant.clone());
                // The status has room for only some notices.
                tracing::info!(
                    restore = self.context.restore,
                    object = notice.object,
                    "{}",
                    notice.message
                );
                notices.push(notice);
            }
        }
        notices
    }
}

impl RestoreContext {
    pub async fn store_reversal(
        &self,
        job: &Job,
        reversal: &Reversal,
        keep_seconds: i64,
    ) -> Answer<()> {
        let written =
            write_reversal(&self.store, &job.site, reversal, self.cluster.now(), keep_seconds)
                .await;
        written.map_err(|error| Interrupted::waiting(Reason::StoreUnavailable, error))
    }
}

/// Returns a failure for each object that this recovery has created without the data that it stands for.
fn emptied(plan: &Plan, observed: &Observed, created: &Created) -> Vec<RestoreFailure> {
    let is_new = |key: &&ObjectKey| {
        observed.seen.get(*key).is_none_or(|it| it.is_ours) && !created.left_out.contains(*key)
    };
    let keys = plan.items().map(|(key, _)| key).filter(|key| plan.returns_empty(key));
    let failure = |key| plan.notice(key, Reason::ExternalData, RETURNS_EMPTY.to_owned());
    keys.filter(is_new).map(failure).collect()
}

fn describe_exclusions(
    planned: &SitePlan,
    plan: &Plan,
    observed: &Observed,
    excluded: &[ObjectKey],
) -> Vec<RestoreFailure> {
    let mut notices = vec![];
    let mut outdated = vec![];
    for key in excluded {
        match &planned.steps[key].action {
            Action::Keep(Reason::Excluded, _) => outdated.push(key.to_string()),
            // For a workload that still exists, the failure of its PVC says enough.
            Action::Keep(Reason::RollbackRefused, _) if observed.seen.contains_key(key) => {}
            Action::Keep(reason, why) => notices.push(plan.notice(key, *reason, why.clone())),
            _ => {}
        }
    }

    if !outdated.is_empty() {
        let names = listed(&outdated, 30);
        let why = format!("not restored, because the new deployment has its own history: {names}");
        notices.push(failure(&plan.name, None, Reason::Excluded, why));
    }
    notices
}
