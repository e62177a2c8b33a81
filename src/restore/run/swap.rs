//! Starts the rollback that gives existing PVCs other volumes, and reports the ended ones.

use kube::Api;

use super::execute::Executor;
use crate::cluster::client::impersonate::app_binding;
use crate::cluster::create_if_absent;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Command, Reason, Restore, RestoreFailure, names};
use crate::restore::archive::Plan;
use crate::restore::job::{Job, failure};
use crate::restore::plan::reads::Answer;
use crate::restore::plan::swap::MAX_RETRIES;
use crate::restore::plan::value::Swap;
use crate::restore::site::attempt::{AttemptProgress, Interrupted};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::swapped::{outcome, plans};

impl RestoreContext {
    /// Returns the rollbacks that this Restore has created for a Site, once they have all ended.
    pub(super) async fn ended_swaps(&self, job: &Job, plan: &Plan) -> Answer<Vec<Restore>> {
        let api = Api::<Restore>::all(self.cluster.client.clone());
        let may_have =
            plan.items().any(|(_, it)| it.volume_name.is_some() || it.data_name().is_some());

        let mut all = vec![];
        while may_have && let Some(it) = api.get_opt(&self.rollback_name(job, all.len())).await? {
            if !it.has_ended() {
                return Err(Interrupted::Waiting(Reason::RollingBack, outcome(&it).1));
            }
            all.push(it);
        }
        Ok(all)
    }
}

impl Executor<'_> {
    /// Returns the notices of the ended rollbacks, once the plan has no further one.
    pub(super) async fn swap(
        &self,
        swap: &Swap,
        progress: &AttemptProgress,
    ) -> Answer<Vec<RestoreFailure>> {
        let Self { context, writer, job, .. } = *self;
        let client = &context.cluster.client;
        let ended = &progress.swaps;
        let Some(mut next) = swap.rollback.clone() else { return Ok(self.describe_swaps(ended)) };

        if let Some(last) = ended.last()
            && let (false, why) = outcome(last)
        {
            let end = last.status.as_ref().and_then(|it| it.completion_time);
            let retry = end.map(|it| it.plus_seconds(1 << ended.len().min(MAX_RETRIES)));
            if retry > Some(context.cluster.now()) {
                return Err(Interrupted::Waiting(
                    Reason::RollingBack,
                    format!("about to retry {why}"),
                ));
            }
        }

        for volume in &swap.lost_volumes {
            writer.provider().keep_disk(volume).await?;
        }
        for claim in next.spec.rollback.iter().flat_map(|it| &it.claims) {
            let key = ObjectKey::of_claim(&claim.claim);
            context.attribute(job, &key);

            // A rollback deletes the PVC with the permissions of the Site, whose controller may be paused.
            if let Some(namespace) = key.namespace.as_deref().filter(|_| context.marks(job)) {
                create_if_absent(
                    &Api::namespaced(client.clone(), namespace),
                    &app_binding(namespace),
                )
                .await?;
            }
        }
        if progress.has_restored_password {
            let annotations = next.metadata.annotations.get_or_insert_default();
            annotations.insert(names::ANNOTATION_PASSWORD_RESTORED.to_owned(), "true".to_owned());
        }

        create_if_absent(&Api::all(client.clone()), &next).await?;
        Err(Interrupted::Waiting(Reason::RollingBack, outcome(&next).1))
    }

    fn describe_swaps(&self, ended: &[Restore]) -> Vec<RestoreFailure> {
        let site = &self.job.name;
        let succeeded = || ended.iter().filter(|it| outcome(it).0);
        let mut notices = Vec::from_iter(
            succeeded().map(|it| failure(site, None, Reason::RolledBack, outcome(it).1)),
        );

        let replaced =
            plans(ended).flat_map(|it| &it.volumes).filter(|_| !self.context.rules.has_backup());
        for it in replaced {
            let Some(kept) =
                it.kept_volume.as_ref().filter(|kept| it.volume.as_ref() != Some(kept))
            else {
                continue;
            };
            let why = format!(
                "what was written to the new disk of PVC {} is only on the volume {kept}; copy what you need. To see how long it is kept, run",
                it.claim
            );
            notices.push(
                failure(site, None, Reason::DataLeftBehind, why)
                    .with_command(Some(Command::Bin { id: &self.job.site.id })),
            );
        }

        let passed_on = [Reason::ChangesNotUndone, Reason::SavedSeparately].map(Reason::as_str);
        let theirs = succeeded().flat_map(|it| &it.status).flat_map(|it| &it.notices);
        notices.extend(theirs.filter(|it| passed_on.contains(&it.reason.as_str())).cloned());
        notices
    }
}
