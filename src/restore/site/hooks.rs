//! Runs a site's `afterRestore` hooks once all objects are verified and ready. Each step's outcome
//! is stored before the next step starts: in the Site's status or, for a drill, in the Restore's.

use std::time::Instant;

use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::attempt::{AttemptProgress, Interrupted};
use super::context::RestoreContext;
use super::stage::SiteStage;
use crate::cluster::{ObjectVersion, patch_status_if_unchanged};
use crate::data::dumps;
use crate::hooks::dump::{Dump, Task};
use crate::hooks::{self, Run, describe_hook, step, upsert_record};
use crate::kinds::{
    Hook, NotProved, ObjectRef, Reason, Restore, RestoreHooks, Site, SiteDrill, Time, VerifiedSite,
    names,
};
use crate::restore::archive::Plan;
use crate::restore::job::{DrillHooks, Job, failure};
use crate::restore::site::attempt::Stage;
use crate::store::Repository;

enum HookOwner {
    Site(Box<Site>),
    Drill(Box<Restore>),
}

struct HookRun<'a> {
    when: &'static str,
    namespace: &'a str,
    owner: (&'static str, &'a str),
    hooks: &'a [Hook],
    backup_time: Option<Time>,
}

impl RestoreContext {
    /// Returns this Restore's verification result from before the hooks started. The site is not
    /// compared again, because hooks may change it.
    pub fn verified_before_hooks(&self, live: &Site) -> Option<VerifiedSite> {
        let recorded = live.status.as_ref()?.restore_hooks.as_ref()?;
        let ours = recorded.restore_uid == self.uid
            && live.meta().uid.as_deref() == Some(recorded.verified.uid.as_str());
        ours.then(|| recorded.verified.clone())
    }

    pub async fn after_restore(
        &self,
        job: &Job,
        live: Site,
        verified: VerifiedSite,
        plan: &mut Plan,
        progress: &mut AttemptProgress,
    ) -> Result<VerifiedSite, Interrupted> {
        let hooks = self.hooks_of(&live);
        let all = live.hooks().after_restore.into_iter().map(|it| it.hook);
        for skipped in all.filter(|hook| self.run_hooks && !hooks.contains(hook)) {
            let (name, dump) = (skipped.name, skipped.dump.unwrap_or_default());
            let why = format!(
                "hook {name} did not load the dump {dump}; to load it, restore with --load-dumps"
            );
            plan.notices.push(failure(&job.name, None, Reason::DumpNotLoaded, why));
        }
        if hooks.is_empty() {
            let has_missing =
                live.status.as_ref().is_some_and(|status| !status.missing_volumes.is_empty());
            if self.accept_data_loss || has_missing {
                self.settle_volumes(job, plan, &self.volumes(job, plan).await?).await?;
            }
            return Ok(verified);
        }
        let recorded = live.status.as_ref().and_then(|status| status.restore_hooks.clone());
        let mut recorded = self.hook_records(recorded, &verified);
        if recorded.hooks.is_empty() {
            recorded.volumes = self.volumes(job, plan).await?;
        }
        let name = live.name_any();
        let namespace = live.namespace_names().into_iter().next().unwrap_or_default();
        let wanted = HookRun {
            when: "afterRestore",
            namespace: &namespace,
            owner: (names::LABEL_SITE, &name),
            hooks: &hooks,
            backup_time: plan.index.time,
        };
        let mut ledger = HookOwner::Site(Box::new(live));
        self.run_hooks(job, &mut ledger, &wanted, &mut recorded, progress).await?;
        for record in recorded.hooks.iter().filter(|record| record.state.is_error()) {
            let message = format!(
                "{}; the restore continued because onError is Continue",
                describe_hook(record)
            );
            plan.notices.push(failure(&job.name, None, record.state.reason(), message));
        }
        if recorded.hooks.iter().any(|record| record.state.is_error()) {
            let mut failures = vec![];
            for it in
                recorded.volumes.iter().filter(|it| plan.claims.lacks_data(&it.claim, it.source))
            {
                let mut failure = self.lacks_data(job, it).await?;
                failure.message.insert_str(0, "a hook failed, so the PVC may still be empty: ");
                failures.push(failure);
            }
            if !failures.is_empty() {
                return Err(Interrupted::Failed(failures));
            }
        }
        self.settle_volumes(job, plan, &recorded.volumes).await?;
        Ok(verified)
    }

