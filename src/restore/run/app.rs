//! Makes one attempt at an App, in a Site that stays in service.

use std::sync::atomic::AtomicI64;

use kube::{Resource, ResourceExt};
use serde_json::json;

use super::execute::Executor;
use crate::kinds::{Reason, VerifiedSite};
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::restore::objects::owners;
use crate::restore::site::app::{failed, restrict_to_app, skip_existing_pvcs};
use crate::restore::site::attempt::{AttemptProgress, Interrupted, Stage};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::NamespaceStates;
use crate::restore::site::readiness::finish_two_phase;
use crate::restore::site::{recreated, verify};
use crate::store::CataloguedApp;

impl RestoreContext {
    pub(super) async fn attempt_app(
        &self,
        job: &Job,
        app: &CataloguedApp,
        progress: &mut AttemptProgress,
        done: &AtomicI64,
        plan: &mut Plan,
    ) -> Result<VerifiedSite, Interrupted> {
        let site = self.site_of(job, app).await?;
        plan.claims = self.claim_policy(job, &site);
        let live = self.live_app(app).await?.filter(|live| self.is_ours(live));
        let Some(live) = live else {
            let why = "the App was deleted during the restore, or its reprieve.dev/restore annotation \
                 was removed";
            return Err(failed(job, Reason::VerifyFailed, why));
        };
        restrict_to_app(job, app, plan)?;
        let kinds = self.kinds_for(plan).await?;
        let since = json!(live.meta().creation_timestamp);
        let writer = self
            .writer(job, &kinds, since.as_str().unwrap_or_default())
            .with_fills(&progress.fills);
        skip_existing_pvcs(&writer, plan).await?;
        owners::resolve_external(&writer, plan).await?;
        if matches!(progress.stage, Stage::Writing) {
            let executor =
                Executor { context: self, writer: &writer, job, site: Some(&site), done };
            let states = NamespaceStates::new();
            let created =
                Box::pin(executor.plan_and_execute(plan, Some(&states), progress)).await?;
            progress.stage = Stage::Verifying(Box::new(created));
        }
        let created = progress.stage.created_mut();
        finish_two_phase(self, &writer, job, plan, created, progress.wait_expired).await?;
        let mut verified = verify::verify(self, &writer, job, plan, created).await?.ready()?;
        let not_serving =
            Box::pin(self.check_operators(plan, created, progress.wait_expired)).await?;
        let mut failures = [
            created.refused.clone(),
            not_serving,
            recreated::check(self, &writer, job, plan, created).await?,
        ]
        .concat();
        if failures.is_empty() {
            let created = &created.clone();
            failures =
                Box::pin(self.check_serving(plan, vec![app.namespace.clone()], created, progress))
                    .await?;
        }
        if !failures.is_empty() {
            return Err(Interrupted::Failed(failures));
        }
        self.settle_volumes(job, plan, &self.volumes(job, plan).await?).await?;
        verified.uid = live.uid().unwrap_or_default();
        verified.namespaces.clear();
        Ok(verified)
    }
}
