//! Finds the Site IDs that unfinished Restores may read from. A Restore pins all of an ID, because it can take objects and
//! volumes from other backups than the one that it names.

use std::collections::BTreeMap;

use kube::{Api, ResourceExt};
use serde::Deserialize;

use crate::cluster::runtime::own_lists::open_restores;
use crate::cluster::{Context, During, Result, by_name};
use crate::kinds::{Backup, DeletionRequest, Restore};
use crate::store::{Identity, Store, layout};

/// The names of Restores.
#[derive(Debug, Default)]
pub struct Pins {
    /// One whose Sites are not known yet.
    everywhere: Option<String>,
    by_directory: BTreeMap<String, String>,
}

/// The part of a Restore's stored selection that names its Sites.
#[derive(Deserialize)]
struct Selection {
    chosen: Vec<Selected>,
}

#[derive(Deserialize)]
struct Selected {
    site: Identity,
}

impl Pins {
    pub async fn read(ctx: &Context, store: &Store) -> Result<Self> {
        let mut pins = Self::default();
        for restore in open_restores(ctx).await? {
            let found = match &restore.0 {
                Ok(restore) => directories(ctx, store, restore).await?,
                Err(_) => None,
            };
            match found {
                Some(all) => {
                    pins.by_directory.extend(all.into_iter().map(|it| (it, restore.name_any())))
                }
                None => pins.everywhere = Some(restore.name_any()),
            }
        }
        Ok(pins)
    }

    /// Returns a Restore that may read from the directory of this Site ID.
    pub fn on(&self, directory: &str) -> Option<&String> {
        self.by_directory.get(directory).or(self.everywhere.as_ref())
    }

    pub fn any(&self) -> Option<&String> {
        self.everywhere.as_ref().or(self.by_directory.values().next())
    }
}

/// Returns `None` if the Restore may read from any directory.
async fn directories(
    ctx: &Context,
    store: &Store,
    restore: &Restore,
) -> Result<Option<Vec<String>>> {
    let source = &restore.spec.source;
    let named = source
        .sites
        .as_ref()
        .map(|it| &it.ids)
        .or(source.recycle_bin.as_ref().and_then(|it| it.ids.as_ref()));
    let mut archives = vec![];
    let ids = if let Some(ids) = named {
        ids.clone()
    } else if let Some(drill) = &source.drill {
        drill.named().into_iter().map(|(_, it)| it.site_id.clone()).collect()
    } else if let Some(refs) = &source.backup_refs {
        let names = refs.iter().map(|it| it.name.clone()).collect();
        let backups: Vec<Backup> =
            by_name(&Api::all(ctx.client.clone()), &names, "Backups").await?;
        backups.into_iter().filter_map(|it| it.status?.site?.id).collect()
    } else if let Some(request) = &source.deletion_request_ref {
        let api = Api::<DeletionRequest>::all(ctx.client.clone());
        let request =
            api.get_opt(&request.name).await.during("read the DeletionRequest of a Restore")?;
        let entities = request.and_then(|it| it.status?.plan).unwrap_or_default().entities;
        // The archive of an App is in the directory of its Site.
        archives
            .extend(entities.iter().filter_map(|it| Some(it.backup.as_ref()?.location.clone())));
        entities.into_iter().map(|it| it.id).collect()
    } else {
        let Ok(Some(Selection { chosen })) =
            store.restore_selection(&restore.uid().unwrap_or_default()).await
        else {
            return Ok(None);
        };
        chosen.into_iter().map(|it| it.site.id).collect()
    };
    let of_archives = archives.iter().filter_map(|it| Some(it.rsplit_once('/')?.0.to_owned()));
    Ok(Some(ids.iter().map(|id| layout::site_directory(id)).chain(of_archives).collect()))
}