    /// Returns the `afterRestore` hooks that this Restore runs for a Site.
    pub fn hooks_of(&self, site: &Site) -> Vec<Hook> {
        site.hooks()
            .after_restore
            .into_iter()
            .filter(|of| self.run_hooks && (of.hook.dump.is_none() || self.data.load_dumps))
            .map(|of| of.hook)
            .collect()
    }

    /// Reads the Restore, whose status records the hooks of a drill.
    pub async fn drill_restore(&self) -> Result<Restore, Interrupted> {
        let restores: Api<Restore> = Api::all(self.cluster.client.clone());
        let live = restores.get_opt(&self.restore).await?;
        let live = live.filter(|live| live.uid().as_deref() == Some(&self.uid));
        live.ok_or_else(|| Interrupted::waiting(Reason::Progressing, "the Restore was deleted"))
    }

    /// Like [`RestoreContext::verified_before_hooks`], but for a drill.
    pub fn drilled_before_hooks(&self, job: &Job, ledger: &Restore) -> Option<VerifiedSite> {
        let recorded = ledger.status.as_ref()?.drill_hooks.get(&job.name)?;
        (recorded.restore_uid == self.uid).then(|| recorded.verified.clone())
    }

    /// Advances the hooks that are safe in drills. Returns a `notProved` entry for each hook that
    /// failed.
    pub async fn after_drill(
        &self,
        job: &Job,
        drill_uid: &str,
        ledger: Restore,
        wanted: &DrillHooks,
        verified: &VerifiedSite,
        progress: &mut AttemptProgress,
    ) -> Result<Vec<NotProved>, Interrupted> {
        let recorded = ledger.status.as_ref().and_then(|s| s.drill_hooks.get(&job.name).cloned());
        let mut recorded = self.hook_records(recorded, verified);
        // These entries can be rebuilt from the archive, and are added at the end.
        if let Some(SiteDrill { not_proved, .. }) = &mut recorded.verified.drill {
            not_proved.clear();
        }
        let wanted = HookRun {
            when: "drill",
            namespace: &wanted.namespace,
            owner: (names::LABEL_DRILL, drill_uid),
            hooks: &wanted.hooks,
            backup_time: progress.index.as_ref().and_then(|index| index.time),
        };
        let mut ledger = HookOwner::Drill(Box::new(ledger));
        self.run_hooks(job, &mut ledger, &wanted, &mut recorded, progress).await?;
        let errors = recorded.hooks.iter().filter(|record| record.state.is_error());
        Ok(errors
            .map(|record| NotProved {
                what: format!("afterRestore hook {}", record.name),
                objects: 1,
                why: format!("{:?}; the drill continued because onError is Continue", record.state),
            })
            .collect())
    }

    fn hook_records(
        &self,
        recorded: Option<RestoreHooks>,
        verified: &VerifiedSite,
    ) -> RestoreHooks {
        let recorded = recorded.filter(|recorded| recorded.restore_uid == self.uid);
        recorded.unwrap_or_else(|| RestoreHooks {
            restore_ref: ObjectRef { name: self.restore.clone() },
            restore_uid: self.uid.clone(),
            verified: verified.clone(),
            volumes: vec![],
            hooks: vec![],
        })
    }

