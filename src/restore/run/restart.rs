//! Restarts the workloads of a plan.

use super::execute::Executor;
use crate::cluster::describe;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Reason;
use crate::restore::action::Action;
use crate::restore::archive::Plan;
use crate::restore::job::failure;
use crate::restore::objects::outcome::is_transient;
use crate::restore::plan::reads::Answer;
use crate::restore::plan::value::SitePlan;
use crate::restore::site::attempt::Created;
use crate::restore::site::restart::held;

impl Executor<'_> {
    /// `reverted` are the overwrites that have succeeded. Adds its results to `created`.
    pub(super) async fn restart(
        &self,
        planned: &SitePlan,
        plan: &Plan,
        reverted: &[ObjectKey],
        created: &mut Created,
    ) -> Answer<()> {
        let has_failed = |key: &ObjectKey| {
            planned
                .steps
                .get(key)
                .is_some_and(|it| it.action == Action::Overwrite && !reverted.contains(key))
        };

        for (key, restart) in &planned.restarts {
            if has_failed(key) || has_failed(&restart.cause) {
                continue;
            }
            let report = |reason, what: &str| {
                failure(
                    &plan.name,
                    None,
                    reason,
                    format!("{}/{} {what}", key.kind, key.claim_name()),
                )
            };
            let advise =
                |reason, what: &str| report(reason, what).with_command(restart.command.as_ref());

            match &restart.action {
                Action::Keep(reason, why) => created.notices.push(advise(*reason, why)),
                Action::Refuse(reason, why) => created.refused.push(advise(*reason, why)),
                _ => {
                    match self.context.roll(key, &restart.uid, self.context.created, false).await {
                        Ok(()) => {
                            let why =
                                format!("was restarted, because it held {}", held(&restart.cause));
                            created.notices.push(report(Reason::Restarted, &why));
                            created.restarted.push(key.clone());
                        }
                        Err(error) if is_transient(&error) => return Err(error.into()),
                        Err(error) => {
                            let why = format!("could not be restarted ({}); run", describe(&error));
                            created.refused.push(advise(Reason::RestartNeeded, &why));
                        }
                    }
                }
            }
        }
        Ok(())
    }
}
