//! The rule that says which backups have expired, and why the others are kept. `backup::expiry` acts on it.

pub mod archives;
mod index;
mod owner;
#[cfg(test)]
mod tiers_tests;

use std::collections::BTreeSet;

use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use self::archives::Needed;
pub use self::index::Index;
pub use self::owner::{Owner, Purges};
use crate::cluster::{
    Context, During, Error, Result, api_server_time, by_name, escape_selector_value,
};
use crate::kinds::{Backup, BackupPurpose, Site, Time};
use crate::store::{CatalogueEntry, Identity, Store, layout};

/// Returns the time by which things expire. Fails if the clocks disagree.
pub async fn time(ctx: &Context, operation: &str) -> Result<Time> {
    let api_server = api_server_time(&ctx.client).await?;
    archives::time(ctx.now(), api_server).map_err(|why| Error::other(operation, why))
}

/// Reads the inputs of the rule for one ID, to explain why its backups are kept. They do not justify a
/// removal, because they lack the open Restores and most open DeletionRequests.
pub async fn observe(
    client: &Client,
    store: &Store,
    id: &str,
    site: Option<&Site>,
    entries: &[CatalogueEntry],
) -> Result<(Owner, Needed)> {
    let mut needed = Needed::default();
    if site.and_then(|site| site.status.as_ref()).is_some_and(|it| it.deletion.is_some()) {
        needed.ids.insert(id.to_owned());
    }

    let for_deletions = entries.iter().filter(|it| it.purpose == BackupPurpose::BeforeDeletion);
    let names = for_deletions.map(|entry| entry.backup.clone()).collect();
    let backups: Vec<Backup> = by_name(&Api::all(client.clone()), &names, "Backups").await?;
    for backup in backups {
        let location = backup.status.and_then(|status| status.location).unwrap_or_default();
        needed.backups.insert(location, backup.spec.keep_until_time);
    }

    let failed = |error| Error::other("read the retention of backups", error);
    needed.extra = store.extra_retention(&layout::site_directory(id)).await.map_err(failed)?;
    let ledger = store.purges_of(id).await.map_err(failed)?;
    let restores = store.restored_of(id).await.map_err(failed)?;
    let purges = Purges::of(&ledger, &restores, &BTreeSet::new());
    Ok((Owner::of(entries, site.map(live_site), &purges), needed))
}

/// Returns the value of [`Owner::live_site`].
pub fn live_site(site: &Site) -> (String, Option<i64>) {
    (site.uid().unwrap_or_default(), site.spec.keep_seconds())
}

/// Finds the Site with the ID of these entries. Tries the last known name first, because a query by
/// ID makes the API server scan all Sites.
pub async fn read_site(client: &Client, entries: &[CatalogueEntry]) -> Result<Option<Site>> {
    let Some(newest) = entries.iter().max_by_key(|entry| entry.time) else { return Ok(None) };
    let Identity { name, id, .. } = &newest.site;
    let operation = format!("find the Site with ID {id}");
    let sites: Api<Site> = Api::all(client.clone());
    if let Some(site) = sites.get_opt(name).await.during(&operation)?
        && site.spec.id == *id
    {
        return Ok(Some(site));
    }
    let by_id = ListParams::default().fields(&format!("spec.id={}", escape_selector_value(id)));
    Ok(sites.list(&by_id).await.during(operation)?.into_iter().next())
}
