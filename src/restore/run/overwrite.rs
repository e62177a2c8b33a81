//! The only executor of [`Action::Overwrite`].

use std::collections::HashSet;

use super::execute::Executor;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::action::Action;
use crate::restore::action::decide::reverted;
use crate::restore::action::facts::Disk;
use crate::restore::archive::Plan;
use crate::restore::plan::live::refusal_of;
use crate::restore::plan::reads::{Answer, Observed};
use crate::restore::plan::value::SitePlan;
use crate::restore::site::attempt::{AttemptProgress, Interrupted};

impl Executor<'_> {
    /// Writes those of the `pending` objects whose needs exist, and takes them off that list. Each must still
    /// have the planned content, which the safety backup has.
    pub(super) async fn overwrite(
        &self,
        planned: &SitePlan,
        observed: &Observed,
        plan: &Plan,
        pending: &mut Vec<&ObjectKey>,
        progress: &mut AttemptProgress,
    ) -> Answer<Vec<RestoreFailure>> {
        let Self { context, writer, job, .. } = *self;
        let is_back = |need: &ObjectKey| {
            plan.item(need).is_none() || observed.seen.get(need).is_some_and(|it| !it.is_deleting)
        };
        let is_due =
            |key: &ObjectKey| job.overwrites.get(key).iter().flat_map(|it| &it.needs).all(is_back);
        let due = HashSet::<_>::from_iter(pending.extract_if(.., |key| is_due(key)));

        let mut failures = vec![];
        if due.is_empty() {
            return Ok(failures);
        }

        let reads = self.live(plan);
        let mut entries = context.open(job, plan).await?;
        while let Some(entry) = entries.next().await? {
            let key = &entry.key;
            let Some(step) = planned.steps.get(key).filter(|_| due.contains(key)) else { continue };
            let (Some(found), Some(item)) = (step.found(), plan.item(key)) else { continue };
            let Ok(kind) = writer.kind(&item.api_version, key) else { continue };

            let live = writer.read(kind, key).await?;
            let is_planned =
                |it: &_| !Content::of(it).differs_from(&found.content, found.is_autoscaled);
            let Some(live) = live.filter(is_planned) else {
                let why = format!("{key} has changed since the plan");
                return Err(Interrupted::waiting(Reason::Progressing, why));
            };
            let target =
                reads.planner(observed, progress).target(&entry, &live, found.is_autoscaled);
            let opens_disk = matches!(found.disk, Disk::Returns(_));

            if step.action == Action::Overwrite {
                context.attribute(job, key);
                let write = writer.overwrite(kind, key, &target, &live, false);
                if let Err(error) =
                    context.cluster.journal.repair(&live, write, Result::is_ok).await
                {
                    let why = format!("cannot be changed back: {}", refusal_of(error)?.why);
                    failures.push(plan.notice(key, Reason::Conflict, why));
                    // The rest of a backup, and an earlier volume, would not fit what stays.
                    if opens_disk || context.rules.has_backup() {
                        return Err(Interrupted::Failed(failures));
                    }
                    continue;
                }
            }

            progress.has_restored_password |= key.is("", "Secret") && opens_disk;
            progress.overwritten.entry(key.clone()).or_insert_with(|| reverted(&target, &live));
            writer.return_fields(kind, &entry, &live).await?;
        }
        Ok(failures)
    }
}
