//! Takes a recovery back in a tenant that has stopped serving. Every write can be repeated.

use std::collections::BTreeMap;

use kube::Api;
use serde_json::Value;

use super::decide::trouble;
use super::watch::Watch;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::outline::Outline;
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::routine::fields;
use crate::journal::reversals::Reversal;
use crate::kinds::{
    Backup, CausedOutage, Command, Reason, RestoreFailure, Site, Time, WatchedTenant,
};
use crate::restore::action::decide::is_deleting;
use crate::restore::archive::plan::is_named;
use crate::restore::archive::{Plan, transform};
use crate::restore::gate::decide::judge;
use crate::restore::gate::facts::Proposal;
use crate::restore::gate::harm::Harm;
use crate::restore::gate::observe::tenant;
use crate::restore::job::{Job, failure};
use crate::restore::objects::ObjectWriter;
use crate::restore::plan::live::refusal_of;
use crate::restore::plan::reads::Answer;
use crate::restore::plan::value::acts_by_itself;
use crate::restore::removal::is_removable;
use crate::restore::site::attempt::{Interrupted, WAIT_TIMEOUT};
use crate::restore::site::context::RestoreContext;
use crate::store::RawEntry;

/// An object that the recovery has overwritten or removed.
struct Saved {
    entry: RawEntry,
    /// What the recovery has written. It is unset for a removal.
    written: Option<Value>,
}

struct PutBack<'a> {
    context: &'a RestoreContext,
    writer: &'a ObjectWriter<'a>,
    job: &'a Job,
    site: &'a Site,
    plan: &'a Plan,
    failures: Vec<RestoreFailure>,
}

impl RestoreContext {
    /// Ends a Site whose tenant has stopped serving. Returns its failures.
    pub async fn end_after_outage(
        &self,
        job: &Job,
        plan: &Plan,
        (tenant, outage): (&WatchedTenant, &CausedOutage),
        watch: &mut Watch,
    ) -> Answer<Vec<RestoreFailure>> {
        let stopped = format!("the tenant stopped serving: {}", outage.cause);
        let report = |what: &str| {
            failure(&job.name, None, Reason::StoppedServing, format!("{stopped}. {what}"))
        };
        if !outage.rollbacks.is_empty() {
            let way_back = outage.rollbacks.iter().rev().map(|restore| {
                report("To give it the volumes that it had, run")
                    .with_command(Some(Command::Undo { restore }))
            });
            let own = watch.ended.iter().filter_map(|it| it.result.as_ref().err()).flatten();
            return Ok(way_back.chain(own.cloned()).collect());
        }

        let Some(site) = self.live(job).await? else {
            return Ok(vec![report("Its Site is gone, so nothing was put back")]);
        };
        let saved = self.saved_objects(job, &site, plan).await?;
        if !outage.put_back {
            let kinds = self.kinds().await?;
            let since = self.created.to_string();
            let writer = &self.writer(job, &kinds, &since);
            let put_back =
                PutBack { context: self, writer, job, site: &site, plan, failures: vec![] };
            watch.not_put_back = Box::pin(put_back.run(&saved, tenant, outage.time)).await?;

            let outage = Some(CausedOutage { put_back: true, ..outage.clone() });
            self.store_tenant(job, WatchedTenant { outage, ..tenant.clone() }).await?;
        }

        let written = Vec::from_iter(saved.keys());
        self.replace_stuck_pods(&job.name, &written, outage.time).await?;
        let survey = self.survey(&site).await?;
        let seconds = self.cluster.now().seconds_since(outage.time);
        let may_wait = seconds < WAIT_TIMEOUT.as_secs() as i64 && watch.not_put_back.is_empty();

        let result = match trouble(tenant, &survey, |_| false, true) {
            None => report("Its saved values were put back, and it serves again"),
            Some(it) if may_wait => {
                let why = format!("its saved values were put back, but {}", it.cause);
                return Err(Interrupted::Waiting(Reason::AwaitingWave, why));
            }
            Some(it) => {
                let what = format!("It is still down with its saved values: {}. Run", it.cause);
                report(&what).with_command(Some(Command::Timeline { id: &job.site.id }))
            }
        };
        Ok([result].into_iter().chain(watch.not_put_back.clone()).collect())
    }

    /// Reads from the safety backup what this recovery may have overwritten or removed.
    async fn saved_objects(
        &self,
        job: &Job,
        site: &Site,
        plan: &Plan,
    ) -> Answer<BTreeMap<ObjectKey, Saved>> {
        let mut all = BTreeMap::new();
        let api = Api::<Backup>::all(self.cluster.client.clone());
        let name = self.safety_backup(site).metadata.name.unwrap_or_default();
        let Some(backup) = api.get_opt(&name).await? else { return Ok(all) };
        let Some(mut reader) = self.open_safety_backup(job, site, &backup).await? else {
            return Ok(all);
        };

        let unreadable = |error| Interrupted::unreadable(job, &error);
        while let Some(entry) = reader.next_raw().await.map_err(unreadable)? {
            let key = &entry.key;
            let may_overwrite = plan.item(key).is_some()
                && !key.is_pvc()
                && (!self.rules.has_backup() || is_named(&self.selection.include, key));
            if job.follow_up.removals.contains_key(key)
                || may_overwrite && !plan.is_equal(key, entry.object(), false)
            {
                all.insert(key.clone(), Saved { entry, written: None });
            }
        }

        let mut entries = self.open(job, plan).await?;
        while let Some(entry) = entries.next().await? {
            if let Some(saved) = all.get_mut(&entry.key) {
                saved.written = Some(entry.object());
            }
        }
        Ok(all)
    }
}

