//! Finds the Site and the backup of a rollback.

use super::facts::Source;
use crate::cluster::find_by_id;
use crate::kinds::{Reason, Restore, TargetKind};
use crate::restore::site::context::RestoreContext;
use crate::restore::source::selection::SourceError;
use crate::restore::source::{Facts, single};
use crate::store::Identity;

/// Returns the ID of a rollback that only binds existing volumes. It works without a backup, and while the store is down.
fn id_without_backup(restore: &Restore) -> Option<&String> {
    let claims = &restore.spec.rollback.as_ref()?.claims;
    let sites = restore.spec.source.sites.as_ref().filter(|it| it.at_time.is_none())?;
    sites.ids.first().filter(|_| !claims.is_empty() && claims.iter().all(|it| it.volume.is_some()))
}

pub async fn read(context: &RestoreContext, from: &Facts) -> Result<Source, SourceError> {
    let id = match context.own_backup(from).await {
        Ok(single::Source { entry, notices, volumes }) => {
            return Ok(Source { site: entry.site.clone(), entry: Some(entry), notices, volumes });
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
    Ok(Source { site, entry: None, notices: vec![], volumes: Default::default() })
}
