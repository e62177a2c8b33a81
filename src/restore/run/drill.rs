//! Restores a site for a drill. The same engine creates inert copies of the objects in scratch
//! namespaces. No Site is created, and no live object of the site is read or written. The drill
//! controller deletes the scratch namespaces.

use std::sync::atomic::AtomicI64;
use std::time::{Duration, Instant};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::Api;

use super::execute::Executor;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{create_if_absent, describe};
use crate::kinds::{DataSource, Reason, Restore, SiteDrill, VerifiedSite};
use crate::restore::archive::drill_pods::DrillPod;
use crate::restore::archive::{Plan, isolation, notice};
use crate::restore::job::{DrillHooks, Job};
use crate::restore::objects::outcome::is_transient;
use crate::restore::objects::{ObjectWriter, owners};
use crate::restore::site::attempt::{AttemptProgress, Interrupted, Preparation, Prepared, Stage};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::NamespaceStates;
use crate::restore::site::readiness::finish_two_phase;
use crate::restore::site::stage::SiteStage;
use crate::restore::site::verify;

/// Removes the Site from the plan, because a drill never creates it.
fn without_site(plan: &mut Plan) {
    let site = plan.index.site_key.clone();
    let keys = plan.items().map(|(key, _)| key).filter(|key| **key != site).cloned().collect();
    plan.restrict(keys);
}

/// Sends one Pod of each template as a dry run. A refusal fails the site if the workload was in service,
/// and is a notice otherwise.
async fn admit_pods(writer: &ObjectWriter<'_>, plan: &mut Plan) -> Result<(), Interrupted> {
    let kind = api_kind("v1", "Pod", "pods", true);
    let mut failures = vec![];
    for DrillPod { workload: (key, api_version), namespace, pod, was_needed } in
        &plan.index.drill_pods
    {
        let Err(error) = writer.dry_run_create(&kind, Some(namespace), pod).await else { continue };
        let why = format!("its Pods would be refused: {}", describe(&error));
        if is_transient(&error) {
            return Err(Interrupted::Waiting(Reason::PodRefused, format!("{key}: {why}")));
        }
        let refusal = notice(&plan.name, key, api_version, Reason::PodRefused, why);
        if *was_needed { &mut failures } else { &mut plan.notices }.push(refusal);
    }
    if failures.is_empty() { Ok(()) } else { Err(Interrupted::Failed(failures)) }
}

impl RestoreContext {
    /// Verifies the whole archive before anything is created.
    pub async fn prepare_drill(&self, job: &Job) -> Result<Preparation, Interrupted> {
        if let Some(done) = &job.verified {
            return Ok(Preparation::Verified(done.clone()));
        }
        let mut plan = self.plan(job).await?;
        without_site(&mut plan);
        let hooks = plan.index.drill_hooks.as_ref().is_some_and(|of| !of.hooks.is_empty());
        // The site is not `fresh`, because objects may exist from before a crash.
        Ok(Preparation::Ready(Prepared { hooks, ..Prepared::new(0, self.created, &plan) }))
    }

    pub async fn attempt_drill(
        &self,
        job: &Job,
        drill_uid: &str,
        progress: &mut AttemptProgress,
        done: &AtomicI64,
        plan: &mut Plan,
    ) -> Result<VerifiedSite, Interrupted> {
        without_site(plan);
        let kinds = self.kinds_for(plan).await?;
        let since = self.created.to_string();
        let writer = self.writer(job, &kinds, &since).with_fills(&progress.fills);
        // A scratch namespace cannot have existed before.
        for namespace in plan.namespaces() {
            writer.record_new_namespace(&namespace);
        }
        let hooks = plan.index.drill_hooks.clone().filter(|wanted| !wanted.hooks.is_empty());
        if let Some(wanted) = &hooks {
            let ledger = self.drill_restore().await?;
            if let Stage::Writing = progress.stage
                && let Some(verified) = self.drilled_before_hooks(job, &ledger)
            {
                progress.stage.set_verified(&verified, plan);
            }
            if let Stage::Verified(_, before) = &progress.stage {
                let verified = before.site.clone();
                plan.notices.clone_from(&before.notices);
                let hooks = Some((ledger, wanted));
                return self.end_drill(job, drill_uid, plan, verified, hooks, progress).await;
            }
        }
        let started = Instant::now();
        progress.started.get_or_insert(started);
        owners::resolve_external(&writer, plan).await?;
        if matches!(progress.stage, Stage::Writing) {
            self.stages.set(&job.name, SiteStage::Creating);
            let executor = Executor { context: self, writer: &writer, job, site: None, done };
            let states = NamespaceStates::new();
            let created = Box::pin(executor.plan_and_execute(plan, Some(&states), progress)).await;
            // Also after a failure, because a user may keep the namespaces and start Pods in them.
            self.isolate(plan).await?;
            progress.stage = Stage::Verifying(Box::new(created?));
            self.stages.set(&job.name, SiteStage::Verifying);
        }
        let verifying = Instant::now();
        let created = progress.stage.created_mut();
        finish_two_phase(self, &writer, job, plan, created, false).await?;
        let verified = verify::verify(self, &writer, job, plan, created).await?.ready()?;
        admit_pods(&writer, plan).await?;
        // Every Service in a drill gets new addresses and every PVC a new volume, so these notices are noise.
        let noise =
            [Reason::Reassigned, Reason::DiskMissing, Reason::RunsAgain].map(Reason::as_str);
        plan.notices.retain(|notice| !noise.contains(&notice.reason.as_str()));
        progress.measure(verified.objects, verifying.elapsed(), false);
        let milliseconds = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
        let verified = VerifiedSite {
            uid: String::new(),
            // Without namespaces, the result is recorded in the Restore's status.
            namespaces: vec![],
            drill: Some(SiteDrill {
                create_milliseconds: milliseconds(verifying - started),
                verify_milliseconds: milliseconds(verifying.elapsed()),
                not_proved: vec![],
            }),
            ..verified
        };
        progress.stage.set_verified(&verified, plan);
        let ledger = match &hooks {
            Some(wanted) => Some((self.drill_restore().await?, wanted)),
            None => None,
        };
        self.end_drill(job, drill_uid, plan, verified, ledger, progress).await
    }

    /// Isolates the scratch namespaces of a drill with data, before any Pod runs in them.
    async fn isolate(&self, plan: &Plan) -> Result<(), Interrupted> {
        let namespaces = plan.namespaces();
        for namespace in namespaces.iter().filter(|_| self.data.from == Some(DataSource::Store)) {
            let api: Api<NetworkPolicy> = Api::namespaced(self.cluster.client.clone(), namespace);
            match create_if_absent(&api, &isolation::policy(&namespaces)).await {
                // The namespace could not be created, which the attempt reports.
                Err(error) if error.status().is_some_and(|status| status.code == 404) => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Runs the hooks that are safe in drills, and adds what the drill did not test to the result.
    async fn end_drill(
        &self,
        job: &Job,
        drill_uid: &str,
        plan: &Plan,
        mut verified: VerifiedSite,
        hooks: Option<(Restore, &DrillHooks)>,
        progress: &mut AttemptProgress,
    ) -> Result<VerifiedSite, Interrupted> {
        let mut not_proved = plan.index.not_proved.clone();
        if let Some((ledger, wanted)) = hooks {
            let errors =
                self.after_drill(job, drill_uid, ledger, wanted, &verified, progress).await?;
            not_proved.extend(errors);
        }
        if let Some(drill) = &mut verified.drill {
            drill.not_proved = not_proved;
        }
        Ok(verified)
    }
}
