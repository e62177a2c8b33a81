//! The restore controller. It restores deleted sites and lost namespaces from their archives, then
//! reads every object back and compares it with the backup.
//!
//! This controller must not overwrite or delete existing objects. The exceptions are a confirmed
//! [`rollback`], which replaces PVCs and keeps their volumes, and the overwrites and removals
//! in the [`plan`] of a Site.

mod action;
mod archive;
mod backups;
mod consent;
#[cfg(test)]
pub(crate) mod database_fixtures;
mod decide;
mod dry_run;
mod ending;
mod estimate;
#[cfg(test)]
mod fixtures;
pub(crate) mod gate;
mod history;
pub(crate) mod job;
mod mass_rollback;
mod members;
mod memory_budget;
pub(crate) mod metrics;
mod missing;
mod new_claim;
mod objects;
mod observe;
mod orphans;
mod plan;
mod registry;
pub(crate) mod removal;
mod rollback;
mod run;
mod scheduler;
pub mod serving;
pub(crate) mod site;
pub(crate) mod source;
mod tenants;
#[cfg(test)]
mod tests;
pub(crate) mod undo;
mod verdict;
/// Public for the seeded test in `tests/volumes`.
pub mod volume;
mod waves;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};
use tokio::sync::watch;

use self::volume::facts::Options;
use self::waves::turns::Turns;
use crate::cluster::objects::disks::index::VolumeIndex;
use crate::cluster::{Context, Result, Shutdown, controller, drive, write_status};
use crate::data::{self, Movers};
use crate::kinds::{ConditionType, Conditions, MissingObjects, Reason, Restore, RestoreSpec, Time};
use crate::snapshots::{cleanup, objects::Owner};
use crate::store::Store;
use archive::Selection;
use consent::Writes;
use decide::{Decision, Step};
use job::{SitePhase, SiteReport};
use missing::Moment;
use objects::snapshot_contents::Contents;
pub use registry::Timeline;
use registry::{CANCELLED, Reconciler, RunState, RunStates};
use scheduler::cancellation::Cancellation;
use scheduler::forecast::{self, Forecast};
use scheduler::state::{ProgressUpdate, Scheduler};
use site::context::RestoreContext;
use site::stage::Stages;
use source::selection::{SourceError, store_error};
use source::{Facts, RestoreScope};

/// How long one reconcile may keep starting sites while others could not be prepared.
const START_WINDOW: Duration = Duration::from_secs(300);
/// The timeout of one reconcile, which restores all prepared sites regardless of their size. Hangs
/// are caught by the timeouts of single requests to the API server and the backup store.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Throttles status updates: wait this multiple of the last write's latency. Writing the status of
/// a Restore with a thousand Backups is slow on a busy API server, and slows everything else.
const STATUS_THROTTLE_FACTOR: u32 = 10;
/// The maximum pause between status updates.
const MAX_STATUS_PAUSE: Duration = Duration::from_secs(10);
/// Pause at least one second per this many sites, because the Restore object grows with the number
/// of sites.
const SITES_PER_PAUSE_SECOND: usize = 250;

pub async fn run(
    ctx: Context,
    store: Store,
    movers: Option<Movers>,
    timeline: Timeline,
    down: Shutdown,
) {
    let restores: Api<DeserializeGuard<Restore>> = Api::all(ctx.client.clone());
    let controller = controller(restores);
    let seen = controller.store();
    let reconciler = Reconciler {
        ctx: ctx.clone(),
        store,
        movers,
        runs: RunStates::default(),
        restores: seen,
        volumes: VolumeIndex::default(),
        plans: Arc::default(),
        timeline,
    };
    let orphans = orphans::run(reconciler.clone(), down.clone());
    let restores = drive("restore", controller, ctx, TIMEOUT, down, move |restore| {
        reconcile(reconciler.clone(), restore)
    });
    tokio::join!(restores, orphans);
}

