//! Reads the one backup that a rollback or a restore of a volume names.

use std::collections::BTreeMap;

use super::selection::SourceError;
use super::{Facts, scope};
use crate::restore::job::SitePhase;
use crate::store::{CatalogueEntry, Store, StoreError};

#[derive(Clone, Debug)]
pub struct Source {
    pub entry: CatalogueEntry,
    /// The volume or data source that each PVC had.
    pub volumes: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub enum Unavailable {
    ForNow(String),
    Refused(String),
}

fn unavailable(error: StoreError) -> Unavailable {
    match error.is_transient() {
        true => Unavailable::ForNow(error.to_string()),
        false => Unavailable::Refused(error.to_string()),
    }
}

pub async fn read(store: &Store, from: &Facts) -> Result<Source, Unavailable> {
    let scope = scope(from).map_err(|error| match error {
        SourceError::Refused(_, why) => Unavailable::Refused(why),
        SourceError::Waiting(_, why) => Unavailable::ForNow(why),
    })?;
    let Some(job) = scope.jobs.first() else {
        let failure = scope.failed.iter().find_map(|report| match &report.phase {
            SitePhase::Failed(failures) => failures.first(),
            _ => None,
        });
        return Err(Unavailable::Refused(failure.map(|it| it.message.clone()).unwrap_or_default()));
    };
    let entry = store.entry_of(&job.backup.location).await.map_err(unavailable)?;
    let entry = entry
        .ok_or_else(|| Unavailable::Refused(format!("backup {} has expired", job.backup.name)))?;
    let volumes = entry.summary.as_ref().map(|summary| summary.volumes.clone()).unwrap_or_default();
    Ok(Source { entry, volumes })
}
