//! Finds older backups that have objects which the newest one lacks, and either uses or reports
//! them.

use std::collections::HashMap;

use kube::Api;

use super::selection::{Choice, Chosen, SourceError, id_failure, store_error};
use crate::cluster::{Context, describe};
use crate::kinds::{Command, ObjectSelector, Reason, Restore, RestoreFailure, Site};
use crate::restore::archive::plan::matches;
use crate::restore::job::Earlier;
use crate::store::lineage::Lineage;
use crate::store::{CatalogueEntry, Expected, Hold, Listing, Store, StoreError, layout};

/// Improves the choice for a Restore by site IDs. `listing` has all backups of these sites.
pub async fn improve_choice(
    ctx: &Context,
    store: &Store,
    restore: &Restore,
    listing: &Listing,
    lineages: &HashMap<String, Lineage>,
    choice: &mut Choice,
) -> Result<(), SourceError> {
    let has_time = restore.spec.source.sites.as_ref().is_some_and(|sites| sites.at_time.is_some());
    // Each Site of a mass rollback makes its own choice, and must not read the documents of the whole fleet.
    let directory = match &choice.chosen[..] {
        [only] => layout::site_directory(&only.site.id),
        _ => layout::SITES.to_owned(),
    };
    let holds = store.extra_retention(&directory).await.map_err(|error| store_error(&error))?.holds;
    for chosen in &mut choice.chosen {
        let history = lineages[&chosen.site.id].of(chosen.time);
        let is_own = |it: &CatalogueEntry| it.site.id == chosen.site.id && history.owns(it.time);
        let is_candidate = |it: &&CatalogueEntry| is_own(it) && it.time <= chosen.time;
        let is_regular =
            |it: &&CatalogueEntry| it.safety.is_none() || it.location == chosen.backup.location;
        let newest_first: Vec<&CatalogueEntry> =
            listing.entries.iter().rev().filter(is_candidate).filter(is_regular).collect();
        if let Some(include) = &restore.spec.include {
            if !has_time {
                // An object may have existed only while the Site was being repaired.
                let safety =
                    listing.entries.iter().rev().filter(|it| is_own(it) && !is_regular(it));
                let all: Vec<_> = newest_first.iter().copied().chain(safety).collect();
                find_objects(store, include, &all, chosen)
                    .await
                    .map_err(|error| store_error(&error))?;
            }
            choice.notices.extend(more_of_kind(include, &newest_first, chosen));
            continue;
        }
        if !has_time {
            chosen.earlier = unfinished(ctx, store, &holds, chosen).await?;
        }
        let held =
            use_held(store, &holds, chosen, !has_time).await.map_err(|it| store_error(&it))?;
        let used = newest_first
            .iter()
            .find(|it| it.location == chosen.backup.location)
            .and_then(|it| it.summary.as_ref());
        let has_more = |it: &&&CatalogueEntry| {
            it.as_backup().objects > chosen.backup.objects
                && it
                    .summary
                    .as_ref()
                    .zip(used)
                    .is_none_or(|(older, used)| !older.lost_in(used).is_empty())
        };
        let counted =
            newest_first.iter().find(has_more).filter(|it| is_unused(chosen, &it.location));
        let counted = counted.map(|it| {
            let command = Command::Restore { id: &chosen.site.id, at: Some(it.time) };
            notice(chosen, &it.backup, &format!("it has {} objects", it.objects), &command)
        });
        choice.notices.extend(held.or(counted));
    }
    Ok(())
}

/// Uses or reports the held backups of the chosen Sites.
pub async fn apply_holds(store: &Store, choice: &mut Choice) -> Result<(), StoreError> {
    let holds = store.extra_retention(layout::SITES).await?.holds;
    for chosen in choice.chosen.iter_mut().filter(|it| it.app.is_none()) {
        choice.notices.extend(use_held(store, &holds, chosen, true).await?);
    }
    Ok(())
}

/// Lets a Restore of the whole store supply what an earlier one has left out.
pub async fn finish_earlier(
    ctx: &Context,
    store: &Store,
    choice: &mut Choice,
) -> Result<(), SourceError> {
    let holds = store.extra_retention(layout::SITES).await.map_err(|it| store_error(&it))?.holds;
    for chosen in &mut choice.chosen {
        chosen.earlier = unfinished(ctx, store, &holds, chosen).await?;
    }
    Ok(())
}

fn is_unused(chosen: &Chosen, location: &str) -> bool {
    let used = chosen.earlier.iter().map(|earlier| &earlier.backup).chain([&chosen.backup]);
    used.into_iter().all(|backup| backup.location != location)
}

/// Adds the held backups that have more to the final backup of a purge, because its tenant was already being
/// removed. In any other Site, a loss may be intended, so this returns a notice instead.
async fn use_held(
    store: &Store,
    holds: &[Hold],
    chosen: &mut Chosen,
    wants_latest: bool,
) -> Result<Option<RestoreFailure>, StoreError> {
    let site = chosen.site.clone();
    let is_other = |hold: &&Hold| hold.site_id == site.id && is_unused(chosen, &hold.location);
    let mut fuller: Vec<_> = holds.iter().filter(is_other).collect();
    if fuller.is_empty() {
        return Ok(None);
    }

    let entry = store.entry_of(&chosen.backup.location).await?;
    let (time, covered) = entry.map_or((chosen.time, vec![]), |it| (it.time, it.covers_holds));
    let lineage = store.lineage(&site.id, None).await?;
    let history = lineage.of(time);
    fuller.retain(|it| {
        it.backup.time <= time && history.owns(it.backup.time) && !covered.contains(&it.location)
    });

    let is_final = lineage.purges.iter().any(|it| it.backup.as_ref() == Some(&chosen.backup.name));
    if is_final && wants_latest {
        for hold in fuller.iter().rev() {
            chosen.earlier.extend(store.entry_of(&hold.location).await?.as_ref().map(earlier));
        }
        return Ok(None);
    }
    let Some(Hold { backup: held, .. }) = fuller.pop() else { return Ok(None) };

    let message = format!(
        "this Restore uses backup {}. The older backup {} lacks all later work, and is held because {}",
        chosen.backup.name,
        held.name,
        held.describe()
    );
    Ok(Some(id_failure(&site.name, &site.id, Reason::FullerBackup, message)))
}

