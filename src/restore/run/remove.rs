//! Removes the added objects of a plan. An object is deleted only while a verified backup has its content.

use std::collections::BTreeMap;

use super::execute::Executor;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::action::Action;
use crate::restore::action::decide::decide;
use crate::restore::action::facts::Subject;
use crate::restore::archive::Plan;
use crate::restore::job::failure;
use crate::restore::plan::reads::{Answer, Observed};
use crate::restore::plan::value::{SitePlan, State};
use crate::restore::site::attempt::{AttemptProgress, Created};

fn refusal(why: &str) -> Action {
    Action::Refuse(Reason::Conflict, format!("is not removed, because {why}"))
}

impl Executor<'_> {
    /// Returns the failures, and adds the other results to `created`.
    pub(super) async fn remove(
        &self,
        planned: &SitePlan,
        observed: &Observed,
        plan: &Plan,
        progress: &AttemptProgress,
        created: &mut Created,
    ) -> Answer<Vec<RestoreFailure>> {
        let added = planned.steps.iter().filter(|(_, it)| matches!(it.state, State::Added));
        let mut steps = BTreeMap::from_iter(added.map(|(key, it)| (key.clone(), it.clone())));

        // The plan has counted on the other writes, and one of them may have failed. This only takes removals back.
        if planned.with_action(Action::Remove).next().is_some() {
            let reads = self.live(plan);
            let planner = reads.planner(observed, progress);
            let now = planner.removals(&[]).await?;
            steps.extend(now.into_iter().filter(|(_, it)| it.action != Action::Remove));
        }

        // A workload goes before what it uses, which stays if that fails.
        let mut actions = Vec::from_iter(steps.into_iter().map(|(key, it)| (key, it.action)));
        actions.sort_by_key(|(key, _)| key.group.is_empty());
        let mut refused = None;
        let mut failures = vec![];

        for (key, mut action) in actions {
            if action == Action::Remove {
                action = match refused.as_ref().filter(|_| key.group.is_empty()) {
                    Some(user) => refusal(&format!("{user} stays, and may use it")),
                    None => self.delete(&key, observed).await?,
                };
                if matches!(action, Action::Refuse(..)) && !key.group.is_empty() {
                    refused = Some(key.clone());
                }
            }

            let report =
                |reason, what: &str| failure(&self.job.name, None, reason, format!("{key} {what}"));
            match action {
                Action::Keep(reason, why) => created.notices.push(report(reason, &why)),
                Action::Refuse(reason, why) => failures.push(report(reason, &why)),
                _ => {
                    created.notices.push(report(Reason::Removed, "was saved and removed"));
                    created.removed.push(key);
                }
            }
        }
        Ok(failures)
    }

    async fn delete(&self, key: &ObjectKey, observed: &Observed) -> Answer<Action> {
        let Self { context, job, .. } = *self;
        let Some((_, live)) = context.cluster.read_object(key).await? else {
            return Ok(Action::Nothing);
        };

        let saved = observed.saved.iter().flatten().find_map(|all| all.get(key));
        let is_saved = saved.is_some_and(|it| !Content::of(&live).differs_from(it, true));
        let subject =
            Subject::Added { live: Some(&live), fingerprint: &job.follow_up.removals[key] };
        if !is_saved || decide(&context.rules, key, subject) != Action::Remove {
            return Ok(refusal("it has changed during the undo"));
        }

        context.attribute(job, key);
        let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
        match context.cluster.journal.remove(uid, context.delete_added(key, &live, false)).await {
            Ok(()) => Ok(Action::Remove),
            Err(error) if error.is_conflict() => Err(error.into()),
            Err(error) => Ok(refusal(&format!("the request has failed: {error}"))),
        }
    }
}
