//! Reads what Reprieve keeps, and the live state that decides whether it may be removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::{Api, ResourceExt};
use serde_json::Value;

use super::facts::{Kept, Needs};
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::runtime::own_lists::{backups, backups_of, open_requests, requests};
use crate::cluster::{Context, Error, Result, by_name, find_by_id};
use crate::data::generations::is_given_up;
use crate::kinds::{Backup, EntityPhase, Site, TargetKind, Time};
use crate::snapshots::cleanup;
use crate::store::expiry::archives::{self, Needed};
use crate::store::expiry::{Index, Owner, Purges, live_site, read_site};
use crate::store::history::ScheduledRecord;
use crate::store::pins::Pins;
use crate::store::{Generation, Store, emptied, layout};

pub fn expiry_error(error: impl ToString) -> Error {
    Error::other("check for expired backups", error)
}

/// Reads the purges from the ledger, which outlasts the cluster, and from finished
/// DeletionRequests.
pub async fn purges(ctx: &Context, store: &Store) -> Result<Purges> {
    let (mut sites, mut open) = (BTreeSet::new(), BTreeSet::new());
    let ledger = store.purges().await.map_err(expiry_error)?;
    let restores = store.restored().await.map_err(expiry_error)?;
    for request in requests(ctx).await? {
        if !request.has_ended() {
            open.extend(request.uid());
            continue;
        }
        let entities = request
            .status
            .and_then(|status| status.plan)
            .into_iter()
            .flat_map(|plan| plan.entities);
        let purged =
            entities.filter(|e| e.phase == EntityPhase::Purged && e.kind == TargetKind::Site);
        sites.extend(purged.map(|site| site.uid));
    }
    let mut purges = Purges::of(&ledger, &restores, &open);
    purges.sites.extend(sites);
    Ok(purges)
}

/// What is listed once for all Sites, by their directory in the store.
#[derive(Default)]
pub struct Fleet {
    /// The IDs that have an erase order.
    pub orders: BTreeMap<String, String>,
    generations: BTreeMap<String, Vec<Generation>>,
    snapshots: BTreeMap<String, Vec<Value>>,
    written: BTreeSet<String>,
}

impl Fleet {
    pub async fn directories(&self, store: &Store) -> Result<BTreeSet<String>> {
        let others = self.generations.keys().chain(self.snapshots.keys()).cloned();
        Ok(store
            .site_directories()
            .await
            .map_err(expiry_error)?
            .into_iter()
            .chain(others)
            .collect())
    }
}

pub async fn fleet(ctx: &Context, store: &Store) -> Result<Fleet> {
    let mut fleet = Fleet::default();
    for order in store.erase_orders().await.map_err(expiry_error)?.good {
        fleet.orders.insert(layout::site_directory(&order.id), order.id);
    }
    for generation in store.generations(None).await.map_err(expiry_error)? {
        let directory = generation.repository.catalogue_directory();
        if is_given_up(&generation, ctx.now()) || fleet.orders.contains_key(&directory) {
            fleet.generations.entry(directory).or_default().push(generation);
        }
    }
    for (id, content) in cleanup::of_expired_backups(ctx).await? {
        fleet.snapshots.entry(layout::site_directory(&id)).or_default().push(content);
    }
    // Read the Backups after the marks and before the catalogue, because a Backup ends only after its entry is written.
    if !fleet.generations.is_empty() {
        let written = |backup: Backup| backup.status.filter(|it| !it.has_ended())?.data?.generation;
        fleet.written.extend(backups(ctx, written).await?);
    }
    Ok(fleet)
}

pub async fn kept(store: &Store, fleet: &Fleet, directory: &str) -> Result<Kept> {
    let archives = store.site_archives(directory).await.map_err(expiry_error)?;
    let newer_apps = match archives.is_empty() || fleet.orders.contains_key(directory) {
        true => store.newer_apps(directory).await.map_err(expiry_error)?,
        false => vec![],
    };
    Ok(Kept {
        archives,
        newer_apps,
        bin: store.bin_files(directory).await.map_err(expiry_error)?,
        generations: fleet.generations.get(directory).cloned().unwrap_or_default(),
        snapshots: fleet.snapshots.get(directory).cloned().unwrap_or_default(),
    })
}

