//! What is read of the cluster, live, before an archive expires.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::decide::{self, Needed, Owner, Purges};
use crate::api::{Backup, EntityPhase, Site, TargetKind, Time};
use crate::backup::lists::{open_requests, requests, running};
use crate::cluster::{Context, During, Error, Result, api_server_time, by_name, selectable};
use crate::store::{CatalogueEntry, Identity, Restored, Store};

pub fn cannot(error: impl ToString) -> Error {
    Error::answer("look for backups that have expired", error)
}

pub async fn time(ctx: &Context, doing: &str) -> Result<Time> {
    let api_server = api_server_time(&ctx.client).await?;
    decide::time(ctx.now(), api_server).map_err(|why| Error::answer(doing, why))
}

/// Reads the purges from the ledger, which outlasts the cluster, and from the requests that have ended.
pub async fn purges(ctx: &Context, store: &Store) -> Result<Purges> {
    let (mut sites, mut open) = (BTreeSet::new(), BTreeSet::new());
    let ledger = store.purges().await.map_err(cannot)?;
    let restores = store.restored().await.map_err(cannot)?;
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
    let is_whole = ledger.refused.is_empty() && restores.refused.is_empty();
    let (mut times, mut last_of_id) = (BTreeMap::new(), BTreeMap::new());
    let raise = |all: &mut BTreeMap<String, Time>, key: &String, time: Time| {
        all.entry(key.clone()).and_modify(|old| *old = time.max(*old)).or_insert(time);
    };
    for purge in &ledger.good {
        raise(&mut times, purge.site.as_ref().map_or(&purge.uid, |site| &site.uid), purge.time);
        raise(&mut last_of_id, &purge.id, purge.time);
        if is_whole && purge.kind == TargetKind::Site && !open.contains(&purge.request_uid) {
            sites.insert(purge.uid.clone());
        }
    }
    let undoes = |it: &Restored| last_of_id.get(&it.id).is_none_or(|purged| *purged <= it.time);
    let restored = restores.good.into_iter().filter(undoes).map(|it| it.id).collect();
    Ok(Purges { sites, restored, times: is_whole.then_some(times) })
}

/// The Restores and DeletionRequests that have not ended.
pub struct Open {
    needed: Needed,
    /// The UIDs of the requests.
    requests: BTreeSet<String>,
}

pub async fn open(ctx: &Context) -> Result<Open> {
    let (restore, all) = tokio::try_join!(running(ctx), open_requests(ctx))?;
    let (mut needed, mut requests) = (Needed { restore, ..Needed::default() }, BTreeSet::new());
    for request in all {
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

/// What the cluster says of the site of these entries. After what is `open`: a purge raises the `keepUntilTime` of its
/// Backups before its request ends.
pub async fn site(
    ctx: &Context,
    entries: &[CatalogueEntry],
    purges: &Purges,
    open: &Open,
    now: Time,
) -> Result<Facts> {
    let site = read_site(ctx, entries).await?;
    let keep = |site: &Site| site.spec.backup.as_ref().map(|backup| backup.keep_seconds);
    let lives = site.as_ref().map(|site| (site.uid().unwrap_or_default(), keep(site)));
    // The others stay whatever their Backups say.
    let due = entries.iter().filter(|entry| entry.keep_until_time.is_none_or(|until| until < now));
    let names = due.map(|entry| entry.backup.clone()).collect();
    let backups: Vec<Backup> = by_name(&Api::all(ctx.client.clone()), &names, "Backups").await?;
    let mut needed = open.needed.clone();
    for backup in &backups {
        let status = backup.status.clone().unwrap_or_default();
        let location = status.location.unwrap_or_default();
        if backup.labels().values().any(|value| open.requests.contains(value)) {
            needed.locations.insert(location.clone());
        }
        needed.backups.insert(location, backup.spec.keep_until_time);
    }
    Ok(Facts { owner: Owner::of(entries, lives, purges), needed, site, backups })
}

/// The Site with the id of these entries. By name where it has kept that: for an id the API server goes through the
/// whole fleet.
async fn read_site(ctx: &Context, entries: &[CatalogueEntry]) -> Result<Option<Site>> {
    let Some(newest) = entries.iter().max_by_key(|entry| entry.time) else { return Ok(None) };
    let Identity { name, id, .. } = &newest.site;
    let doing = format!("look for the Site with the id {id}");
    let sites: Api<Site> = Api::all(ctx.client.clone());
    if let Some(site) = sites.get_opt(name).await.during(&doing)?
        && site.spec.id == *id
    {
        return Ok(Some(site));
    }
    let own = ListParams::default().fields(&format!("spec.id={}", selectable(id)));
    Ok(sites.list(&own).await.during(doing)?.into_iter().next())
}
