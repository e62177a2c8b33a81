//! Reads the one backup that a rollback or a restore of a volume names.

use std::collections::BTreeMap;

use super::selection::{SourceError, store_error};
use super::{Facts, nothing_to_restore, scope};
use crate::kinds::RestoreFailure;
use crate::restore::job::SitePhase;
use crate::store::{CatalogueEntry, Store};

#[derive(Clone, Debug)]
pub struct Source {
    pub entry: CatalogueEntry,
    /// What the user should know about the choice, such as an older backup that has more.
    pub notices: Vec<RestoreFailure>,
    /// The volume or data source that each PVC had.
    pub volumes: BTreeMap<String, String>,
}

pub async fn read(store: &Store, from: &Facts) -> Result<Source, SourceError> {
    let scope = scope(from)?;
    let Some(job) = scope.jobs.first() else {
        let failure = scope.failed.iter().find_map(|report| match &report.phase {
            SitePhase::Failed(failures) => failures.first(),
            _ => None,
        });
        return Err(nothing_to_restore(failure.map(|it| it.message.clone()).unwrap_or_default()));
    };
    let entry = store.entry_of(&job.backup.location).await.map_err(|error| store_error(&error))?;
    let entry = entry
        .ok_or_else(|| nothing_to_restore(format!("backup {} has expired", job.backup.name)))?;
    let volumes = entry.summary.as_ref().map(|summary| summary.volumes.clone()).unwrap_or_default();
    Ok(Source { entry, volumes, notices: super::notices(from) })
}
