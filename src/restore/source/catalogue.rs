//! Chooses the backups of a Restore from the catalogue. The choice is made once and saved in the
//! backup store, so that it survives catalogue changes and operator restarts.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use kube::{Api, ResourceExt};

use super::selection::{self, Choice, Chosen, SourceError, id_failure, store_error};
use super::{complete, fuller, moving, usable};
use crate::cluster::{Context, describe, lookup};
use crate::fleet::approved;
use crate::kinds::{
    DeletionRequest, PlanEntity, Reason, Restore, RestoreIds, Rollback, Site, TargetKind, Time,
};
use crate::restore::job::{Earlier, Overwrites, failure};
use crate::restore::undo;
use crate::store::lineage::Lineage;
use crate::store::{CatalogueEntry, CataloguedApp, Identity, Listing, Restored, Store, StoreError};

/// The maximum age of the discovery results that are used to report missing kinds.
const KINDS_MAX_AGE: Duration = Duration::from_secs(5);
/// How many seconds a user's clock may be ahead of the API server's.
const MAX_CLOCK_SKEW: i64 = 60;
const MAX_IN_FLIGHT: usize = 16;

/// Returns the backups chosen from the catalogue, or `None` if the source does not use the
/// catalogue.
pub async fn load_choice(
    ctx: &Context,
    store: &Store,
    restore: &Restore,
    request: Option<&DeletionRequest>,
) -> Option<Result<Choice, SourceError>> {
    // A report chooses its own backups.
    if restore.spec.report.is_some()
        || restore.spec.source.recycle_bin.iter().any(|it| it.timeline.is_some())
    {
        return None;
    }
    if let Some(purged) = request.map(selection::purged).filter(|all| !all.is_empty()) {
        return Some(choose_once(store, restore, choose_for_request(store, &purged)).await);
    }
    let source = &restore.spec.source;
    if source.sites.is_none()
        && source.apps.is_none()
        && source.store.is_none()
        && source.recycle_bin.is_none()
    {
        return None;
    }
    Some(match moving::store_of(restore, store) {
        Ok(source) => choose_once(store, restore, choose(ctx, source, restore)).await,
        Err(refusal) => Err(refusal),
    })
}

/// Returns the saved choice, or else makes and saves a new one.
async fn choose_once(
    store: &Store,
    restore: &Restore,
    choice: impl Future<Output = Result<Choice, SourceError>>,
) -> Result<Choice, SourceError> {
    let uid = restore.uid().unwrap_or_default();
    match store.restore_selection(&uid).await {
        Ok(Some(choice)) => return Ok(choice),
        Ok(None) => {}
        Err(error) => return Err(store_error(&error)),
    }
    let choice = choice.await?;
    // An undo may be repeated.
    if choice.chosen.is_empty()
        && choice.failures.is_empty()
        && restore.spec.source.recycle_bin.is_none()
    {
        let mut why = "the backup store has no backup of a site that can be restored".to_owned();
        for notice in &choice.notices {
            why.push_str(&format!("; {}", notice.message));
        }
        return Err(SourceError::Refused(Reason::NothingToRestore, why));
    }
    if restore.spec.dry_run {
        return Ok(choice);
    }
    store.record_restore_selection(&uid, &choice).await.map_err(|error| store_error(&error))
}