    async fn run_hooks(
        &self,
        job: &Job,
        ledger: &mut HookOwner,
        wanted: &HookRun<'_>,
        recorded: &mut RestoreHooks,
        progress: &mut AttemptProgress,
    ) -> Result<(), Interrupted> {
        self.stages.set(&job.name, SiteStage::RunningHooks);
        if let Stage::Verified(_, verified) = &mut progress.stage {
            verified.hooks_started.get_or_insert_with(Instant::now);
        }
        // This text is hashed into the names of the hook Jobs, so it must not change.
        let of = format!("Restore {} ({}), site {}", self.restore, self.uid, job.name);
        let env = [
            ("REPRIEVE_SITE_ID", job.site.id.clone()),
            ("REPRIEVE_RESTORE_NAME", self.restore.clone()),
            ("REPRIEVE_BACKUP_NAME", job.backup.name.clone()),
            (
                "REPRIEVE_BACKUP_TIME",
                wanted.backup_time.map(|time| time.to_string()).unwrap_or_default(),
            ),
            ("REPRIEVE_VOLUMES", json!(recorded.volumes).to_string()),
        ];
        let run = Run {
            env: &env,
            client: &self.cluster.client,
            metrics: &self.cluster.metrics,
            when: wanted.when,
            namespace: wanted.namespace,
            owner: wanted.owner,
            subject: &of,
            hooks: wanted.hooks,
            dump: None,
        };
        loop {
            let dump = match run.next_dump(&recorded.hooks) {
                Some((hook, name)) => Some(self.dump_access(job, hook, name).await?),
                None => None,
            };
            match step(&Run { dump: dump.as_ref(), ..run }, &recorded.hooks, self.cluster.now())
                .await?
            {
                hooks::Progress::Record(record, event) => {
                    upsert_record(&mut recorded.hooks, record.clone());
                    self.write_hooks(job, ledger, recorded).await?;
                    run.finish_recorded(&record).await;
                    match (event, &*ledger) {
                        (Some(event), HookOwner::Site(live)) => {
                            self.cluster.record_event(&**live, &event).await
                        }
                        (Some(event), HookOwner::Drill(live)) => {
                            self.cluster.record_event(&**live, &event).await
                        }
                        (None, _) => {}
                    }
                }
                hooks::Progress::Wait(why) => {
                    return Err(Interrupted::Waiting(Reason::HookRunning, why));
                }
                hooks::Progress::Done => {
                    progress.measure_hooks();
                    return Ok(());
                }
                hooks::Progress::Failed(reason, why) => {
                    let why = format!(
                        "all objects were restored and verified, but a hook did not succeed: {why}"
                    );
                    return Err(Interrupted::failed(job, reason, why));
                }
            }
        }
    }

    /// Returns what a hook needs to receive the dump with this name.
    async fn dump_access(
        &self,
        job: &Job,
        hook: &Hook,
        name: &str,
    ) -> Result<Result<Dump, String>, Interrupted> {
        let Some(dump) = self.stored_data(job).await?.into_iter().find(|it| it.name == name) else {
            return Ok(Err(format!("the backup {} has no dump {name}", job.backup.name)));
        };
        let (repository, task) =
            (Repository::new(&job.site.id, &dump.generation), Task::Load { id: dump.content.id });
        Ok(dumps::access(self.movers.as_ref(), &repository, hook, task).await?)
    }

    async fn write_hooks(
        &self,
        job: &Job,
        ledger: &mut HookOwner,
        recorded: &RestoreHooks,
    ) -> Result<(), Interrupted> {
        match ledger {
            HookOwner::Site(live) => {
                let operation = format!("record the hooks of Site {}", job.name);
                let status = json!({ "restoreHooks": recorded });
                let precondition = ObjectVersion::of(&**live);
                **live = patch_status_if_unchanged(&self.sites(), &precondition, status, operation)
                    .await?;
            }
            // No version precondition, because the sites of a drill write their own entries
            // concurrently.
            HookOwner::Drill(live) => {
                let restores: Api<Restore> = Api::all(self.cluster.client.clone());
                let patch = json!({
                    "metadata": { "uid": live.uid() },
                    "status": { "drillHooks": { (job.name.as_str()): recorded } },
                });
                let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
                **live = restores.patch_status(&self.restore, &params, &patch).await?;
            }
        }
        Ok(())
    }
}