fn notice(chosen: &Chosen, fuller: &str, why: &str, command: &Command) -> RestoreFailure {
    let message = format!(
        "this Restore uses backup {} with {} objects. The older backup {fuller} lacks all later work, but \
         {why}. If those were lost by accident, run `{command}`",
        chosen.backup.name, chosen.backup.objects,
    );
    id_failure(&chosen.site.name, &chosen.site.id, Reason::FullerBackup, message)
}

/// Names the newest earlier backup that has more objects of a kind that the Restore selects as a whole.
fn more_of_kind(
    include: &[ObjectSelector],
    newest_first: &[&CatalogueEntry],
    chosen: &Chosen,
) -> Option<RestoreFailure> {
    let used =
        newest_first.iter().find(|it| it.location == chosen.backup.location)?.summary.as_ref()?;
    let is_selected = |kind: &str| {
        let (kind, group) = kind.split_once('.').unwrap_or((kind, ""));
        let of_kind = include.iter().filter(|it| it.kind.is_some() && it.name.is_none());
        of_kind
            .map(|it| ObjectSelector { namespace: None, ..it.clone() })
            .any(|it| it.selects(group, kind, None, ""))
    };
    newest_first.iter().filter(|it| it.time < chosen.time).find_map(|entry| {
        let (more, kind) = entry
            .summary
            .as_ref()?
            .lost_in(used)
            .into_iter()
            .find(|(_, kind)| is_selected(kind))?;
        let (id, at) = (&chosen.site.id, Some(entry.time));
        let command = Command::RestoreObject { id, at, object: kind.to_string() };
        let why = format!("it has {more} more of the kind {kind}");
        Some(notice(chosen, &entry.backup, &why, &command))
    })
}

fn earlier(entry: &CatalogueEntry) -> Earlier {
    Earlier { site: entry.site.clone(), backup: entry.as_backup() }
}

/// Returns the backup of the Site's last restore, if that left objects out and the backup is still held.
async fn unfinished(
    ctx: &Context,
    store: &Store,
    holds: &[Hold],
    chosen: &Chosen,
) -> Result<Vec<Earlier>, SourceError> {
    let held: Vec<&Hold> = holds.iter().filter(|hold| hold.site_id == chosen.site.id).collect();
    if held.is_empty() {
        return Ok(vec![]);
    }
    let site = Api::<Site>::all(ctx.client.clone()).get_opt(&chosen.site.name).await;
    let site = site.map_err(|error| SourceError::Waiting(Reason::Progressing, describe(&error)))?;
    let last = site.and_then(|site| site.status?.last_restore).filter(|last| last.missing() > 0);
    let Some(used) = last.and_then(|last| last.backup) else { return Ok(vec![]) };
    let applies =
        is_unused(chosen, &used.location) && held.iter().any(|hold| hold.location == used.location);
    if !applies {
        return Ok(vec![]);
    }
    let entry = store.entry_of(&used.location).await.map_err(|error| store_error(&error))?;
    Ok(Vec::from_iter(entry.iter().filter(|it| it.time <= chosen.time).map(earlier)))
}

/// Chooses the newest backup with a matching object for each selector.
async fn find_objects(
    store: &Store,
    include: &[ObjectSelector],
    newest_first: &[&CatalogueEntry],
    chosen: &mut Chosen,
) -> Result<(), StoreError> {
    let mut open: Vec<&ObjectSelector> = include.iter().collect();
    let mut found: Vec<&CatalogueEntry> = vec![];
    let mut last_digest = None;
    for entry in newest_first {
        if open.is_empty() {
            break;
        }
        if last_digest.replace(&entry.digest) == Some(&entry.digest) {
            continue;
        }
        match unmatched(store, entry, &open).await {
            Ok(rest) if rest.len() == open.len() => {}
            Ok(rest) => {
                open = rest;
                found.push(entry);
            }
            Err(error) if error.is_transient() => return Err(error),
            // The damaged backup may have a newer version of the object, so let the Restore report
            // it.
            Err(_) => {
                found.push(entry);
                break;
            }
        }
    }
    if let [first, older @ ..] = &found[..] {
        *chosen = Chosen {
            earlier: older.iter().map(|it| earlier(it)).collect(),
            ..Chosen::of(first, None)
        };
    }
    Ok(())
}

/// Returns the selectors that match no object of a backup.
async fn unmatched<'a>(
    store: &Store,
    entry: &CatalogueEntry,
    selectors: &[&'a ObjectSelector],
) -> Result<Vec<&'a ObjectSelector>, StoreError> {
    let expected = Expected { site: entry.site.clone(), digest: Some(entry.digest.clone()) };
    let mut reader = store.read(&entry.location, expected).await?;
    let mut rest = selectors.to_vec();
    while let Some(object) = reader.next_raw().await? {
        rest.retain(|selector| object.derived || !matches(selector, &object.key));
    }
    Ok(rest)
}