async fn reconcile(reconciler: Reconciler, restore: Arc<Restore>) -> Result<Action> {
    let ctx = &reconciler.ctx;
    let (uid, name) = (restore.uid().unwrap_or_default(), restore.name_any());
    let Some(mut facts) = observe::observe(ctx, &reconciler.store, &name).await? else {
        return Ok(Action::await_change());
    };
    if facts.restore.spec.dry_run {
        return Box::pin(dry_run::reconcile(
            reconciler.context(&uid, &facts.restore),
            facts,
            &reconciler.plans,
            reconciler.timeline,
        ))
        .await;
    }
    let idle = history::record(ctx, &reconciler.store, &facts.restore).await;
    let leads_rollbacks = facts.restore.leads_rollbacks();
    if facts.restore.spec.rollback.is_some() && !leads_rollbacks
        || facts.restore.spec.volume.is_some()
    {
        let (has_ended, mut context) =
            (facts.restore.has_ended(), reconciler.context(&uid, &facts.restore));
        // These poll every second, so they must not list all volumes each time.
        (context.cluster, context.volumes) = (ctx.clone(), reconciler.volumes.clone());

        // A rollback that another Restore has started is a part of that one.
        let site =
            facts.restore.status.as_ref().and_then(|it| Some(it.rollback.as_ref()?.site.clone()));
        let whole = facts.restore.owner_references().first().map_or(&name, |it| &it.name);
        let _attribution =
            site.as_ref().filter(|_| !has_ended).map(|it| ctx.journal.attribute(it, whole));
        let action = match facts.restore.spec.volume {
            Some(_) => new_claim::reconcile(&context, facts).await?,
            None => rollback::reconcile(&context, facts, &reconciler.restores).await?,
        };
        return Ok(if has_ended { idle } else { action });
    }
    let had_ended = facts.restore.has_ended();
    let began = facts.restore.status.as_ref().is_some_and(|status| status.start_time.is_some());
    if leads_rollbacks && !had_ended && !began {
        let context = reconciler.context(&uid, &facts.restore);
        if let Some(action) = Box::pin(dry_run::review::review(context, &facts)).await? {
            return Ok(action);
        }
    }
    let mut confirmed = None;
    if !had_ended && !facts.restore.spec.cancel {
        match Box::pin(reconciler.confirmed(&uid, &facts)).await {
            Ok(writes) => confirmed = writes,
            Err(obstacle) => facts.obstacle = Some(obstacle),
        }
    }
    if !began
        && !had_ended
        && !facts.restore.spec.cancel
        && let (None, Some(Ok(choice))) = (&facts.obstacle, &facts.choice)
    {
        facts.obstacle = undo::record(ctx, &reconciler.store, &name, choice).await.err();
    }
    let decision = match decide::decide(&facts, ctx.now()) {
        Step::Report(decision) => {
            if began && decision.requeue.is_none() && !facts.restore.has_ended() {
                let condition = decision.status.conditions.get(ConditionType::Succeeded);
                let why = condition.map_or("", |condition| &condition.message);
                orphans::abandon_other_sites(ctx, &name, &[], why).await?;
            }
            write_decision(ctx, &mut facts, &decision).await?;
            *decision
        }
        Step::Work(scope) => {
            // Free the Backups, which use as much memory as everything else. The next reconcile
            // reads them again.
            facts.backups.clear();
            if began && !scope.failed.is_empty() {
                let why =
                    "the Backup that the Restore names no longer exists or is no longer verified";
                orphans::abandon_other_sites(ctx, &name, &scope.jobs, why).await?;
            }
            let decision = reconciler.resume(&uid, &mut facts, &scope, confirmed).await?;
            let Some(decision) = decision else { return Ok(Action::await_change()) };
            if decision.requeue.is_none() {
                remove_staged_snapshots(ctx, &Owner::restore(&name, &uid)).await;
            }
            decision
        }
    };
    if let Some(movers) =
        reconciler.movers.as_ref().filter(|_| decision.requeue.is_none() && !had_ended)
    {
        movers.queue.lock().leave_all(&uid);
        data::cleanup::after(ctx, &Owner::restore(&name, &uid)).await;
    }
    if decision.requeue.is_none() {
        reconciler.forget(&uid).await;
    }
    Ok(decision.requeue.map_or(idle, Action::requeue))
}

/// A failure is only logged, because housekeeping removes them too.
async fn remove_staged_snapshots(ctx: &Context, owner: &Owner) {
    if let Err(error) = cleanup::after(ctx, owner).await {
        tracing::warn!(restore = owner.name, %error, "cannot delete the VolumeSnapshots of the Restore");
    }
}

/// A failure is only logged, because no restore waits for its advice.
async fn look_for_missing(
    context: &RestoreContext,
    scope: &RestoreScope,
    moment: Moment,
) -> Option<MissingObjects> {
    let found = Box::pin(context.missing_objects(&scope.jobs, moment)).await;
    found.inspect_err(|error| tracing::warn!(restore = context.restore, "{error}")).ok()
}

/// Returns the object selection of a Restore.
fn selection(spec: &RestoreSpec) -> Selection {
    let sites = spec.source.sites.as_ref().map(|sites| sites.ids.len());
    let named = sites.or(spec.source.backup_refs.as_ref().map(Vec::len));
    Selection {
        include: spec.include.clone().unwrap_or_default(),
        exclude: spec.exclude.clone().unwrap_or_default(),
        single_site: named == Some(1),
    }
}

async fn write_decision(ctx: &Context, facts: &mut Facts, decision: &Decision) -> Result<()> {
    let api: Api<Restore> = Api::all(ctx.client.clone());
    let old = facts.restore.status.as_ref();
    write_status(&api, &facts.restore, old, &decision.status, false).await?;
    facts.restore.status = Some(decision.status.clone());
    for event in &decision.events {
        ctx.record_event(&facts.restore, event).await;
    }
    Ok(())
}

