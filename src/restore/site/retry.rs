//! Builds the command that tries one failed Site again, from the same backup and with the same options.

use super::context::RestoreContext;
use crate::kinds::format::shell_word;
use crate::kinds::{Command, DataSource, Reason, RestoreFailure, Time};
use crate::restore::job::Job;
use crate::store::StoreError;

impl RestoreContext {
    pub async fn retry_command(
        &self,
        job: &Job,
        failures: &[RestoreFailure],
    ) -> Result<String, StoreError> {
        let at = self.chosen_time(job).await?;
        let mut command = Command::Restore { id: &job.site.id, at }.to_string();
        if self.options.from != DataSource::Best {
            command += &format!(" --from={:?}", self.options.from).to_lowercase();
        }
        for (old, new) in &self.data.storage_classes {
            command += &format!(" --storage-class={}", shell_word(&format!("{old}={new}")));
        }

        let needs_consent =
            failures.iter().any(|it| it.reason == Reason::AwaitingConfirmation.as_str());
        let flags = [
            (" --replace", self.replace || needs_consent),
            (" --load-dumps", self.data.load_dumps),
            (" --run-hooks=false", !self.run_hooks),
            (" --accept-data-loss", self.accept_data_loss),
            (" --skip-safety-backup", self.options.skips_safety),
        ];
        command.extend(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
        Ok(command)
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
