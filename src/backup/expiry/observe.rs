//! Reads the live cluster state that decides whether an archive may expire.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::decide::{self, Needed, Owner, Purges};
use crate::backup::lists::{open_requests, requests, running_restore};
use crate::cluster::{
    Context, During, Error, Result, api_server_time, by_name, escape_selector_value,
};
use crate::kinds::{Backup, DeletionRequest, EntityPhase, RequestState, Site, TargetKind, Time};
use crate::snapshots::cleanup::staged_handles;
use crate::store::{CatalogueEntry, Identity, Restored, Store};

pub fn expiry_error(error: impl ToString) -> Error {
    Error::other("check for expired backups", error)
}

pub async fn time(ctx: &Context, operation: &str) -> Result<Time> {
    let api_server = api_server_time(&ctx.client).await?;
    decide::time(ctx.now(), api_server).map_err(|why| Error::other(operation, why))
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
    let is_complete = ledger.refused.is_empty() && restores.refused.is_empty();
    let (mut times, mut last_of_id) = (BTreeMap::new(), BTreeMap::new());
    let raise = |all: &mut BTreeMap<String, Time>, key: &String, time: Time| {
        all.entry(key.clone()).and_modify(|old| *old = time.max(*old)).or_insert(time);
    };
    for purge in &ledger.good {
        raise(&mut times, purge.site.as_ref().map_or(&purge.uid, |site| &site.uid), purge.time);
        raise(&mut last_of_id, &purge.id, purge.time);
        if is_complete && purge.kind == TargetKind::Site && !open.contains(&purge.request_uid) {
            sites.insert(purge.uid.clone());
        }
    }
    let undoes = |it: &Restored| last_of_id.get(&it.id).is_none_or(|purged| *purged <= it.time);
    let restored = restores.good.into_iter().filter(undoes).map(|it| it.id).collect();
    Ok(Purges { sites, restored, times: is_complete.then_some(times) })
}

/// The dependencies of unfinished Restores and DeletionRequests.
pub struct Open {
    needed: Needed,
    /// The UIDs of the requests.
    requests: BTreeSet<String>,
}

pub async fn open(ctx: &Context) -> Result<Open> {
    let (restore, all) = tokio::try_join!(running_restore(ctx), open_requests(ctx))?;
    let (mut needed, mut requests) = (Needed { restore, ..Needed::default() }, BTreeSet::new());
    needed.snapshots = staged_handles(ctx).await?;
    // A request can wait for its date for months. Its hold takes new backups.
    let is_scheduled = |request: &DeletionRequest| {
        let state = request.status.as_ref().and_then(|status| status.state);
        request.spec.not_before_time.is_some() && state == Some(RequestState::Approved)
    };
    for request in all.into_iter().filter(|request| !is_scheduled(request)) {
        requests.extend(request.uid());
        needed.ids.extend(request.spec.target.ids);
        let plan = request.status.and_then(|status| status.plan);
        for entity in plan.into_iter().flat_map(|plan| plan.entities) {
            needed.ids.insert(entity.id);
            let backups = [entity.backup, entity.initial_backup].into_iter().flatten();
            needed.locations.extend(backups.map(|backup| backup.location));
        }
    }
    Ok(Open { needed, requests })
}

pub struct Facts {
    pub owner: Owner,
    pub needed: Needed,
    pub site: Option<Site>,
    pub backups: Vec<Backup>,
}

/// Reads the Site and the Backups of these entries. Call this after reading `open`, because a purge
/// extends the `keepUntilTime` of its Backups before its request finishes.
pub async fn site(
    ctx: &Context,
    entries: &[CatalogueEntry],
    purges: &Purges,
    open: &Open,
    now: Time,
) -> Result<Facts> {
    let site = read_site(ctx, entries).await?;
    let keep = |site: &Site| site.spec.backup.as_ref().map(|backup| backup.keep_seconds);
    let live_site = site.as_ref().map(|site| (site.uid().unwrap_or_default(), keep(site)));
    // Entries that are not due are kept regardless of their Backups.
    let due = entries.iter().filter(|entry| entry.keep_until_time.is_none_or(|until| until < now));
    let names = due.map(|entry| entry.backup.clone()).collect();
    let backups: Vec<Backup> = by_name(&Api::all(ctx.client.clone()), &names, "Backups").await?;
    let mut needed = open.needed.clone();
    needed.legal_hold = site.as_ref().is_some_and(|site| site.spec.legal_hold.is_some());
    for backup in &backups {
        let status = backup.status.clone().unwrap_or_default();
        let location = status.location.unwrap_or_default();
        if backup.labels().values().any(|value| open.requests.contains(value)) {
            needed.locations.insert(location.clone());
        }
        needed.backups.insert(location, backup.spec.keep_until_time);
    }
    Ok(Facts { owner: Owner::of(entries, live_site, purges), needed, site, backups })
}

/// Finds the Site with the ID of these entries. Tries the last known name first, because a query by
/// ID makes the API server scan all Sites.
async fn read_site(ctx: &Context, entries: &[CatalogueEntry]) -> Result<Option<Site>> {
    let Some(newest) = entries.iter().max_by_key(|entry| entry.time) else { return Ok(None) };
    let Identity { name, id, .. } = &newest.site;
    let operation = format!("find the Site with ID {id}");
    let sites: Api<Site> = Api::all(ctx.client.clone());
    if let Some(site) = sites.get_opt(name).await.during(&operation)?
        && site.spec.id == *id
    {
        return Ok(Some(site));
    }
    let by_id = ListParams::default().fields(&format!("spec.id={}", escape_selector_value(id)));
    Ok(sites.list(&by_id).await.during(operation)?.into_iter().next())
}
