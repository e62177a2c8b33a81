//! Collects a Site's objects, writes them to the backup store and verifies the archive.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::batch::View;
use super::claims::{self, Located};
use super::contents::Inventory;
use super::decide::replaced_namespace;
use super::decision::{Job, SiteUpdate};
use super::draft::{CollectedSite, Draft, KINDS_MAX_AGE};
use super::facts::{BackupResult, Facts, Outcome};
use super::loss::{self, Tally};
use super::retention;
use super::shared::Saver;
use super::unchanged::{self, ReadBack, Unchanged};
use crate::cluster::objects::pages::{CollectError, Freshness};
use crate::cluster::objects::site_objects::{FullObject, SharedMetadata, SiteContent, Walk};
use crate::cluster::{Context, Error, Result, patch_site_status};
use crate::kinds::{ChangedObjects, Reason, StoredVolume, Time};
use crate::store::{
    ArchiveWriter, CatalogueEntry, CataloguedData, CataloguedSnapshot, Entry, Expected, Header,
    Safety, Storage, Store, StoreError, Volumes, Written, archive, catalogue,
};

/// Writes the archive. Does not modify any of the Site's objects.
pub async fn write_draft(
    ctx: &Context,
    store: &Store,
    job: Job,
    survey: Option<Arc<SharedMetadata>>,
    max_age: Duration,
) -> Result<Draft, Outcome> {
    // Check the store first, so that an outage costs only one small request.
    check_store(store).await?;
    let view = View::now(ctx, survey, max_age).await.map_err(discovery_failed)?;
    let unchanged_backup = unchanged::find(ctx, store, &job, &view).await;
    let same_as = unchanged_backup
        .as_ref()
        .map(|unchanged_backup| unchanged_backup.archive.header.backup.clone());
    let (entry, written, read) = match unchanged_backup {
        Some(unchanged_backup) => {
            let observed = ctx.now().plus_seconds(-clamp(view.age().as_secs()));
            write_reference(store, &job, unchanged_backup, observed).await.map_err(unavailable)?
        }
        None => write_objects(store, &job, &view).await?,
    };
    let entry = CatalogueEntry { keys_digest: Some(store.keys_digest()), ..entry };
    Ok(Draft { job, entry, written, read, same_as, is_published: false })
}

pub async fn check_store_and_discovery(ctx: &Context, store: &Store) -> Result<(), Outcome> {
    check_store(store).await?;
    ctx.kinds(KINDS_MAX_AGE).await.map(drop).map_err(discovery_failed)
}

async fn check_store(store: &Store) -> Result<(), Outcome> {
    store.check_writable().map_err(unavailable)?;
    store.check_available().await.map_err(unavailable)
}

