//! Plans a Site again after its recovery. Whatever is left to do prevents "verified".

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::fields::has_value;
use crate::cluster::objects::transient::is_undoable;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::action::Action;
use crate::restore::action::decide::CHANGED_AGAIN;
use crate::restore::job::failure;
use crate::restore::plan::planner::Planner;
use crate::restore::site::attempt::{Created, Interrupted};

impl Planner<'_> {
    pub async fn remainder(&self, created: &Created) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut failures = self.unfinished(created).await?;
        failures.extend(self.relapses().await?);

        failures.retain(|new| created.refused.iter().all(|known| known.object != new.object));
        Ok(failures)
    }

    async fn unfinished(&self, created: &Created) -> Result<Vec<RestoreFailure>, Interrupted> {
        let Self { job, plan, observed, written, reads, .. } = *self;
        let is_open = |key: &ObjectKey| {
            let differs =
                observed.seen.get(key).is_none_or(|it| !it.same && written.contains_key(key));
            plan.item(key).is_some()
                && !created.left_out.contains(key)
                && (differs || self.may_act_on(key))
        };
        let mut failures = vec![];
        if !plan.items().any(|(key, _)| is_open(key)) {
            return Ok(failures);
        }

        let mut reader = reads.entries().await?;
        while let Some(entry) = reader.next().await? {
            // Jobs, Pods and revisions come and go.
            let key = &entry.key;
            if !is_open(key) || entry.derived || !is_undoable(key, &entry.object()) {
                continue;
            }

            let recreated = job
                .follow_up
                .fields
                .get(key)
                .map(|all| all.iter().map(|it| (it.clone(), None)).collect());
            let compared = self.compare(&entry, written.get(key).or(recreated.as_ref())).await?;
            let (reason, why) = match compared.map_or(Action::Create, |it| it.step.action) {
                Action::Refuse(reason, why) => (reason, why),
                Action::Create => {
                    (Reason::VerifyFailed, "was deleted during the recovery".to_owned())
                }
                Action::Overwrite => (Reason::VerifyFailed, CHANGED_AGAIN.to_owned()),
                _ => continue,
            };
            failures.push(plan.notice(key, reason, why));
        }
        Ok(failures)
    }

    /// Checks the objects that were right when the undo was planned, and are therefore not in its archive.
    async fn relapses(&self) -> Result<Vec<RestoreFailure>, Interrupted> {
        let mut failures = vec![];
        for (key, bad) in &self.job.follow_up.bad_values {
            let Some(live) = self.reads.live(key).await? else { continue };
            if let Some((path, _)) = bad.iter().find(|(path, it)| has_value(&live, path, *it)) {
                let why = format!("{CHANGED_AGAIN}. The field is {path}");
                let object = Some(key.displayed());
                failures
                    .push(failure(&self.job.name, object, Reason::VerifyFailed, why).about(key));
            }
        }
        Ok(failures)
    }
}