impl Reconciler {
    fn context(&self, uid: &str, restore: &Restore) -> RestoreContext {
        let created = restore.metadata.creation_timestamp.as_ref().map(Time::from);
        let mut cluster = self.ctx.clone();
        cluster.client = self.ctx.bulk.clone();
        RestoreContext {
            cluster,
            defaults: Arc::default(),
            policies: Arc::default(),
            store: source::moving::store_of(restore, &self.store).unwrap_or(&self.store).clone(),
            restore: restore.name_any(),
            uid: uid.to_owned(),
            created: created.unwrap_or_else(|| self.ctx.now()),
            rules: action::rules::Rules::of(&restore.spec),
            spec: Arc::new(RestoreSpec { source: Default::default(), ..restore.spec.clone() }),
            stages: Stages::default(),
            contents: Contents::default(),
            began: restore.status.as_ref().and_then(|status| status.start_time),
            selection: selection(&restore.spec),
            include_purged: restore.spec.include_purged,
            is_dry_run: restore.spec.dry_run,
            names_request: restore.spec.source.deletion_request_ref.is_some(),

            accept_data_loss: restore.spec.accept_data_loss,
            run_hooks: restore.spec.run_hooks.unwrap_or(
                restore.spec.include.is_none() && restore.spec.source.recycle_bin.is_none(),
            ),
            volumes: VolumeIndex::default(),
            options: Options::of(restore),
            references: Arc::default(),
            addresses: Default::default(),
            journal_settled: Arc::default(),
            external_kinds: Arc::default(),
            restores: self.restores.clone(),
            undone: Arc::default(),
            data: restore.spec.data(),
            movers: self
                .movers
                .clone()
                .map(|it| if restore.spec.r#move { it.reading_source() } else { it }),
            confirmed: None,
            turns: Turns::of(
                restore.status.as_ref().and_then(|it| it.waves.clone()).unwrap_or_default(),
            ),
        }
    }

    /// Returns the writes that `spec.confirmPlan` stands for. They are stored before the first write, because
    /// the plan cannot be made again after that.
    async fn confirmed(
        &self,
        uid: &str,
        facts: &Facts,
    ) -> Result<Option<Arc<Writes>>, SourceError> {
        let Some(digest) = facts.restore.confirmation() else { return Ok(None) };
        let stored = self.store.confirmed_writes(uid).await.map_err(|it| store_error(&it))?;
        let has_begun = facts.restore.status.as_ref().is_some_and(|it| it.start_time.is_some());
        if stored.is_some() || has_begun {
            return Ok(stored.map(Arc::new));
        }

        let remembered = self.plans.lock().get(digest);
        let writes = match remembered {
            Some(writes) => writes,
            None => Arc::new(dry_run::writes(self.context(uid, &facts.restore), facts).await?),
        };
        if writes.digest() != *digest {
            let why = "it would now write other objects than in the confirmed plan, so nothing was changed. Review the plan again";
            return Err(SourceError::Refused(Reason::PlanChanged, why.to_owned()));
        }
        self.store.record_confirmed_writes(uid, &*writes).await.map_err(|it| store_error(&it))?;
        Ok(Some(writes))
    }

    /// Makes one attempt at every unfinished site, and writes the progress. Returns `None` if the
    /// Restore was deleted.
    async fn resume(
        &self,
        uid: &str,
        facts: &mut Facts,
        scope: &RestoreScope,
        confirmed: Option<Arc<Writes>>,
    ) -> Result<Option<Decision>> {
        let state = self.run_state(uid, &facts.restore.name_any()).await;
        let mut sites = state.sites.lock().await;
        let sites = &mut *sites;
        let context = &RestoreContext { confirmed, ..self.context(uid, &facts.restore) };
        let parallelism = usize::try_from(facts.restore.spec.parallelism).unwrap_or(1);
        let mut forecast = state.forecast.lock().await;
        let forecast = match &mut *forecast {
            Some(forecast) => forecast,
            // The timings of restores say nothing about a rollback.
            none if facts.restore.leads_rollbacks() => none.insert(Forecast::from(&[], false)),
            none => {
                let drill = facts.restore.spec.source.drill.is_some();
                let may_fill = scope.jobs.iter().any(|job| context.may_fill(job));
                let movers = self.movers.as_ref().filter(|_| may_fill).map_or(0, Movers::limit);
                none.insert(Forecast::load(&self.store, drill, movers).await)
            }
        };
        let mut unreadable = vec![];
        if facts.restore.spec.source.store.is_some() && !facts.restore.spec.cancel {
            unreadable = context.read_policies().await?;
        }
        if facts.restore.status.as_ref().is_none_or(|status| status.start_time.is_none()) {
            // Report what the cluster lacks before creating any site.
            facts.missing = look_for_missing(context, scope, Moment::Before).await;
            forecast.refresh(&scope.jobs, sites, &context.stages, parallelism);
            let update = ProgressUpdate::of(&scope.jobs, sites, forecast);
            self.report_progress(facts, scope, &state, update).await?;
        }
        let cancellation = Cancellation::default();
        let mut cancellable = context.clone();
        cancellable.cluster.client = cancellation.client(&context.cluster.client);
        let leads_rollbacks = facts.restore.leads_rollbacks();
        let stop = || match self.stop_cause(&context.restore, &context.uid) {
            // The result must say how each running rollback has ended.
            Some(CANCELLED) if leads_rollbacks => {
                context.turns.cancel();
                None
            }
            cause => cause,
        };
        if facts.restore.spec.cancel {
            context.turns.cancel();
        }
        let (sender, mut receiver) = watch::channel(ProgressUpdate::default());
        let reporter = async {
            while receiver.changed().await.is_ok() {
                let update = receiver.borrow_and_update().clone();
                // Only the final report ends the Restore.
                if !update.reports.iter().any(SiteReport::is_open) {
                    continue;
                }
                facts.policies = [unreadable.clone(), context.policy_notices().await].concat();
                let started = Instant::now();
                // A failed update is repeated by the final write or the next reconcile.
                if let Err(error) = self.report_progress(facts, scope, &state, update).await {
                    tracing::warn!(restore = context.restore, %error, "cannot update the Restore status");
                }
                // The pause ends early when the scheduler finishes.
                let min_pause =
                    Duration::from_secs((scope.jobs.len() / SITES_PER_PAUSE_SECOND) as u64);
                let pause = (started.elapsed() * STATUS_THROTTLE_FACTOR)
                    .max(min_pause)
                    .min(MAX_STATUS_PAUSE);
                let finished = async { while receiver.changed().await.is_ok() {} };
                let _ = tokio::time::timeout(pause, finished).await;
            }
        };
        let scheduler = async {
            let mut scheduler = Scheduler {
                context,
                cancellable: &cancellable,
                jobs: &scope.jobs,
                sites: &mut *sites,
                cancellation: &cancellation,
                stop: &stop,
                forecast: &mut *forecast,
                updates: sender,
                last_update: Instant::now(),
                slots: parallelism.max(1),
            };
            scheduler.run(START_WINDOW).await
        };
        let (result, ()) = tokio::join!(scheduler, reporter);
        result?;
        if cancellation.is_cancelled() || context.turns.is_cancelled() {
            // Read the Restore again to find out whether it was cancelled or deleted.
            let Some(now) = observe::observe(&self.ctx, &self.store, &context.restore).await?
            else {
                return Ok(None);
            };
            if now.restore.uid().as_deref() != Some(&context.uid) {
                return Ok(None);
            }
            facts.restore = now.restore;
        }
        facts.policies = [unreadable, context.policy_notices().await].concat();
        let update = ProgressUpdate::of(&scope.jobs, sites, forecast);
        let has_missed = facts.restore.status.iter().any(|it| it.missing.is_some())
            || update.reports.iter().any(|it| !matches!(it.phase, SitePhase::Verified(_)));
        if has_missed && !update.reports.iter().any(SiteReport::is_open) {
            facts.missing = look_for_missing(context, scope, Moment::After).await;
        }
        let decision = self.report_progress(facts, scope, &state, update).await?;
        if decision.requeue.is_none()
            && !leads_rollbacks
            && let Some(run) = forecast.timings(&facts.restore, &context.uid, sites)
        {
            forecast::record_accuracy(&self.ctx.metrics, &run);
            // A failure only makes later estimates less accurate.
            if let Err(error) = self.store.record_timings(&run).await {
                tracing::warn!(restore = context.restore, %error, "cannot store the restore timings");
            }
        }
        Ok(Some(decision))
    }

    async fn report_progress(
        &self,
        facts: &mut Facts,
        scope: &RestoreScope,
        state: &RunState,
        update: ProgressUpdate,
    ) -> Result<Decision> {
        let mut reports = update.reports;
        SiteReport::add_failed(&scope.failed, &mut reports);
        if !reports.iter().any(SiteReport::is_open) && !scope.jobs.is_empty() {
            let since = *state.last_write.lock().get_or_insert(self.ctx.now());
            tenants::conclude(&self.ctx, &facts.restore, &mut reports, since).await?;
        }

        let decision = decide::report(facts, &reports, update.estimate.as_deref(), self.ctx.now());
        *state.reports.lock() = reports;
        self.update_gauges().await;
        write_decision(&self.ctx, facts, &decision).await?;
        Ok(decision)
    }
}
