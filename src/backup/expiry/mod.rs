//! Takes out of the store what has expired.

pub mod decide;
mod history_limit;
pub(super) mod trim;

use std::collections::BTreeSet;

use kube::api::ListParams;
use kube::{Api, ResourceExt};

use self::decide::{Needed, Owner, Verdict, decide};
use super::lists::{requests, running};
use crate::api::{Backup, EntityPhase, Reason, Site, TargetKind, Time};
use crate::cluster::{
    Context, During, Error, EventRecord, ObjectVersion, Result, api_server_time, by_name,
    delete_if_unchanged, selectable,
};
use crate::store::{CatalogueEntry, Identity, Store};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub expired: Vec<CatalogueEntry>,
    pub left_over: Vec<String>,
}

/// Looks through the whole store once. Where clocks disagree or something cannot be read, nothing more is
/// taken away.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<Swept> {
    let cannot = |error| Error::answer("look for backups that have expired", error);
    let mut swept = Swept::default();
    for folder in store.site_folders().await.map_err(cannot)? {
        // Read anew for each site: what something depends on now must not come from a memory.
        let now = time(ctx, "expire backups").await?;
        let archives = store.site_archives(&folder).await.map_err(cannot)?;
        if archives.listing.entries.is_empty() && archives.expired.is_empty() {
            if archives.is_empty() {
                delete_newer_apps(ctx, store, &folder).await?;
            }
            continue;
        }
        for refused in &archives.listing.refused {
            tracing::error!(folder, "no backup of this site expires: {refused}");
        }
        // Most have nothing to give away: what costs requests is asked for the others alone.
        let nobody = Owner { lives: None, purged: all_uids(&archives.listing.entries) };
        if decide(&archives, &nobody, &unasked(&archives.listing.entries), now)
            == Verdict::default()
        {
            continue;
        }
        let asked = read_cluster(ctx, &archives.listing.entries, now).await?;
        let verdict = decide(&archives, &asked.owner, &asked.needed, now);
        for location in verdict.left_over {
            store.take_away(&location).await.map_err(cannot)?;
            tracing::info!(location, "took away the archive of an attempt that had failed");
            swept.left_over.push(location);
        }
        for entry in verdict.expired {
            // First: once its entry has gone, nothing leads to it any more.
            let backup = delete_backup(ctx, &asked, &entry).await?;
            store.take_away(&entry.location).await.map_err(cannot)?;
            record_expired(ctx, &asked, backup, &entry).await;
            swept.expired.push(entry);
        }
    }
    Ok(swept)
}

/// Takes away what was recorded of the Apps of a site of which no backup is left: with none, nothing can
/// bring it back.
async fn delete_newer_apps(ctx: &Context, store: &Store, folder: &str) -> Result<()> {
    let cannot = |error| Error::answer("look for what is recorded of lost Apps", error);
    let newer = store.newer_apps(folder).await.map_err(cannot)?;
    if newer.is_empty() || running(ctx).await?.is_some() {
        return Ok(());
    }
    for location in newer {
        store.take_away(&location).await.map_err(cannot)?;
    }
    Ok(())
}

pub async fn time(ctx: &Context, doing: &str) -> Result<Time> {
    let api_server = api_server_time(&ctx.client).await?;
    decide::time(ctx.now(), api_server).map_err(|why| Error::answer(doing, why))
}

fn all_uids(entries: &[CatalogueEntry]) -> BTreeSet<String> {
    entries.iter().map(|entry| entry.site.uid.clone()).collect()
}

/// As if nothing needed any of these: to know whether there is anything to ask.
fn unasked(entries: &[CatalogueEntry]) -> Needed {
    let backups = entries.iter().map(|entry| (entry.location.clone(), entry.keep_until_time));
    Needed { backups: backups.collect(), ..Needed::default() }
}

struct ClusterState {
    owner: Owner,
    needed: Needed,
    site: Option<Site>,
    backups: Vec<Backup>,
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

async fn read_cluster(
    ctx: &Context,
    entries: &[CatalogueEntry],
    now: Time,
) -> Result<ClusterState> {
    let site = read_site(ctx, entries).await?;
    let keep = |site: &Site| site.spec.backup.as_ref().map(|backup| backup.keep_seconds);
    let lives = site.as_ref().map(|site| (site.uid().unwrap_or_default(), keep(site)));
    let mut owner = Owner { lives, purged: BTreeSet::new() };
    let mut needed = Needed { restore: running(ctx).await?, ..Needed::default() };
    let mut open = BTreeSet::new();
    for request in requests(ctx).await? {
        let ended = request.has_ended();
        let status = request.status.clone().unwrap_or_default();
        let entities = status.plan.map(|plan| plan.entities).unwrap_or_default();
        if ended {
            let gone = entities
                .into_iter()
                .filter(|e| e.phase == EntityPhase::Purged && e.kind == TargetKind::Site);
            owner.purged.extend(gone.map(|entity| entity.uid));
            continue;
        }
        open.extend(request.uid());
        needed.ids.extend(request.spec.target.ids.iter().cloned());
        for entity in entities {
            needed.ids.insert(entity.id);
            needed.locations.extend(entity.backup.map(|backup| backup.location));
        }
    }
    // One that lives again is not purged.
    if let Some((uid, _)) = &owner.lives {
        owner.purged.remove(uid);
    }
    // The others stay whatever their Backups say.
    let due = entries.iter().filter(|entry| entry.keep_until_time.is_none_or(|until| until < now));
    let names = due.map(|entry| entry.backup.clone()).collect();
    let backups: Vec<Backup> = by_name(&Api::all(ctx.client.clone()), &names, "Backups").await?;
    for backup in &backups {
        let status = backup.status.clone().unwrap_or_default();
        let location = status.location.unwrap_or_default();
        if backup.labels().values().any(|value| open.contains(value)) {
            needed.locations.insert(location.clone());
        }
        needed.backups.insert(location, backup.spec.keep_until_time);
    }
    Ok(ClusterState { owner, needed, site, backups })
}

/// Takes the Backup of an archive that expires out of the cluster: it is about to speak of nothing.
async fn delete_backup<'a>(
    ctx: &Context,
    asked: &'a ClusterState,
    entry: &CatalogueEntry,
) -> Result<Option<&'a Backup>> {
    let of = |b: &&Backup| {
        b.status.as_ref().is_some_and(|s| s.location.as_ref() == Some(&entry.location))
    };
    let Some(backup) = asked.backups.iter().find(of) else { return Ok(None) };
    delete(ctx, backup).await?;
    Ok(Some(backup))
}

/// The one place from which Backups are deleted.
async fn delete(ctx: &Context, backup: &Backup) -> Result<()> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    delete_if_unchanged(&backups, &ObjectVersion::of(backup)).await.map(drop)
}

async fn record_expired(
    ctx: &Context,
    asked: &ClusterState,
    backup: Option<&Backup>,
    entry: &CatalogueEntry,
) {
    ctx.metrics.expired_archives.inc();
    let text = format!("the backup {} of {} has expired and is gone", entry.backup, entry.time);
    let note = EventRecord::normal(Reason::BackupExpired, text);
    match (&asked.site, backup) {
        (Some(site), _) => ctx.record_event(site, &note).await,
        (None, Some(backup)) => ctx.record_event(backup, &note).await,
        (None, None) => tracing::info!("{}", note.note),
    }
}
