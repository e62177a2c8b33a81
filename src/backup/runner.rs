//! Takes a Backup through its steps: queue, hooks, snapshots, hooks, archive, copies, catalogue.
//!
//! The archive is written as soon as the snapshots are taken, so that objects and data match. It
//! enters the catalogue only when the snapshots are ready and the data is copied, which can take hours.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use parking_lot::Mutex;

use super::data::{self, Copied, Data, Turns};
use super::decision::{Decision, Job, Next, Step};
use super::draft::Draft;
use super::facts::{Facts, Outcome};
use super::shared::{self, Saver, SharedObjects};
use super::snapshots::retake::Archive;
use super::snapshots::{self, Taken};
use super::status::save;
use super::{act, batch, decide, hooks, observe, turn};
use crate::cluster::objects::site_objects::SharedMetadata;
use crate::cluster::{Context, Result};
use crate::data::{Movers, Queue};
use crate::kinds::{Backup, BackupStatus, ConditionType, Conditions, Time};
use crate::store::{CataloguedData, CataloguedSnapshot, Store};

/// How long a backup runs before its status reports `Progressing`.
const PROGRESS_DELAY: Duration = Duration::from_secs(10);

type Survey = Option<Arc<SharedMetadata>>;

pub struct Runner {
    pub ctx: Context,
    pub store: Store,
    pub queue: Queue,
    pub movers: Option<Movers>,
    shared: SharedObjects,
    /// By the UID of the Backup.
    runs: Mutex<HashMap<String, Run>>,
}

/// What the operator remembers between the reconciles of a Backup that has started.
struct Run {
    /// When the work began, or continued after an interruption.
    since: Time,
    /// Whether the last reconcile could not work towards the archive.
    is_interrupted: bool,
    draft: Option<Box<Draft>>,
    /// The temporary snapshots, once all are ready. Staging checks each of them again.
    ready: Option<Vec<CataloguedSnapshot>>,
    turns: Turns,
    /// The last facts, once the archive is written.
    facts: Option<Box<Facts>>,
}

impl Run {
    fn new(since: Time) -> Self {
        Self {
            since,
            is_interrupted: false,
            draft: None,
            ready: None,
            turns: Turns::new(),
            facts: None,
        }
    }
}

fn has_started(facts: &Facts) -> bool {
    facts.backup.status.as_ref().is_some_and(BackupStatus::has_started)
}

impl Runner {
    pub fn new(ctx: Context, store: Store, queue: Queue, movers: Option<Movers>) -> Self {
        Self { ctx, store, queue, movers, shared: SharedObjects::default(), runs: Mutex::default() }
    }

    /// Forgets a Backup that has ended or was deleted.
    pub fn forget(&self, uid: &str) {
        self.runs.lock().remove(uid);
        self.queue.lock().leave_all(uid);
    }

    /// Returns the facts that the archive of a Backup was written with.
    pub fn settled_facts(&self, backup: &Backup) -> Option<Facts> {
        self.runs.lock().get_mut(&backup.uid()?)?.facts.take().map(|it| *it)
    }

