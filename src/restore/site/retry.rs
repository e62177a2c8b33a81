//! Lets a user try a Site again, from the same backup or from an earlier one.

use super::context::RestoreContext;
use crate::kinds::{Command, Reason, RestoreFailure, RestoreSpec, Site, Time};
use crate::restore::job::Job;
use crate::restore::site::attempt::Interrupted;
use crate::store::StoreError;

/// At this age, a restored Site has work of its own, and no restore overwrites it as a whole.
const SECOND_TRY_SECONDS: i64 = 86_400;

impl RestoreContext {
    /// Whether a lost Site has just come back from a later backup, which the user now wants replaced.
    pub async fn is_second_try(&self, job: &Job, live: &Site) -> Result<bool, Interrupted> {
        let is_asked = self.rules.overwrites_newcomers() && !self.options.wants_latest;
        let last = live.status.as_ref().and_then(|it| it.last_restore.as_ref());
        let age = live
            .metadata
            .creation_timestamp
            .as_ref()
            .map(|it| self.created.seconds_since(it.into()));
        let recent = last.filter(|_| age.is_some_and(|it| it < SECOND_TRY_SECONDS));
        let Some(backup) = recent.and_then(|it| it.backup.as_ref()).filter(|_| is_asked) else {
            return Ok(false);
        };

        let first = self
            .store
            .entry_of(&backup.location)
            .await
            .map_err(|it| Interrupted::unreadable(job, &it))?;
        let time = self.backup_time(job).await?;
        Ok(backup.location != job.backup.location
            && first.is_some_and(|it| {
                it.time >= time && Some(&it.site.uid) != live.metadata.uid.as_ref()
            }))
    }

    pub async fn retry_command(
        &self,
        job: &Job,
        failures: &[RestoreFailure],
    ) -> Result<String, StoreError> {
        let at = self.chosen_time(job).await?;
        let needs_consent =
            failures.iter().any(|it| it.reason == Reason::AwaitingConfirmation.as_str());
        let spec =
            &RestoreSpec { replace: self.spec.replace || needs_consent, ..(*self.spec).clone() };
        Ok(Command::Retry { id: &job.site.id, at, spec }.to_string())
    }

    /// Returns nothing for the latest state, because a time would put a copy before a newer disk.
    async fn chosen_time(&self, job: &Job) -> Result<Option<Time>, StoreError> {
        let default = self.store.site_catalogue(&job.site.id).await?.default_backup().await?;
        if self.options.wants_latest && default.is_none_or(|it| it.location == job.backup.location)
        {
            return Ok(None);
        }
        Ok(self.store.entry_of(&job.backup.location).await?.map(|it| it.time))
    }
}
