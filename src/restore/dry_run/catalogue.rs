//! Lists the backups in the store's catalogue.

use futures::{StreamExt, TryStreamExt, stream};

use super::tally::Tally;
use crate::cluster::runtime::own_lists::backups_of;
use crate::cluster::{Context, Error};
use crate::kinds::format::{counted, listed};
use crate::kinds::{Backup, Reason, ReportedBackup, Time};
use crate::restore::source::selection::{SourceError, store_error};
use crate::store::Safety;
use crate::store::expiry::{self, archives};
use crate::store::marked_damage;
use crate::store::usage::Usage;
use crate::store::{CatalogueEntry, Listing, Store, layout};

const PAGE: usize = 1000;
/// Each of this many listed backups costs a request for its files.
const MAX_CHECKED: usize = 100;
/// A longer list of Sites shows the sizes from the last expiry, because each costs a read of all its entries.
const MAX_MEASURED: usize = 50;

/// Returns the backups of the Site with this ID, or else with this name, oldest first.
pub async fn entries(store: &Store, id: &str) -> Result<Vec<CatalogueEntry>, SourceError> {
    Ok(listing(store, id).await?.entries)
}

async fn listing(store: &Store, id: &str) -> Result<Listing, SourceError> {
    let failed = |error| store_error(&error);
    let mut listing = store.listing_of(id).await.map_err(failed)?;
    if listing.entries.is_empty() && listing.refused.is_empty() {
        let all = store.newest_backups().await.map_err(failed)?.entries;
        let mut ids: Vec<String> =
            all.into_iter().filter(|it| it.site.name == id).map(|it| it.site.id).collect();
        ids.dedup();
        if ids.len() > 1 {
            let why = format!(
                "several Sites had the name {id}; use one of their IDs: {}",
                listed(&ids, 10)
            );
            return Err(SourceError::Refused(Reason::SeveralBackups, why));
        }
        if let Some(id) = ids.pop() {
            listing = store.listing_of(&id).await.map_err(failed)?;
        }
    }
    match (listing.entries.is_empty(), listing.refused.first()) {
        (true, Some(error)) => Err(store_error(error)),
        (true, None) => {
            let why =
                format!("the backup store has no backup of a Site with the name or ID {id:?}");
            Err(SourceError::Refused(Reason::NothingToRestore, why))
        }
        (false, _) => Ok(listing),
    }
}

pub async fn list(
    ctx: &Context,
    store: &Store,
    id: &str,
    until: Option<Time>,
    tally: &mut Tally,
) -> Result<(), SourceError> {
    let failed = |error| store_error(&error);
    let waiting = |error: Error| SourceError::Waiting(Reason::Progressing, error.to_string());
    let listing = listing(store, id).await?;
    let id = listing.entries[0].site.id.clone();
    let directory = layout::site_directory(&id);
    let stored = store.with_files(&directory, listing).await.map_err(failed)?;
    let all = &stored.listing.entries;
    let usage = ctx.metrics.of::<Usage>();
    usage.read(store, &directory, &stored).await.map_err(failed)?;

    let site = expiry::read_site(&ctx.client, all).await.map_err(waiting)?;
    let (owner, needed) =
        expiry::observe(&ctx.client, store, &id, site.as_ref(), all).await.map_err(waiting)?;
    let reasons = archives::reasons(&stored, &owner, &needed, ctx.now());
    let has_legal_hold = store.is_preserved(&directory, None, ctx.now()).await.map_err(failed)?;

    let all = &all[..all.partition_point(|entry| until.is_none_or(|until| entry.time <= until))];
    let mut first = all.len().saturating_sub(PAGE);
    // The next page is selected by time, so backups of the same second must not be split.
    let whole = (first..all.len()).find(|at| *at == 0 || all[*at - 1].time != all[*at].time);
    first = whole.unwrap_or(first);
    let generations = store.generations(Some(&id)).await.map_err(failed)?;
    let objects = backups_of(ctx, &id).await.map_err(waiting)?;
    let index = expiry::Index::of(&stored);
    let mut files = store.file_check();
    for (at, entry) in all.iter().enumerate().skip(first).rev() {
        let is_its =
            |it: &&Backup| it.status.iter().any(|it| it.location.as_ref() == Some(&entry.location));
        let known = objects.iter().flat_map(|it| &it.0).find(is_its).and_then(Backup::damage);
        let damage = match marked_damage(&generations, &entry.data).or(known.map(str::to_owned)) {
            None if all.len() - at <= MAX_CHECKED => {
                files.missing(entry, true).await.map_err(failed)?
            }
            damage => damage,
        };

        let mut kept_for: Vec<String> = reasons[at].iter().map(ToString::to_string).collect();
        if has_legal_hold {
            kept_for.push("LegalHold".to_owned());
        } else if kept_for.is_empty() {
            kept_for.push("Expired".to_owned());
        }

        tally.backups.push(ReportedBackup {
            loss: describe(&all[..at], entry),
            keep_until_time: archives::kept_until(entry, &index, &owner, &needed),
            held: has_legal_hold || reasons[at].contains(&archives::KeptFor::Loss),
            kept_for,
            damage,
            site_bytes: usage.of(&id),
            ..reported(entry)
        });
    }
    tally.older_backups = i64::try_from(first).unwrap_or(i64::MAX);
    Ok(())
}

