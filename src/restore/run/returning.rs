//! Prepares a running tenant for missing PVCs that get earlier data.

use kube::{Api, ResourceExt};

use super::execute::Executor;
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::action::Action;
use crate::restore::archive::Plan;
use crate::restore::backups;
use crate::restore::job::failure;
use crate::restore::plan::reads::{Answer, Observed};
use crate::restore::plan::value::SitePlan;
use crate::restore::rollback::{method_for, save_others, state};
use crate::restore::site::attempt::Interrupted;
use crate::restore::volume::facts::Stop;

const MAX_NAMED: usize = 5;

impl Executor<'_> {
    /// Returns once the members with newer data are saved.
    pub(super) async fn save_members(&self, planned: &SitePlan) -> Answer<Option<RestoreFailure>> {
        let Self { context, job, .. } = *self;
        let is_needed = !planned.saves.is_empty() && !context.options.skips_safety;
        let Some(site) = self.site.filter(|_| is_needed) else { return Ok(None) };

        let save = async {
            let method = method_for(context, &planned.saves).await?;
            save_others(context, site, &planned.saves, method).await
        };
        let backup = match save.await {
            Ok(backup) => backup.name_any(),
            Err(Stop::Failed(reason, why)) => return Err(Interrupted::failed(job, reason, why)),
            Err(wait) => return Err(wait.into()),
        };
        let why = format!("Backup {backup} has saved {}", listed(&planned.saves, MAX_NAMED));
        Ok(Some(failure(&job.name, None, Reason::VolumeNewer, why)))
    }

    /// Saves and overwrites the recorded state while no Pod can run, because its PVCs are missing.
    pub(super) async fn return_state(
        &self,
        planned: &SitePlan,
        observed: &Observed,
        plan: &Plan,
    ) -> Answer<Vec<RestoreFailure>> {
        let Self { context, job, .. } = *self;
        let action = |key| planned.steps.get(key).map(|it| &it.action);
        let (mut keys, mut objects, mut notices) = (vec![], vec![], vec![]);
        for (key, state) in &observed.state {
            match &state.object {
                _ if state.claims.iter().any(|it| action(it) != Some(&Action::Create)) => {}
                Err(cause) => {
                    let why = format!(
                        "its state does not go back, and may not fit the volumes, because {cause}"
                    );
                    notices.push(failure(
                        &job.name,
                        Some(key.to_string()),
                        Reason::ChangesNotUndone,
                        why,
                    ));
                }
                Ok(object) if action(key).is_none_or(|it| matches!(it, Action::Swap(_))) => {
                    keys.push(key);
                    objects.push(object.clone());
                }
                Ok(_) => {}
            }
        }
        let Some(site) = self.site.filter(|_| !keys.is_empty()) else { return Ok(notices) };

        let api = Api::all(context.cluster.client.clone());
        let new = state::backup(context, site);
        let name = new.name_any();
        let backup = backups::await_end(&api, &new, api.get_opt(&name).await?).await?;
        if !backup.is_verified() {
            let why = format!(
                "nothing was changed, because Backup {name} has failed: {}",
                backups::cause(&backup)
            );
            return Err(Interrupted::failed(job, Reason::NoSafetyBackup, why));
        }

        keys.iter().for_each(|key| context.attribute(job, key));
        state::write_objects(context, site, &objects, None).await?;
        let why =
            format!("its state went back with its volumes; Backup {name} has the previous version");
        notices.extend(keys.into_iter().map(|key| plan.notice(key, Reason::Reverted, why.clone())));
        Ok(notices)
    }
}