/// Verifies the archive and adds it to the catalogue, with the backup's snapshots and data.
/// `failed` names the PVCs and dumps that make it a partial backup.
pub async fn publish(
    shared: Saver<'_>,
    draft: Draft,
    mut snapshots: Vec<CataloguedSnapshot>,
    data: Vec<CataloguedData>,
    failed: Vec<String>,
) -> Result<BackupResult, Outcome> {
    let Saver { ctx, store, .. } = shared;
    let Draft { job, entry, written, read, same_as, is_published } = draft;
    let entry = CatalogueEntry { data, failed, ..entry };
    let inherited = claims::inherited(ctx, store, &entry, &read.tally.claims, &snapshots).await;
    snapshots.extend(inherited.map_err(discovery_failed)?);
    let Located { mut protection, lost, volumes, uids, snapshots } =
        claims::locate(ctx, &read.tally.claims, snapshots).await.map_err(discovery_failed)?;
    let stored = entry.data.iter().filter(|it| it.volume.is_some());
    let stored_volumes: Vec<StoredVolume> = stored
        .map(|it| StoredVolume { claim: it.name.clone(), bytes: it.content.bytes, time: it.time })
        .collect();
    for volume in &mut protection {
        volume.stored_time =
            stored_volumes.iter().find(|it| it.claim == volume.claim).map(|it| it.time);
    }
    let mut result = BackupResult {
        content: read.content_digest,
        stored_volumes,
        loss: None,
        held: vec![],
        location: written.location.clone(),
        digest: written.manifest.root_digest.clone(),
        objects: clamp(written.manifest.count),
        bytes: clamp(entry.bytes),
        same_as,
        lost_volumes: lost,
        saved_separately: vec![],
        volumes: protection,
        versions: read.versions,
        changed: read.changed,
        signed_by: store.signed_by(),
        recipients: store.recipients(),
    };
    let expected = Expected {
        site: job.header.site.clone(),
        digest: Some(written.manifest.root_digest.clone()),
    };
    match store.verify(&written.location, expected).await {
        Ok(_) => {}
        Err(error) if error.is_transient() => return Err(unavailable(error)),
        Err(error) => return Err(Outcome::NotVerified(Box::new(result), error.to_string())),
    }
    let mut entry = CatalogueEntry {
        digest: result.digest.clone(),
        objects: written.manifest.count,
        resource_versions: Some(result.versions.clone()),
        changed_objects: Some(result.changed.clone()).filter(|changed| changed.count > 0),
        contents: read.contents,
        ..entry
    };
    if let Some(contents) = &mut entry.contents {
        Box::pin(shared.record(&job, contents)).await.map_err(discovery_failed)?;
    }
    if !volumes.is_empty() || !snapshots.is_empty() || !result.stored_volumes.is_empty() {
        let cluster = ctx.cluster_id().await.map_err(discovery_failed)?;
        let volumes = Volumes::Clear(volumes);
        entry.storage = Some(Box::new(Storage {
            cluster,
            store: store.url_digest(),
            volumes,
            snapshots,
            bases: vec![],
        }));
    }
    if entry.own_snapshots().next().is_some() {
        entry.format = catalogue::SNAPSHOT_FORMAT.to_owned();
    }
    if !entry.data.is_empty() {
        entry.format = catalogue::DATA_FORMAT.to_owned();
    }
    if !entry.failed.is_empty() || entry.safety == Some(Safety::Volumes) {
        entry.format = catalogue::PARTIAL_FORMAT.to_owned();
    }
    let (summary, loss) =
        loss::compare(ctx, store, &job, &entry, &read.tally, uids).await.map_err(unavailable)?;
    entry.summary = Some(summary);
    if job.follows_repair
        && entry.safety.is_none()
        && loss::is_worse_than_default(store, &job, &entry, &read.tally)
            .await
            .map_err(unavailable)?
    {
        entry.safety = Some(Safety::Site);
    }
    result.loss = loss;
    result.saved_separately = entry.all_saved_separately();
    result.held = retention::held(store, &entry.site.id).await.map_err(unavailable)?;
    let is_sound = result.held.is_empty()
        || loss::compare_held(store, &job, &mut entry, &read.tally).await.map_err(unavailable)?;
    entry.assign_tiers(job.keep_backups, is_sound);
    // Failures are saved before the first attempt, so its entry lacks no more than this one.
    if !is_published {
        store.add_to_catalogue(&entry).await.map_err(unavailable)?;
    }
    if result.same_as.is_some() {
        ctx.metrics.unchanged_backups.inc();
    }
    Ok(result)
}

/// Writes an archive without objects that refers to an earlier archive of the unchanged Site.
async fn write_reference(
    store: &Store,
    job: &Job,
    same: Unchanged,
    observed: Time,
) -> Result<(CatalogueEntry, Written, CollectedSite), StoreError> {
    let Unchanged { entry: last, archive: ReadBack { manifest, tally, .. }, versions } = same;
    // Date the backup by when the Site was observed, so that it does not appear newer than a backup
    // that observed the Site later.
    let time = observed.min(job.header.time).max(last.time.plus_seconds(1).min(job.header.time));
    let header =
        Header { format: archive::REFERENCE_FORMAT.to_owned(), time, ..job.header.clone() };
    let writer = store.write(&job.entry.location, &header)?;
    let written = writer.refer(last.objects_archive(), &manifest).await?;
    let entry = CatalogueEntry {
        format: catalogue::REFERENCE_FORMAT.to_owned(),
        time,
        objects_location: Some(last.objects_archive().to_owned()),
        bytes: last.bytes,
        ..job.entry.clone()
    };
    let changed = ChangedObjects::default();
    Ok((
        entry,
        written,
        CollectedSite { tally, versions, changed, contents: last.contents, content_digest: None },
    ))
}