/// The dependencies of unfinished Restores and DeletionRequests.
pub struct Open {
    needed: Needed,
    pins: Pins,
    is_frozen: bool,
    is_store_emptied: bool,
    other_contents: Arc<Vec<Content>>,
    /// The UIDs of the requests.
    requests: BTreeSet<String>,
}

pub async fn open(ctx: &Context, store: &Store, has_snapshots: bool) -> Result<Open> {
    let (pins, all, is_frozen) =
        tokio::try_join!(Pins::read(ctx, store), open_requests(ctx), is_frozen(&ctx.client))?;
    let is_store_emptied = emptied::observe(ctx, store).await?.is_some();
    let mut needed = Needed { snapshots: cleanup::staged_handles(ctx).await?, ..Needed::default() };
    let other_contents =
        Arc::new(if has_snapshots { cleanup::other_contents(ctx).await? } else { vec![] });
    let mut requests = BTreeSet::new();
    // A request can wait for its date for months. Its hold takes new backups.
    for request in all
        .into_iter()
        .filter(|request| ScheduledRecord::of(request).is_none_or(|it| !it.awaits_date()))
    {
        requests.extend(request.uid());
        needed.ids.extend(request.spec.target.ids);
        let plan = request.status.and_then(|status| status.plan);
        for entity in plan.into_iter().flat_map(|plan| plan.entities) {
            needed.ids.insert(entity.id);
            let backups = [entity.backup, entity.initial_backup].into_iter().flatten();
            needed.locations.extend(backups.map(|backup| backup.location));
        }
    }
    Ok(Open { needed, pins, is_frozen, is_store_emptied, other_contents, requests })
}

/// What the Sites of one pass over the store share.
pub struct Pass<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub purges: &'a Purges,
    pub fleet: &'a Fleet,
}

pub struct Facts {
    pub needs: Needs,
    pub site: Option<Site>,
    pub backups: Vec<Backup>,
}

/// Reads the Site and the Backups of a directory. Call this after reading `open`, because a purge
/// extends the `keepUntilTime` of its Backups before its request finishes.
pub async fn site(
    pass: &Pass<'_>,
    directory: &str,
    kept: &Kept,
    open: &Open,
    now: Time,
) -> Result<Facts> {
    let (Pass { ctx, store, purges, fleet }, entries) = (pass, &kept.archives.listing.entries);
    let site = read_site(&ctx.client, entries).await?;
    let owner = Owner::of(entries, site.as_ref().map(live_site), purges);
    let index = Index::of(&kept.archives);
    // Entries that are not due are kept regardless of their Backups.
    let due = entries.iter().filter(|entry| {
        let tiers = archives::tiers_until(entry, &index, &owner).map(|(_, until)| until);
        tiers.chain(entry.keep_until_time).all(|until| until < now)
            || owner.deletion_of(entry).is_some()
    });
    let names = due.map(|entry| entry.backup.clone()).collect();
    let mut backups: Vec<Backup> =
        by_name(&Api::all(ctx.client.clone()), &names, "Backups").await?;
    let mut purged = None;
    if let Some(id) = fleet.orders.get(directory)
        && find_by_id(&ctx.client, id).await?.is_empty()
    {
        backups.extend(backups_of(ctx, id).await?.into_iter().filter_map(|it| it.0.ok()));
        purged = store.purged_site(id).await.map_err(expiry_error)?;
    }
    let mut needed = open.needed.clone();
    // Read this after the Backups, because a Backup is deleted only after its extended time is in the store.
    needed.extra = store.extra_retention(directory).await.map_err(expiry_error)?;
    for backup in &backups {
        let status = backup.status.clone().unwrap_or_default();
        let location = status.location.unwrap_or_default();
        if backup.labels().values().any(|value| open.requests.contains(value)) {
            needed.locations.insert(location.clone());
        }
        needed.backups.insert(location, backup.spec.keep_until_time);
    }
    let needs = Needs {
        owner,
        archives: needed,
        has_legal_hold: store
            .is_preserved(directory, site.as_ref(), now)
            .await
            .map_err(expiry_error)?,
        is_frozen: open.is_frozen,
        is_store_emptied: open.is_store_emptied,
        is_pinned: open.pins.on(directory).is_some(),
        written: fleet.written.clone(),
        other_contents: open.other_contents.clone(),
        purged,
    };
    Ok(Facts { needs, site, backups })
}
