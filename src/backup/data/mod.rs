//! Copies the PVCs and dumps of a Backup to the backup store.
//!
//! Every copy is in the Backup's status before its mover starts, and the mover's name derives from the
//! Backup's UID. Movers keep running while the operator is down, and it finds them again.

mod copier;
pub mod decide;
mod placement;
pub mod plan;

use kube::ResourceExt;

pub use self::copier::Turns;
use self::copier::{Advanced, Copier, unavailable};
use self::decide::data_of;
use super::claim::Claim;
use super::decision::Decision;
use super::facts::Facts;
use super::status::save;
use super::{snapshots, turn};
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::{Context, Result, request_verification};
use crate::data::generations::{Need, with_tiers};
use crate::data::metrics::DataMetrics;
use crate::data::queue::Blocker;
use crate::data::{Movers, cleanup, dumps};
use crate::hooks::dump::{Dump, Task};
use crate::kinds::{
    BackupData, BackupStatus, ConditionType, Conditions, CopyState, Hook, Reason, names,
};
use crate::kinds::{BackupPurpose, Site, Time, default_keep_seconds};
use crate::store::{CataloguedData, CataloguedSnapshot, Mark, Repository, Store};

#[derive(Clone, Copy)]
pub struct Data<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub movers: Option<&'a Movers>,
}

/// The outcome of one step of the copies.
pub enum Copied {
    All(Vec<CataloguedData>),
    /// The Backup waits or has failed.
    Not(Box<Decision>),
}

fn repository(facts: &Facts) -> Repository {
    let id = facts.site.as_ref().map_or("", |site| &site.spec.id);
    Repository::new(id, data_of(facts).and_then(|it| it.generation.as_deref()).unwrap_or_default())
}

fn need(facts: &Facts, site: &Site, now: Time) -> Need {
    let (backup, keep) = (&facts.backup, site.spec.keep_seconds());
    // The automatic backups of a Site that names no schedule share their generation too.
    let automatic =
        site.spec.backup.as_ref().map_or_else(default_keep_seconds, |it| it.keep_seconds);
    let keep = keep.or((backup.spec.purpose == BackupPurpose::Scheduled).then_some(automatic));
    let keep = keep.map(|seconds| with_tiers(seconds, facts.keep_backups));
    let group = backup.labels().get(names::LABEL_REQUEST_UID).cloned().or(backup.uid());
    Need::new(keep, backup.spec.keep_until_time, &group.unwrap_or_default(), now)
}

