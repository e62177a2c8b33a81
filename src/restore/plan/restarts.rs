//! Plans the restart of the workloads whose Pods hold a bad value, or the token of a deleted ServiceAccount.

use std::collections::BTreeMap;

use super::planner::Planner;
use super::reads::{Answer, Trial};
use super::value::{Restart, SitePlan, State};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::action::decide::decide;
use crate::restore::action::facts::Subject;
use crate::restore::serving::path_of;
use crate::restore::site::restart::{Cause, held};
use crate::restore::site::swapped;

impl Planner<'_> {
    pub(super) async fn restarts(
        &self,
        planned: &SitePlan,
    ) -> Answer<BTreeMap<ObjectKey, Restart>> {
        let mut all = BTreeMap::new();
        let causes = self.causes(planned);
        if causes.is_empty() {
            return Ok(all);
        }

        let swapped = swapped::restarted(self.swaps);
        for (key, outdated) in self.reads.outdated(&causes).await? {
            // A workload that keeps its newer version would start on the earlier settings.
            let is_left = planned.steps.get(&key).is_some_and(|it| {
                matches!(it.state, State::Excluded)
                    || matches!(it.action, Action::Refuse(..) | Action::Remove)
            });
            let is_fresh = swapped.contains(&path_of(&key)) || self.is_new(&key, planned);
            if is_left || is_fresh && outdated.cause.kind != "ServiceAccount" {
                continue;
            }

            let (how, command) = outdated.advice(&key);
            let subject = Subject::Outdated {
                can_roll: outdated.can_roll(),
                is_awaited: self.include.is_empty() && outdated.is_left_to_user(&key),
                advice: &format!("still holds {}; {how}", held(&outdated.cause)),
            };
            let uid = outdated.uid();
            let mut action = decide(self.rules, &key, subject);
            if action == Action::Restart
                && let Some(refusal) =
                    self.reads.refusal(&key, Trial::Restart { uid: &uid }).await?
            {
                let why = format!("cannot be restarted ({}); {how}", refusal.why);
                action = Action::Refuse(Reason::RestartNeeded, why);
            }
            all.insert(key, Restart { action, uid, cause: outdated.cause, command });
        }
        Ok(all)
    }

    /// Whether this recovery creates an object, or has done so.
    fn is_new(&self, key: &ObjectKey, planned: &SitePlan) -> bool {
        let step = planned.steps.get(key);
        match self.observed.seen.get(key) {
            None => step.is_some_and(|it| it.action == Action::Create),
            Some(seen) => {
                seen.is_ours
                    && !self.written.contains_key(key)
                    && step.is_none_or(|it| !it.reverts())
            }
        }
    }

    fn causes<'a>(&'a self, planned: &'a SitePlan) -> Vec<Cause<'a>> {
        let Self { rules, job, plan, written, .. } = *self;
        // In an undo, a controller may have been quicker to recreate a ServiceAccount.
        let accounts = plan.items().map(|(key, _)| key).filter(|key| {
            key.is("", "ServiceAccount")
                && plan.is_in_running_part(key)
                && (!rules.has_backup() || self.is_new(key, planned))
        });

        let reverted = planned.steps.iter().filter(|(_, it)| it.reverts()).map(|(key, _)| key);
        let values = reverted.chain(written.keys()).filter(|key| {
            (key.is("", "Secret") || key.is("", "ConfigMap"))
                && job.overwrites.get(key).is_none_or(|it| !it.keeps_values)
        });
        let bad_since =
            |key| job.overwrites.get(key).map_or(plan.index.time_of(key), |it| it.bad_since);

        let mut causes = Vec::from_iter(accounts.map(|key| (key, None, None)));
        causes.extend(values.map(|key| (key, bad_since(key), None)));
        let repaired = job.follow_up.repaired.iter();
        causes.extend(repaired.map(|(key, (start, end))| (key, Some(*start), Some(*end))));
        causes
    }
}