impl PutBack<'_> {
    /// Returns a failure for each object that stays as the recovery has left it.
    async fn run(
        mut self,
        saved: &BTreeMap<ObjectKey, Saved>,
        tenant: &WatchedTenant,
        time: Time,
    ) -> Answer<Vec<RestoreFailure>> {
        self.take_reversal_back().await?;

        // A workload comes after what it reads.
        for (key, it) in saved {
            match &it.written {
                Some(written) => self.revert(key, &it.entry, written).await?,
                None => self.recreate(key, &it.entry).await?,
            }
        }
        self.remove_created().await?;
        self.restart_readers(saved, tenant.start_time, time).await?;
        Ok(self.failures)
    }

    /// The undone events are in force again.
    async fn take_reversal_back(&self) -> Answer<()> {
        let Self { context, job, .. } = *self;
        let Some((own, keep_seconds)) = &job.follow_up.reversal else { return Ok(()) };
        let reversal = Reversal {
            restore: format!("{}/put-back", context.restore),
            since: own.since,
            hidden: Default::default(),
            takes_back: [context.restore.clone()].into(),
        };
        context.store_reversal(job, &reversal, *keep_seconds).await
    }

    fn fail(&mut self, key: &ObjectKey, why: &str) {
        let why = format!("was not put back, because {why}");
        self.failures.push(self.plan.notice(key, Reason::Conflict, why));
    }

    /// A field that somebody else has written since keeps its value.
    async fn revert(&mut self, key: &ObjectKey, saved: &RawEntry, written: &Value) -> Answer<()> {
        let Self { context, writer, job, .. } = *self;
        let Some((kind, live)) = context.cluster.read_object(key).await? else { return Ok(()) };
        let mut target = canonical_form(live.clone());
        fields::revert(&saved.object(), written, &mut target);
        if !created_by_us(&live, "") || Content::of(&target) == Content::of(&live) {
            return Ok(());
        }

        if let Some(harm) = self.harm(key, &target).await? {
            self.fail(key, &harm.describe(&job.site.name));
            return Ok(());
        }

        context.attribute(job, key);
        let write = writer.overwrite(&kind, key, &target, &live, false);
        match context.cluster.journal.repair(&live, write, Result::is_ok).await {
            Ok(_) => writer.return_fields(&kind, saved, &live).await?,
            Err(error) => self.fail(key, &refusal_of(error)?.why),
        }
        Ok(())
    }

    /// The way back passes the gate too, because the recovery may have scaled a database out.
    async fn harm(&self, key: &ObjectKey, target: &Value) -> Answer<Option<Box<Harm>>> {
        let Some(outline) = Outline::of(key, target) else { return Ok(None) };
        let tenant = tenant(&self.context.cluster, self.site, &[key]).await?;
        let proposal =
            Proposal { writes: [(key.clone(), Some(outline))].into(), ..Proposal::default() };
        Ok(judge(&tenant, &proposal).err())
    }

    async fn recreate(&mut self, key: &ObjectKey, saved: &RawEntry) -> Answer<()> {
        let Self { context, writer, job, .. } = *self;
        let Some(kind) = context.cluster.kind_of(key).await? else { return Ok(()) };
        match writer.read(&kind, key).await? {
            Some(live) if is_deleting(&live) => {
                let why = format!("{key} is still being deleted");
                return Err(Interrupted::Waiting(Reason::StillTerminating, why));
            }
            Some(_) => return Ok(()),
            None => {}
        }

        context.attribute(job, key);
        let body = transform::body(saved.object(), &context.restore);
        if let Err(error) = writer.post(&kind, key, body.to_string().into_bytes()).await {
            self.fail(key, &refusal_of(error)?.why);
        } else if let Some(live) = writer.read(&kind, key).await? {
            writer.return_fields(&kind, saved, &live).await?;
        }
        Ok(())
    }

    /// Only what acts by itself can have hurt the tenant. The archive still has each removed object.
    async fn remove_created(&mut self) -> Answer<()> {
        let Self { context, writer, job, plan, .. } = *self;
        let candidates = plan.items().filter(|(key, it)| acts_by_itself(key) && !it.is_derived);

        for key in Vec::from_iter(candidates.map(|it| it.0)) {
            let Some((_, live)) = context.cluster.read_object(key).await? else { continue };
            if !created_by_us(&live, writer.since) || is_deleting(&live) {
                continue;
            }

            if !is_removable(key, &live) {
                self.fail(key, "its deletion could destroy data");
            } else if !plan.is_equal(key, live.clone(), false) {
                self.fail(key, "it has changed since its creation");
            } else if let Some((_, why)) = context.ban_on_removals(job).await? {
                self.fail(key, &why);
            } else {
                context.attribute(job, key);
                let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
                let deletion = context.delete_added(key, &live, false);
                match context.cluster.journal.remove(uid, deletion).await {
                    Ok(()) => {}
                    Err(error) if error.is_conflict() => return Err(error.into()),
                    Err(error) => self.fail(key, &format!("its deletion has failed: {error}")),
                }
            }
        }
        Ok(())
    }

    /// Restarts the workloads whose Pods have started on the recovery's values.
    async fn restart_readers(
        &mut self,
        saved: &BTreeMap<ObjectKey, Saved>,
        since: Time,
        time: Time,
    ) -> Answer<()> {
        let values = saved.keys().filter(|key| key.is("", "Secret") || key.is("", "ConfigMap"));
        let causes = Vec::from_iter(values.map(|key| (key, Some(since), None)));
        let outdated = self.context.find_outdated(&causes).await?;

        for (key, it) in outdated.iter().filter(|it| it.1.can_roll()) {
            if let Err(error) = self.context.roll(key, &it.uid(), time, false).await {
                self.fail(key, &refusal_of(error)?.why);
            }
        }
        Ok(())
    }
}