impl Data<'_> {
    /// Notes what a new Backup copies. Returns a decision if that is impossible.
    pub fn prepare(self, facts: &mut Facts) -> Option<Decision> {
        let now = self.ctx.now();
        let has_started = facts.backup.status.as_ref().is_some_and(BackupStatus::has_started);
        let new = decide::wanted(facts).filter(|_| data_of(facts).is_none() && !has_started);
        if self.movers.is_none() && (new.is_some() || data_of(facts).is_some()) {
            let why = format!("cannot copy the Site's data, because {}", dumps::NOT_INSTALLED);
            return Some(decide::failed(facts, Reason::DataUnsupported, &why, now));
        }

        self.record(facts, new?);
        None
    }

    fn record(self, facts: &mut Facts, data: BackupData) {
        if data_of(facts) != Some(&data) {
            facts.backup.status = Some(decide::with_data(facts, data, self.ctx.now()));
        }
    }

    /// Selects the generation, if a dump or a planned copy needs one.
    pub async fn open_generation(self, facts: &mut Facts) -> Result<()> {
        let (Some(mut data), Some(movers), Some(site)) =
            (data_of(facts).cloned(), self.movers, &facts.site)
        else {
            return Ok(());
        };
        let is_needed = super::decide::has_dumps(facts)
            || data.copies.iter().any(|it| it.state == CopyState::Pending);
        if is_needed && data.generation.is_none() {
            let need = need(facts, site, self.ctx.now());
            data.generation =
                Some(movers.generation(&site.name_any(), &site.spec.id, &need).await?);
            self.record(facts, data);
        }
        Ok(())
    }

    /// Returns what a `beforeBackup` hook needs to write the dump with this name.
    pub async fn dump_access(
        self,
        facts: &Facts,
        hook: &Hook,
        name: &str,
    ) -> Result<Result<Dump, String>> {
        let tag = dumps::tag(&facts.backup.uid().unwrap_or_default(), name);
        dumps::access(self.movers, &repository(facts), hook, Task::Store { tag }).await
    }

    /// Plans the copies of the archive's `claims`. `snapshots` are those of the Backup, all ready. Returns false if the
    /// Site has other PVCs by now, so that the archive must be written again.
    pub async fn plan(
        self,
        facts: &mut Facts,
        claims: &[Claim],
        snapshots: &[CataloguedSnapshot],
    ) -> Result<bool> {
        let Some(mut data) = data_of(facts).cloned() else { return Ok(true) };
        let has_nothing = claims.is_empty() && !super::decide::has_dumps(facts);
        if has_nothing || !data.copies.is_empty() && decide::cover(facts, claims) {
            return Ok(true);
        }

        let (live, classes) = match data.volumes {
            true => snapshots::observe::claims(self.ctx, facts).await?,
            false => (vec![], None),
        };
        // A PVC that was bound after the snapshots were planned gets its snapshot first.
        if snapshots::are_missing(facts, &live, classes.as_deref()) {
            return Ok(false);
        }

        let users =
            ClaimUsers::read(&self.ctx.client, &facts.owned.iter().cloned().collect()).await?;
        data.copies = plan::plan(facts, &live, classes.as_deref(), &users);
        for copy in
            data.copies.iter_mut().filter(|it| it.state == CopyState::Pending && it.time.is_some())
        {
            copy.time = snapshots
                .iter()
                .find(|it| it.claim == copy.name)
                .and_then(|it| it.time)
                .or(copy.time);
        }
        self.record(facts, data);
        self.open_generation(facts).await?;
        Ok(decide::cover(facts, claims))
    }

    /// Advances the planned copies.
    pub async fn copy(
        self,
        facts: &mut Facts,
        claims: &[Claim],
        snapshots: &[CataloguedSnapshot],
        turns: &mut Turns,
    ) -> Result<Copied> {
        let (Some(mut data), Some(movers), Some(site)) =
            (data_of(facts).cloned(), self.movers, facts.site.clone())
        else {
            return Ok(Copied::All(vec![]));
        };
        let not = |decision| Ok(Copied::Not(Box::new(decision)));
        let (ctx, store) = (self.ctx, self.store);
        let fatal =
            |facts: &Facts| decide::failure(facts, ctx.now()).filter(|_| !facts.may_be_partial());
        if let Some(failure) = fatal(facts) {
            return not(failure);
        }
        if data.copies.iter().any(|it| it.state == CopyState::Pending) {
            save(ctx, facts).await?;
        }

        let before = facts.clone();
        let (earlier, users) = Default::default();
        let repository = repository(facts);
        let copier = Copier {
            ctx,
            store,
            movers,
            facts: &before,
            site: &site,
            repository,
            snapshots,
            earlier,
            users,
        };
        let mut steps = vec![];
        let mut finished = vec![];
        for copy in data.copies.iter_mut().filter(|it| it.state == CopyState::Pending) {
            steps.push(copier.advance(copy, turns).await?);
            finished.extend((copy.state != CopyState::Pending).then(|| copier.transfer(copy)));
        }
        self.record(facts, data.clone());

        let is_queued = steps.contains(&Advanced::Queued) && !steps.contains(&Advanced::Running);
        match facts.backup.status.as_mut() {
            Some(status) if is_queued => turn::mark_queued(status, Blocker::Movers, ctx.now()),
            Some(status) => status.conditions.unset(ConditionType::Queued),
            None => {}
        }
        // The last Jobs keep their results until the Backup's final status has them.
        if data.copies.iter().any(|it| matches!(it.state, CopyState::Pending | CopyState::Failed)) {
            save(ctx, facts).await?;
            // If this fails, the end of the Backup cleans up.
            for transfer in finished {
                let _ = cleanup::release(ctx, &transfer, true).await;
            }
        }
        if steps.contains(&Advanced::FoundDamage) {
            request_verification(&ctx.client, &facts.backup.name_any()).await;
        }

        if let Some(failure) = fatal(facts) {
            return not(failure);
        }
        if data.copies.iter().any(|it| it.state == CopyState::Pending) {
            let waiting = decide::waiting(facts, ctx.now());
            return not(if is_queued {
                Decision { next: turn::wait(facts), ..waiting }
            } else {
                waiting
            });
        }

        let catalogued = copier.catalogued(&data.copies, claims).await;
        // The Pods with the results may not outlast an outage of the store.
        if catalogued.is_err() {
            save(ctx, facts).await?;
        }
        match catalogued? {
            Ok(all) => Ok(Copied::All(all)),
            Err(why) => not(decide::failed(facts, Reason::DataIncomplete, &why, ctx.now())),
        }
    }

    /// Completes the data of a Backup that is ending. A generation that no backup refers to is retired,
    /// unless the next backup can continue a copy in it.
    pub async fn conclude(self, status: &mut BackupStatus) -> Result<()> {
        decide::conclude(status, self.ctx.now());
        let data = status.data.clone().unwrap_or_default();
        let count = |state| data.copies.iter().filter(|it| it.state == state).count();
        let is_verified = status.conditions.is_true(ConditionType::Verified);
        let id = status.site.as_ref().and_then(|site| site.id.as_ref());
        if let Some((id, generation)) = id.zip(data.generation.as_ref()) {
            let repository = Repository::new(id, generation);
            let is_used = is_verified && count(CopyState::Stored) > 0 || {
                let entries = self.store.backups_of(id).await.map_err(unavailable)?;
                entries.iter().flat_map(|entry| &entry.data).any(|it| it.generation == *generation)
            };
            let marked = async {
                if is_used {
                    self.store.unmark_generation(&repository, Mark::Interrupted).await
                } else if self.store.has_mark(&repository, Mark::Interrupted).await? {
                    Ok(())
                } else {
                    self.store.mark_generation(&repository, Mark::Retired).await
                }
            };
            marked.await.map_err(unavailable)?;
        }
        let metrics = self.ctx.metrics.of::<DataMetrics>();
        let not_stored = status.volumes.iter().filter(|it| it.stored_time.is_none()).count();
        metrics.count(count(CopyState::Stored), count(CopyState::Failed), not_stored);
        let contents = data.copies.iter().filter_map(|it| it.content.as_ref());
        metrics.uploaded.inc_by(contents.map(|it| it.uploaded_bytes.unsigned_abs()).sum());
        Ok(())
    }
}