/// Lists the newest backup of each Site.
pub async fn list_sites(
    ctx: &Context,
    store: &Store,
    tally: &mut Tally,
) -> Result<(), SourceError> {
    let failed = |error| store_error(&error);
    let Listing { mut entries, refused } = store.newest_backups().await.map_err(failed)?;
    if let Some(error) = refused.first().filter(|_| entries.is_empty()) {
        return Err(store_error(error));
    }
    entries.sort_by(|a, b| a.site.name.cmp(&b.site.name));
    tally.older_backups = entries.len().saturating_sub(PAGE) as i64;
    entries.truncate(PAGE);

    let (usage, is_short) = (&ctx.metrics.of::<Usage>(), entries.len() <= MAX_MEASURED);
    let rows = stream::iter(entries).map(|entry| async move {
        if is_short {
            let directory = layout::site_directory(&entry.site.id);
            usage.read(store, &directory, &store.site_archives(&directory).await?).await?;
        }
        let damage = match store.file_check().missing(&entry, false).await? {
            None => store.data_damage(&entry.site.id, &entry.data).await?,
            missing => missing,
        };
        let site_bytes = usage.of(&entry.site.id);
        Ok(ReportedBackup { damage, site_bytes, loss: remark(&entry), ..reported(&entry) })
    });
    tally.backups = rows.buffered(16).try_collect().await.map_err(failed)?;
    Ok(())
}

pub fn reported(entry: &CatalogueEntry) -> ReportedBackup {
    ReportedBackup {
        name: entry.backup.clone(),
        site: entry.site.name.clone(),
        time: entry.time,
        objects: entry.as_backup().objects,
        data_bytes: entry.data.iter().map(|it| it.content.bytes).sum(),
        site_bytes: None,
        loss: None,
        site_id: entry.site.id.clone(),
        damage: None,
        keep_until_time: entry.keep_until_time,
        held: false,
        kept_for: vec![],
    }
}

/// Describes what a backup lacks of its predecessor. Entries of older versions have only a total.
fn loss(before: &CatalogueEntry, after: &CatalogueEntry) -> Option<String> {
    let (Some(old), Some(new)) = (&before.summary, &after.summary) else {
        return before
            .objects
            .checked_sub(after.objects)
            .filter(|it| *it > 0)
            .map(|it| counted(it, "object"));
    };
    let replaced = old
        .volumes
        .iter()
        .filter(|(claim, it)| new.volumes.get(*claim).is_some_and(|now| now != *it));
    let mut parts: Vec<String> =
        replaced.map(|(claim, _)| format!("the volume of {claim}")).collect();
    for copy in &before.data {
        match after.copy_of(&copy.name).map(|it| copy.content.files - it.content.files) {
            None => parts.push(format!("the copy of {}", copy.name)),
            Some(lost) if lost > 0 => {
                parts.push(format!("{} of {}", counted(lost, "file"), copy.name))
            }
            Some(_) => {}
        }
    }
    parts.extend(old.lost_in(new).into_iter().map(|(count, kind)| format!("{count} {kind}")));
    (!parts.is_empty()).then(|| listed(&parts, 3))
}

/// Says what a backup lacks of the `earlier` ones, and whether it is a special one.
fn describe(earlier: &[CatalogueEntry], entry: &CatalogueEntry) -> Option<String> {
    let is_whole = |it: &&CatalogueEntry| it.safety != Some(Safety::Volumes);
    let before = earlier.iter().rfind(is_whole).filter(|_| is_whole(&entry));
    let parts = before.and_then(|before| loss(before, entry)).into_iter().chain(remark(entry));
    parts.reduce(|loss, remark| format!("{loss} {remark}"))
}

/// Describes a backup that is not a complete one of a healthy Site.
fn remark(entry: &CatalogueEntry) -> Option<String> {
    match (entry.safety, &entry.failed[..]) {
        (Some(Safety::Volumes), _)
            if entry.data.is_empty() && entry.own_snapshots().next().is_none() =>
        {
            Some("(safety backup of objects only)".to_owned())
        }
        (Some(Safety::Volumes), _) => Some("(safety backup of volumes only)".to_owned()),
        (Some(Safety::Site), _) => Some("(safety backup)".to_owned()),
        (None, []) => None,
        (None, failed) => Some(format!("(partial) the data of {}", listed(failed, 3))),
    }
}
