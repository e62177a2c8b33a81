//! Reads the live state that a decision about a Restore needs.

use std::collections::HashMap;

use kube::{Api, ResourceExt};

use super::source::Facts;
use super::source::catalogue;
use crate::cluster::{Context, During, Result, by_name};
use crate::kinds::{Backup, DeletionRequest, Restore, RollbackStage};
use crate::store::Store;

/// Reads the Restore and its source. Returns `None` if the Restore does not exist.
pub async fn observe(ctx: &Context, store: &Store, name: &str) -> Result<Option<Facts>> {
    let restores: Api<Restore> = Api::all(ctx.client.clone());
    let operation = format!("read Restore {name}");
    let Some(restore) = restores.get_opt(name).await.during(operation)? else {
        return Ok(None);
    };
    // A rollback that has started has everything it needs in its status.
    let rollback = restore.status.as_ref().and_then(|status| status.rollback.as_ref());
    if restore.has_ended() || rollback.is_some_and(|it| it.stage != RollbackStage::Planned) {
        return Ok(Some(Facts::of(restore)));
    }
    let mut request = None;
    if let Some(reference) = &restore.spec.source.deletion_request_ref {
        let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
        let operation = format!("read DeletionRequest {}", reference.name);
        request = requests.get_opt(&reference.name).await.during(operation)?;
    }
    let named = || restore.spec.source.backup_refs.iter().flatten().map(|of| of.name.clone());
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let found = by_name(&api, &named().collect(), "Backups").await?;
    let mut found: HashMap<String, Backup> =
        found.into_iter().map(|backup| (backup.name_any(), backup)).collect();
    let backups = named().map(|name| (name.clone(), found.remove(&name))).collect();
    let choice = catalogue::load_choice(ctx, store, &restore, request.as_ref()).await;
    Ok(Some(Facts { request, backups, choice, ..Facts::of(restore) }))
}
