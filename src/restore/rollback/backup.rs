//! Finds the Site and the backup of a rollback.

use super::facts::Source;
use crate::cluster::find_by_id;
use crate::kinds::{Reason, Restore, TargetKind};
use crate::restore::site::context::RestoreContext;
use crate::restore::source::selection::SourceError;
use crate::restore::source::{Facts, single};
use crate::store::{CatalogueEntry, Identity, StoreError};

/// Returns the ID of a rollback that only binds existing volumes. It works without a backup, and while the store is down.
fn id_without_backup(restore: &Restore) -> Option<&String> {
    let rollback = restore.spec.rollback.as_ref()?;
    let sites = restore.spec.source.sites.as_ref().filter(|it| it.at_time.is_none())?;
    sites.ids.first().filter(|_| rollback.binds_only_volumes())
}

async fn with_data(
    context: &RestoreContext,
    entry: &CatalogueEntry,
) -> Result<Option<CatalogueEntry>, StoreError> {
    let has_data = |entry: &CatalogueEntry| {
        entry.summary.iter().flat_map(|it| it.volumes.keys()).any(|claim| entry.has_data_of(claim))
    };
    if has_data(entry) {
        return Ok(None);
    }

    let history = context.store.lineage(&entry.site.id, None).await?.of(entry.time);
    let mut catalogue = context.store.site_catalogue(&entry.site.id).await?;
    catalogue.newest(|it| history.owns(it.time) && it.safety.is_none() && has_data(it)).await
}

pub async fn read(context: &RestoreContext, from: &Facts) -> Result<Source, SourceError> {
    let id = match context.own_backup(from).await {
        Ok(single::Source { entry, notices, volumes }) => {
            let with_data = match from.restore.spec.rollback.iter().all(|it| it.claims.is_empty()) {
                true => with_data(context, &entry).await.unwrap_or_default().map(Box::new),
                false => None,
            };
            return Ok(Source {
                site: entry.site.clone(),
                with_data,
                entry: Some(entry),
                notices,
                volumes,
            });
        }
        Err(error) => id_without_backup(&from.restore).ok_or(error)?,
    };
    let found = find_by_id(&context.cluster.client, id).await;
    let found =
        found.map_err(|error| SourceError::Waiting(Reason::Progressing, error.to_string()))?;
    let Some(site) = found.into_iter().find(|it| it.kind == TargetKind::Site) else {
        return Err(SourceError::Refused(
            Reason::NothingToRestore,
            format!("no Site has the ID {id}; restore or create it first"),
        ));
    };
    let site = Identity { name: site.name, uid: site.uid, id: id.clone() };
    Ok(Source { site, entry: None, with_data: None, notices: vec![], volumes: Default::default() })
}
