//! Records ended Restores in the backup store, so that their history outlasts the cluster.

use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};

use super::source::selection::Choice;
use crate::cluster::runtime::history::RETRY;
use crate::cluster::{Context, During, Error, Result, by_name};
use crate::kinds::{Backup, DeletionRequest, Restore};
use crate::store::Store;
use crate::store::history::{RequestRecord, RestoreRecord};

/// Returns the action for a Restore that needs no further reconcile, unless its record must be retried.
pub async fn record(ctx: &Context, store: &Store, restore: &Restore) -> Action {
    let (is_due, uid) = (
        restore.has_ended() && restore.spec.source.drill.is_none(),
        restore.uid().unwrap_or_default(),
    );
    match is_due && !ctx.history.record(&uid, write(ctx, store, restore)).await {
        true => Action::requeue(RETRY),
        false => Action::await_change(),
    }
}

async fn write(ctx: &Context, store: &Store, restore: &Restore) -> Result<()> {
    if store.has_restore_record(&restore.uid().unwrap_or_default()).await {
        return Ok(());
    }
    let source = &restore.spec.source;
    let named = source.backup_refs.iter().flatten().map(|it| it.name.clone()).collect();
    let backups: Vec<Backup> = by_name(&Api::all(ctx.client.clone()), &named, "Backups").await?;
    let site_id = |it: Backup| it.status.and_then(|status| status.site?.id).or(it.spec.site_ref.id);
    let mut ids: Vec<String> = backups.into_iter().filter_map(site_id).collect();
    if let Some(request) = &source.deletion_request_ref {
        let api: Api<DeletionRequest> = Api::all(ctx.client.clone());
        let request = api.get_opt(&request.name).await.during("read the DeletionRequest")?;
        let targets = request.iter().flat_map(|request| RequestRecord::of(request).targets);
        ids.extend(targets.filter(|it| it.is_done).map(|it| it.id));
    }
    if source.recycle_bin.is_some() {
        let choice = store.restore_selection::<Choice>(&restore.uid().unwrap_or_default()).await;
        let choice = choice.map_err(|error| Error::other("read the Sites of the undo", error))?;
        ids.extend(choice.into_iter().flat_map(|it| it.chosen).map(|it| it.site.id));
    }
    let Some(record) = RestoreRecord::of(restore, ids) else { return Ok(()) };
    store.record_restore(&record).await.map_err(|error| Error::other("write the record", error))
}