async fn choose(ctx: &Context, store: &Store, restore: &Restore) -> Result<Choice, SourceError> {
    let stopped = |error| store_error(&error);
    let source = &restore.spec.source;
    let named = source.sites.as_ref().or(source.apps.as_ref());
    let since =
        source.recycle_bin.as_ref().and_then(|it| Some(("sinceTime (--since)", it.since_time?)));
    let time = since
        .or(named.and_then(|it| it.at_time).or(source.at_time).map(|at| ("atTime (--at)", at)));
    if let Some(why) = time.and_then(|(field, at)| future_time_error(field, at, restore)) {
        return Err(SourceError::Refused(Reason::TimeNotCome, why));
    }
    if let Some(source) = &source.recycle_bin {
        return Box::pin(undo::choose(ctx, store, &restore.spec, source)).await;
    }
    let mut listing;
    let mut choice = if let Some(RestoreIds { ids, at_time }) = &source.sites {
        let handed_over =
            if restore.spec.r#move { moving::stopped(store, ids).await? } else { vec![] };
        listing = store.listing_of_all(ids.clone()).await.map_err(stopped)?;
        let known = BTreeSet::from_iter(listing.entries.iter().map(|it| &it.site.id));
        let unknown: Vec<String> = ids.iter().filter(|id| !known.contains(id)).cloned().collect();
        let actual = describe_ids(ctx, store, &unknown, TargetKind::App).await?;
        let lineages = keep_own(ctx, store, restore, &mut listing).await?;
        if restore.leads_rollbacks() {
            usable::keep_usable(&mut listing, &restore.spec);
        }
        let mut choice = selection::sites(ids, *at_time, &listing, &actual);
        choice.notices.extend(moving::await_handover(restore, &handed_over, &choice)?);
        fuller::improve_choice(ctx, store, restore, &listing, &lineages, &mut choice).await?;
        choice
    } else if let Some(RestoreIds { ids, at_time }) = &source.apps {
        let actual = describe_live_ids(ctx, ids, TargetKind::Site).await?;
        let owners =
            known_apps(store, ids).await.map_err(stopped)?.into_iter().map(|it| it.site.id);
        let sites: BTreeSet<String> = owners.chain(ids.iter().cloned()).collect();
        listing = store.listing_of_all(Vec::from_iter(sites)).await.map_err(stopped)?;

        // An App that was lost without a DeletionRequest may be in any older backup.
        let not_found = [Reason::UnknownId.as_str(), Reason::NoBackupSoEarly.as_str()];
        let failures = selection::apps(ids, *at_time, &listing, &actual).failures;
        if failures.iter().any(|it| not_found.contains(&it.reason.as_str())) {
            let named =
                |entry: &CatalogueEntry| ids.contains(&entry.site.id) || has_app(entry, ids);
            listing = store.catalogue_of(named).await.map_err(stopped)?;
        }
        selection::apps(ids, *at_time, &listing, &actual)
    } else {
        listing = store.newest_backups().await.map_err(stopped)?;
        let mut purges = store.purges().await.map_err(stopped)?;
        let restored = store.restored().await.map_err(stopped)?;
        // Ignore purges that a later restore has undone.
        let mut last_restored: HashMap<&str, Time> = HashMap::new();
        for Restored { id, time, .. } in &restored.good {
            let last = last_restored.entry(id).or_insert(*time);
            *last = (*last).max(*time);
        }
        purges.good.retain(|p| {
            last_restored.get(p.id.as_str()).is_none_or(|last_restored| *last_restored < p.time)
        });
        let mut passed =
            complete::choose(store, &restore.spec, &mut listing).await.map_err(stopped)?;
        let mut choice = selection::all(&listing, &purges.good, source.at_time);
        moving::skip_moved(store, &mut choice).await?;
        passed.retain(|it| choice.chosen.iter().any(|chosen| chosen.site.name == it.site));
        choice.notices.splice(..0, passed);
        choice.failures.extend(selection::refused(&purges.refused));
        choice.failures.extend(selection::refused(&restored.refused));
        if source.at_time.is_none() {
            fuller::finish_earlier(ctx, store, &mut choice).await?;
        }
        fuller::apply_holds(store, &mut choice).await.map_err(stopped)?;
        choice
    };
    if restore.spec.rollback.as_ref().is_some_and(Rollback::binds_only_volumes) {
        choice.notices.clear();
    }
    if restore.spec.rollback.is_none() && !restore.spec.r#move {
        let named = Box::pin(name_lost_requests(ctx, store, &mut choice)).await;
        named.map_err(|it| SourceError::Waiting(Reason::StoreUnavailable, it.to_string()))?;
    }
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await;
    let kinds = kinds.map_err(|e| SourceError::Waiting(Reason::DiscoveryFailed, e.to_string()))?;
    choice.report_missing_kinds(&listing, |version, kind| {
        kinds.find(version, kind).is_some() || kinds.is_stale(version)
    });
    Ok(choice)
}

/// Names the chosen Sites whose deletion was approved in a cluster that is lost.
async fn name_lost_requests(
    ctx: &Context,
    store: &Store,
    choice: &mut Choice,
) -> crate::cluster::Result<()> {
    let live = approved::list(ctx).await?;
    let mut lost = approved::Lost::default();
    lost.refresh(ctx, store, &live).await?;

    let mut notes = lost.notes(&live, ctx.now());
    notes.retain(|_, (reason, _)| *reason == Reason::ScheduledRequestLost);
    let notices = choice.chosen.iter().filter_map(|it| {
        let (reason, why) = notes.remove(&it.site.name)?;
        Some(failure(&it.site.name, None, reason, why))
    });
    choice.notices.splice(..0, notices);
    Ok(())
}

/// Removes the backups of ended histories from the IDs that have others, unless the Restore opts in.
/// Returns the histories of each ID.
async fn keep_own(
    ctx: &Context,
    store: &Store,
    restore: &Restore,
    listing: &mut Listing,
) -> Result<HashMap<String, Lineage>, SourceError> {
    let names: HashMap<_, _> =
        listing.entries.iter().map(|it| (it.site.id.clone(), it.site.name.clone())).collect();
    let reads = stream::iter(names).map(|(id, name)| async move {
        let site = Api::<Site>::all(ctx.bulk.clone()).get_opt(&name).await;
        let site = site.map_err(|it| SourceError::Waiting(Reason::Progressing, describe(&it)))?;
        let lineage = store.lineage(&id, site.as_ref()).await.map_err(|it| store_error(&it))?;
        Ok((id, lineage))
    });
    let lineages: HashMap<_, _> = reads.buffer_unordered(MAX_IN_FLIGHT).try_collect().await?;

    if !restore.spec.include_purged {
        let is_own = |entry: &CatalogueEntry| lineages[&entry.site.id].current().owns(entry.time);
        let with_own: BTreeSet<_> =
            listing.entries.iter().filter(|it| is_own(it)).map(|it| it.site.id.clone()).collect();
        listing.entries.retain(|it| is_own(it) || !with_own.contains(&it.site.id));
    }
    Ok(lineages)
}

