//! Saves the status of a running Backup. Its steps change the status in memory, and it is written only
//! before a side effect that a restarted operator must know about.

use kube::Api;

use super::facts::Facts;
use crate::cluster::{Context, Result, write_status};
use crate::kinds::Backup;

pub async fn save(ctx: &Context, facts: &mut Facts) -> Result<()> {
    let Some(status) = &facts.backup.status else { return Ok(()) };
    let api: Api<Backup> = Api::all(ctx.client.clone());

    if let Some(written) =
        write_status(&api, &facts.backup, facts.saved_status.as_ref(), status, true).await?
    {
        facts.saved_status.clone_from(&written.status);
        facts.backup = written;
    }
    Ok(())
}