    fn data(&self) -> Data<'_> {
        Data { ctx: &self.ctx, store: &self.store, movers: self.movers.as_ref() }
    }

    /// Advances an unfinished Backup as far as possible.
    pub async fn advance(&self, facts: &mut Facts, survey: Survey) -> Result<Decision> {
        let uid = facts.backup.uid().unwrap_or_default();
        let mut run = self.runs.lock().remove(&uid).unwrap_or_else(|| Run::new(self.ctx.now()));
        let result = self.step(facts, &mut run, survey).await;

        let is = |type_| result.as_ref().is_ok_and(|it| it.status.conditions.is_true(type_));
        let has_ended = result.as_ref().is_ok_and(|it| it.status.has_ended());
        let mut queue = self.queue.lock();
        match turn::occupied(&facts.backup, facts.site.as_ref()) {
            _ if has_ended || run.is_interrupted => queue.leave_all(&uid),
            Some(request) => queue.hold(request, Instant::now()),
            None if is(ConditionType::Queued) && !has_started(facts) => {}
            None => queue.leave(&uid),
        }
        if !has_ended && (has_started(facts) || run.draft.is_some()) {
            run.facts = run.draft.is_some().then(|| Box::new(facts.clone()));
            self.runs.lock().insert(uid, run);
        }
        result
    }

    async fn step(&self, facts: &mut Facts, run: &mut Run, survey: Survey) -> Result<Decision> {
        let ctx = &self.ctx;
        if hooks::are_overdue(facts, ctx.now()) {
            hooks::run_after_snapshot(self.data(), facts).await?;
        }
        // A backup that has its objects and data is completed even if the namespace was lost since.
        let drafted = run.draft.as_ref().map(|draft| draft.job.clone());
        let site_uid = facts.site.as_ref().and_then(ResourceExt::uid);
        let drafted = drafted.filter(|job| {
            site_uid.as_ref() == Some(&job.header.site.uid)
                && !facts.is_site_purging()
                && facts.stopped_for().is_none()
        });
        let mut decision =
            match drafted.map_or_else(|| decide::decide(facts, ctx.now()), Step::BackUp) {
                Step::Report(decision) => {
                    run.is_interrupted = true;
                    decision
                }
                Step::BackUp(job) => self.back_up(facts, run, job, survey).await?,
            };
        if decision.status.conditions.is_true(ConditionType::Stalled)
            && decision.status.has_started()
        {
            let waiting = hooks::run_after_snapshot(self.data(), facts).await?;
            if let Some(waiting) = waiting.filter(|decision| !decision.status.has_ended()) {
                return Ok(waiting);
            }
            let hooks = facts.backup.status.as_ref().map(|it| it.after_snapshot_hooks.clone());
            decision.status.after_snapshot_hooks = hooks.unwrap_or_default();
            // Temporary snapshots go after the status is written, because a retry would miss them.
            if !(decision.status.is_partial() && snapshots::decide::are_temporary(facts)) {
                snapshots::lifetime::discard(ctx, &self.store, &facts.backup).await?;
            }
        }
        if decision.status.has_ended() {
            // Nothing else would delete them soon after a crash. Temporary snapshots must outlast the last write.
            if snapshots::retake::has_discarded(facts) && !snapshots::decide::are_temporary(facts) {
                crate::snapshots::cleanup::after(ctx, &snapshots::owner(&facts.backup)).await?;
            }
            snapshots::decide::conclude(&mut decision.status, ctx.now());
            self.data().conclude(&mut decision.status).await?;
            if let Some(draft) = run.draft.take() {
                draft.discard(&self.store).await;
            }
        }
        Ok(decision)
    }

    /// Plans a new Backup and waits for its turn. Returns `None` when the hooks may start.
    async fn enter(&self, facts: &mut Facts) -> Result<Option<Decision>> {
        let ctx = &self.ctx;
        // Hooks and snapshots run only once, so do not start them while the backup cannot be written.
        if (hooks::are_ahead(facts) || snapshots::are_wanted(facts))
            && let Err(outcome) = act::check_store_and_discovery(ctx, &self.store).await
        {
            return Ok(Some(decide::report(facts, &outcome, ctx.now())));
        }

        let mut request = turn::to_start(facts, &[], None);
        if snapshots::are_wanted(facts) {
            let (claims, classes) = snapshots::observe::claims(ctx, facts).await?;
            if let Some(refusal) = snapshots::plan_for(ctx, facts, &claims, classes.as_deref()) {
                return Ok(Some(refusal));
            }
            request = turn::to_start(facts, &claims, classes.as_deref());
        }

        // After a restart, the queue does not know the running movers yet.
        if let Some(movers) = self.movers.as_ref().filter(|_| request.is_some()) {
            movers.refresh().await?;
        }
        if let Some(blocker) = request.and_then(|it| self.queue.lock().ask(it, Instant::now())) {
            return Ok(Some(turn::queued(facts, blocker, ctx.now())));
        }

        if let Some(status) = &mut facts.backup.status {
            status.conditions.unset(ConditionType::Queued);
        }
        self.data().open_generation(facts).await.map(|()| None)
    }

    /// Snapshots are taken again after an interruption, but only twice. A trial archive therefore shows
    /// first that the cause is gone.
    async fn end_interruption(&self, facts: &Facts, run: &mut Run, job: &Job) -> Option<Decision> {
        let Self { ctx, store, .. } = self;
        let mut planned = facts.backup.status.iter().flat_map(|it| &it.snapshots);
        let has_archive = facts.backup.status.iter().any(|it| it.resource_versions.is_some());

        let mut decision = None;
        if !has_archive && planned.any(|it| it.handle.is_some()) {
            match Box::pin(act::write_draft(ctx, store, job.clone(), None, Duration::ZERO)).await {
                Ok(trial) => trial.discard(store).await,
                Err(outcome) => return Some(decide::report(facts, &outcome, ctx.now())),
            }
            // The next attempt has another location.
            decision = Some(self.continue_soon(facts));
        }

        run.is_interrupted = false;
        run.since = ctx.now();
        decision
    }

    fn continue_soon(&self, facts: &Facts) -> Decision {
        Decision {
            next: Next::Wait(Duration::from_secs(1)),
            ..snapshots::decide::waiting(facts, self.ctx.now())
        }
    }

    async fn back_up(
        &self,
        facts: &mut Facts,
        run: &mut Run,
        job: Job,
        survey: Survey,
    ) -> Result<Decision> {
        let Self { ctx, store, .. } = self;
        if run.is_interrupted
            && let Some(decision) = self.end_interruption(facts, run, &job).await
        {
            return Ok(decision);
        }
        turn::forget_plan(facts);
        if let Some(decision) = self.data().prepare(facts) {
            return Ok(decision);
        }
        if !has_started(facts)
            && let Some(decision) = self.enter(facts).await?
        {
            return Ok(decision);
        }
        if let Some(decision) = hooks::run_before_backup(self.data(), facts).await? {
            return Ok(decision);
        }

        if run.draft.is_none() {
            run.draft = Draft::resume(ctx, store, facts, &job).await?.map(Box::new);
        }
        let archive = if run.draft.is_some() { Archive::Written } else { Archive::Due(run.since) };
        let Taken { ready, finished } = match run.ready.clone() {
            ready @ Some(_) => Taken { ready, finished: vec![] },
            None => match snapshots::take(ctx, store, facts, archive).await? {
                Ok(taken) => taken,
                Err(decision) => return Ok(*decision),
            },
        };
        if let Some(decision) = hooks::run_after_snapshot(self.data(), facts).await? {
            return Ok(decision);
        }

        let draft = match &mut run.draft {
            Some(draft) => draft,
            none => {
                // The shared list is older than the hooks and the snapshots.
                let survey = survey.filter(|_| !has_started(facts));
                let max_age = batch::age_of_snapshots(&facts.backup, ctx.now());
                match self
                    .with_progress(facts, act::write_draft(ctx, store, job, survey, max_age))
                    .await
                {
                    Ok(draft) => none.insert(Box::new(draft)),
                    Err(outcome) => {
                        run.is_interrupted = true;
                        return Ok(decide::report(facts, &outcome, ctx.now()));
                    }
                }
            }
        };
        if let Some(status) = &mut facts.backup.status {
            draft.record(status);
        }

        let claims = draft.claims().to_vec();
        let mut is_covered = snapshots::decide::cover(facts, &claims);
        if let Some(ready) = ready.as_ref().filter(|_| is_covered) {
            is_covered = self.data().plan(facts, &claims, ready).await?;
        }
        snapshots::delete_finished(ctx, facts, &finished).await?;
        if !is_covered {
            return self.include_new_claims(facts, run).await;
        }
        let Some(ready) = ready else {
            return Ok(snapshots::decide::waiting(facts, ctx.now()));
        };

        let copied = self.data().copy(facts, &claims, &ready, &mut run.turns).await?;
        match copied {
            Copied::All(stored) => self.publish(facts, run, ready, stored).await,
            Copied::Not(decision) => {
                run.ready = snapshots::decide::are_temporary(facts).then_some(ready);
                Ok(*decision)
            }
        }
    }

    async fn publish(
        &self,
        facts: &mut Facts,
        run: &mut Run,
        mut ready: Vec<CataloguedSnapshot>,
        stored: Vec<CataloguedData>,
    ) -> Result<Decision> {
        let Self { ctx, store, .. } = self;

        ready.retain(|_| !snapshots::decide::are_temporary(facts));
        let failure = |facts: &Facts| {
            snapshots::decide::failure(facts, ctx.now())
                .or_else(|| data::decide::failure(facts, ctx.now()))
        };
        // PVCs also fail while their namespace is being deleted. Such a backup must not become the newest.
        if let Some(failure) = failure(facts) {
            if observe::is_losing_a_namespace(ctx, facts).await? {
                return Ok(failure);
            }
            save(ctx, facts).await?;
        }

        // If this attempt fails, the next one continues as after a restart.
        let draft =
            std::mem::replace(run, Run::new(ctx.now())).draft.expect("the archive is written");
        let claims = draft.claims().to_vec();
        let max_age = shared::max_age(&facts.backup, ctx.now());
        let shared = Saver { ctx, store, known: &self.shared, max_age };
        let published = act::publish(shared, *draft, ready, stored, decide::failed_data(facts));
        match self.with_progress(facts, published).await {
            Ok(result) => {
                let mut decision = match failure(facts) {
                    Some(failure) => decide::partial(facts, &result, failure, ctx.now()),
                    None => decide::report(facts, &Outcome::Verified(Box::new(result)), ctx.now()),
                };
                let unbound = snapshots::decide::unbound(facts, &claims);
                snapshots::decide::ready(&mut decision.status, &unbound, ctx.now());
                Ok(decision)
            }
            Err(outcome) => Ok(decide::report(facts, &outcome, ctx.now())),
        }
    }

    /// Handles a PVC that was bound in the meantime: takes the snapshots and writes the archive again.
    async fn include_new_claims(&self, facts: &mut Facts, run: &mut Run) -> Result<Decision> {
        run.ready = None;
        // The earlier snapshots do not fit the next archive.
        run.since = self.ctx.now();
        if let Some(status) = &mut facts.backup.status {
            status.resource_versions = None;
        }
        if let Some(draft) = run.draft.take() {
            draft.discard(&self.store).await;
        }
        let refusal = snapshots::plan(&self.ctx, facts).await?;
        Ok(refusal.unwrap_or_else(|| self.continue_soon(facts)))
    }

    /// Awaits work on the archive, and reports `Progressing` if it is slow.
    async fn with_progress<T>(&self, facts: &mut Facts, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if let Ok(result) = tokio::time::timeout(PROGRESS_DELAY, &mut work).await {
            return result;
        }
        facts.backup.status = Some(decide::in_progress(facts, self.ctx.now()));
        if let Err(error) = save(&self.ctx, facts).await {
            tracing::warn!("cannot report the progress of a Backup: {error}");
        }
        work.await
    }
}