fn has_app(entry: &CatalogueEntry, ids: &[String]) -> bool {
    entry.contents.iter().flat_map(|contents| &contents.apps).any(|app| ids.contains(&app.id))
}

fn future_time_error(field: &str, at: Time, restore: &Restore) -> Option<String> {
    let now = Time::from(restore.metadata.creation_timestamp.as_ref()?);
    (at.seconds_since(now) > MAX_CLOCK_SKEW).then(|| {
        format!(
            "{field} {at} is later than the creation of the Restore at {now}; both times are in UTC"
        )
    })
}

/// Describes the entities behind IDs that match no site in the catalogue.
async fn describe_ids(
    ctx: &Context,
    store: &Store,
    ids: &[String],
    kind: TargetKind,
) -> Result<HashMap<String, String>, SourceError> {
    if ids.is_empty() {
        return Ok(HashMap::new());
    }
    let mut actual = describe_live_ids(ctx, ids, kind).await?;
    for KnownApp { id, name, site } in
        known_apps(store, ids).await.map_err(|it| store_error(&it))?
    {
        let what = format!(
            "it belongs to App {name} of Site {}; to restore the App, use source.apps.ids (`kubectl reprieve restore app ID`)",
            site.name
        );
        actual.insert(id, what);
    }
    Ok(actual)
}

struct KnownApp {
    id: String,
    name: String,
    site: Identity,
}

/// Finds the Apps with these IDs in the ledger, and in the newest backup of each Site.
async fn known_apps(store: &Store, ids: &[String]) -> Result<Vec<KnownApp>, StoreError> {
    let mut found = vec![];
    for id in ids {
        for purge in store.purges_of(id).await?.good {
            let site = purge.site.filter(|_| purge.kind == TargetKind::App);
            found.extend(site.map(|site| KnownApp { id: purge.id, name: purge.name, site }));
        }
    }

    for entry in store.newest_backups().await?.entries {
        let apps = entry.contents.unwrap_or_default().apps.into_iter();
        for CataloguedApp { id, namespace, name } in apps.filter(|app| ids.contains(&app.id)) {
            found.push(KnownApp {
                id,
                name: format!("{namespace}/{name}"),
                site: entry.site.clone(),
            });
        }
    }
    Ok(found)
}

/// Describes the live entities of this kind that have these IDs.
async fn describe_live_ids(
    ctx: &Context,
    ids: &[String],
    kind: TargetKind,
) -> Result<HashMap<String, String>, SourceError> {
    let holders = lookup(&ctx.client, ids).await;
    let holders = holders.map_err(|e| SourceError::Waiting(Reason::Progressing, e.to_string()))?;
    let mut actual = HashMap::new();
    for (id, holders) in holders {
        if let Some(holder) = holders.iter().find(|holder| holder.kind == kind) {
            actual.insert(id, format!("it belongs to the existing {}", holder.describe()));
        }
    }
    Ok(actual)
}

/// Chooses the backups that a request has recorded for the entities that it purged.
async fn choose_for_request(store: &Store, purged: &[&PlanEntity]) -> Result<Choice, SourceError> {
    let mut choice = selection::purged_sites(purged);
    fuller::apply_holds(store, &mut choice).await.map_err(|it| store_error(&it))?;

    for entity in purged.iter().filter(|it| it.kind == TargetKind::App) {
        let app = CataloguedApp {
            id: entity.id.clone(),
            namespace: entity.namespaces.first().map(|n| n.name.clone()).unwrap_or_default(),
            name: entity.name.clone(),
        };
        let mut fail = |why: String| {
            choice.failures.push(id_failure("", &entity.id, Reason::BackupNotFound, why));
        };
        let Some(backup) = &entity.backup else {
            fail("the DeletionRequest recorded no backup for this App".to_owned());
            continue;
        };
        match store.entry_of(&backup.location).await {
            Ok(Some(entry)) => choice.chosen.push(Chosen {
                recreates_namespace: false,
                overwrites: Overwrites::new(),
                follow_up: Default::default(),
                earlier: Earlier::of_hold(entity, &entry.site),
                site: entry.site,
                backup: backup.clone(),
                time: entry.time,
                app: Some(app),
            }),
            Ok(None) => fail(format!("Backup {} is no longer in the backup store", backup.name)),
            Err(error) if error.is_transient() => return Err(store_error(&error)),
            Err(error) => fail(error.to_string()),
        }
    }
    Ok(choice)
}
