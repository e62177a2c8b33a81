//! Gives the Job of a hook access to a dump. The Job runs in the tenant's namespace, so the tenant can
//! read its ticket. That ticket opens only the tenant's own repository, until the hook's timeout.

use serde_json::json;

use super::movers::Movers;
use super::ticket::Access;
use crate::cluster::Result;
use crate::hooks::dump::{Dump, Task};
use crate::kinds::Hook;
use crate::store::Repository;

/// The reason why nothing is copied without movers.
pub const NOT_INSTALLED: &str =
    "the movers are not installed; upgrade the Helm release with --set data.enabled=true";

/// Returns the restic tag by which the dump of a Backup is found.
pub fn tag(backup_uid: &str, name: &str) -> String {
    format!("{backup_uid}.{name}")
}

/// Returns what the hook's Job needs for this task, or why it cannot run.
pub async fn access(
    movers: Option<&Movers>,
    repository: &Repository,
    hook: &Hook,
    task: Task,
) -> Result<Result<Dump, String>> {
    let Some(movers) = movers else { return Ok(Err(NOT_INSTALLED.to_owned())) };
    let access = if matches!(task, Task::Store { .. }) { Access::Append } else { Access::Read };
    let settings = &movers.settings;
    let image = json!({ "image": settings.image, "imagePullPolicy": settings.image_pull_policy });
    Ok(match movers.credentials(repository, access, hook.timeout_seconds).await? {
        Ok(credentials) => Ok(Dump { task, image, credentials }),
        Err(failure) => Err(format!("the dump is unavailable, because {}", failure.message)),
    })
}