async fn write_objects(
    store: &Store,
    job: &Job,
    view: &View,
) -> Result<(CatalogueEntry, Written, CollectedSite), Outcome> {
    let walk = start_walk(job, view).await.map_err(discovery_failed)?;
    if let Some(why) = replaced_namespace(&job.recorded, walk.namespaces()) {
        return Err(Outcome::Failed(Reason::EntityNotActive, why));
    }
    let header =
        Header { resource_version: walk.start_version().map(str::to_owned), ..job.header.clone() };
    let mut writer = store.write(&job.entry.location, &header).map_err(unavailable)?;
    let read = match write(&mut writer, walk, view, job).await {
        Ok(read) => read,
        Err(outcome) => {
            writer.abort().await;
            return Err(outcome);
        }
    };
    let written = writer.finish().await.map_err(unavailable)?;
    Ok((CatalogueEntry { bytes: written.size, ..job.entry.clone() }, written, read))
}

fn unavailable(error: StoreError) -> Outcome {
    Outcome::Failed(Reason::StoreUnavailable, error.to_string())
}

fn discovery_failed(error: impl ToString) -> Outcome {
    Outcome::Failed(Reason::DiscoveryFailed, error.to_string())
}

fn clamp(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

async fn start_walk(job: &Job, view: &View) -> Result<Walk> {
    let site = &job.header.site.name;
    Walk::from_site(
        &view.lists,
        &view.kinds,
        Value::clone(&job.site_object),
        &job.namespaces,
        Freshness::Live,
    )
    .await
    .map_err(|error| Error::other(format!("collect the objects of Site {site}"), error))
}

/// Writes all objects of a Site, then checks which of them changed during the backup.
async fn write(
    writer: &mut ArchiveWriter,
    mut walk: Walk,
    view: &View,
    job: &Job,
) -> Result<CollectedSite, Outcome> {
    let mut tally = Tally::default();
    let mut inventory = Inventory::default();
    let mut content = job.saves_changes.then(SiteContent::default);
    loop {
        let FullObject { object, live, derived } = match walk.next_full().await {
            Ok(Some(next)) => next,
            Ok(None) => break,
            // A repair overwrites only what its safety backup has.
            Err(CollectError::TooDeep(_)) if job.entry.safety == Some(Safety::Volumes) => continue,
            Err(error) => return Err(discovery_failed(error)),
        };
        tally.mounts.add(&object.key, live.get());
        if !derived {
            inventory.add(&object.key, &object.form, &view.kinds);
            if let Some(content) = &mut content {
                content.add(&object.key, &live.read().unwrap_or_default());
            }
            tally.add(&object.key, object.state, Some(&live), || object.form.clone());
        }
        let entry = Entry::from(FullObject { object, live, derived });
        writer.add(&entry).await.map_err(unavailable)?;
    }
    let (versions, changed) =
        walk.changes(view.survey.as_deref()).await.map_err(discovery_failed)?;
    let content_digest = content.map(|it| it.finish().to_string());
    Ok(CollectedSite {
        tally,
        versions,
        changed,
        contents: Some(inventory.finish()),
        content_digest,
    })
}

/// Records the newest backup in the Site's status. Patches only the backup fields, and only if the
/// Site still has the same UID.
pub async fn record_last_backup(ctx: &Context, facts: &Facts, update: &SiteUpdate) -> Result<()> {
    let Some(site) = &facts.site else { return Ok(()) };
    let (Some(name), Some(uid)) = (&site.metadata.name, &site.metadata.uid) else {
        return Ok(());
    };
    let mut status = json!({});
    if site.status.as_ref().is_none_or(|status| status.held_backups != update.held) {
        status["heldBackups"] = json!(update.held);
    }
    if let Some(saved) = &update.saved_objects {
        status["savedObjects"] = json!(saved);
    }
    if let Some(last) = &update.last_backup {
        status["savedFiles"] = json!(update.saved_files);
        status["lastBackup"] = json!(last);
        if site.status.as_ref().map_or(&[][..], |status| &status.stored_volumes)
            != update.stored_volumes
        {
            status["storedVolumes"] = json!(update.stored_volumes);
        }
    }
    if let Some((slot, next)) = update.slot {
        status["lastScheduleTime"] = json!(slot);
        status["nextBackupTime"] = json!(next);
    }
    patch_site_status(&ctx.client, name, uid, status).await
}
