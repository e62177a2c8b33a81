//! Compares each new backup with its predecessor, and holds the predecessor if it detects a large
//! loss.

mod decide;

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

use super::claims::Claim;
use super::decision::Job;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::kinds::{HeldBackup, Reason, names};
use crate::store::{CatalogueEntry, Expected, Hold, Store, StoreError, Summary};

/// How long the fullest recent backup is used for comparison, in seconds.
const PEAK_SECONDS: i64 = 7 * 86_400;

/// Counts the objects of a backup, and collects its PVCs.
#[derive(Default)]
pub struct Tally {
    kinds: BTreeMap<String, u64>,
    pub claims: Vec<Claim>,
}

impl Tally {
    /// Adds an object that no controller derives. `object` is called for PVCs only.
    pub fn add(
        &mut self,
        key: &ObjectKey,
        state: ObjectState,
        live: Option<&JsonText>,
        object: impl FnOnce() -> Value,
    ) {
        *self.kinds.entry(key.qualified_kind()).or_default() += 1;
        if key.is_pvc() {
            let object = live.and_then(JsonText::read).unwrap_or_else(object);
            self.claims.push(Claim::of(key, &object, state));
        }
    }

    fn summary(&self) -> Summary {
        let volumes = self.claims.iter().filter_map(Claim::bound_volume).collect();
        Summary { kinds: self.kinds.clone(), volumes, peak: None }
    }
}

/// Compares a new backup, and returns its summary and any hold that was placed. Call this before
/// adding the backup to the catalogue, so that a crash cannot leave a loss without its hold.
pub async fn compare(
    store: &Store,
    job: &Job,
    entry: &CatalogueEntry,
    tally: &Tally,
) -> Result<(Summary, Option<HeldBackup>), StoreError> {
    let mut summary = tally.summary();
    let Some(last) = predecessor(store, job).await? else { return Ok((summary, None)) };
    // A hold would keep data that is meant to be erased.
    if last.site.uid != entry.site.uid
        && store.effective_purge(&last.site.id, &last.site.uid).await?.is_some()
    {
        return Ok((summary, None));
    }
    let before = summary_of(store, &last, entry).await?;
    let peak = match last.summary.as_ref().and_then(|summary| summary.peak.as_ref()) {
        Some(location) => readable(store.entry_of(location).await)?.flatten(),
        None => None,
    };
    let peak = peak.filter(|peak| entry.time.seconds_since(peak.time) < PEAK_SECONDS);
    let replaced = tally.claims.iter().flat_map(Claim::replaced_volumes).collect();

    let mut loss = incomplete_restore(store, job, &last).await?.or_else(|| {
        let volumes = decide::volumes_lost(&before, &summary, &replaced, &job.claim_rules);
        Some((volumes.or_else(|| decide::objects_lost(&before, &summary))?, last.clone()))
    });
    let mut fullest = (decide::size(&before), last.location);
    if let (None, Some(peak)) = (&loss, peak) {
        let at_peak = summary_of(store, &peak, entry).await?;
        if decide::size(&at_peak) > fullest.0 {
            fullest = (decide::size(&at_peak), peak.location.clone());
        }
        loss = decide::objects_lost(&at_peak, &summary).map(|loss| (loss, peak));
    }
    let Some(((reason, detail), fuller)) = loss else {
        summary.peak = (fullest.0 > decide::size(&summary)).then_some(fullest.1);
        return Ok((summary, None));
    };
    let held = HeldBackup {
        name: fuller.backup.clone(),
        time: fuller.time,
        objects: fuller.as_backup().objects,
        reason: reason.to_string(),
        message: format!("backup {} {detail}", entry.backup),
    };
    store.hold(&Hold::new(&fuller.site.id, &fuller.location, held.clone())).await?;
    Ok((summary, Some(held)))
}

/// Turns permanent damage into `None`. A damaged predecessor must not stop new backups.
fn readable<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_transient() => Err(error),
        Err(error) => {
            tracing::warn!("an earlier backup cannot be used for comparison: {error}");
            Ok(None)
        }
    }
}

/// Finds the previous backup of the same ID, even if it was taken in another cluster.
async fn predecessor(store: &Store, job: &Job) -> Result<Option<CatalogueEntry>, StoreError> {
    let id = &job.header.site.id;
    if let Some(location) = &job.predecessor
        && let Some(entry) = readable(store.entry_of(location).await)?.flatten()
        && entry.site.id == *id
    {
        return Ok(Some(entry));
    }
    Ok(store.backups_of(id).await?.pop())
}

/// Returns the summary of an earlier backup, without the Apps that were purged before the `new`
/// one. Reads the archive if there are such Apps, or if an older release wrote it without a
/// summary.
async fn summary_of(
    store: &Store,
    earlier: &CatalogueEntry,
    new: &CatalogueEntry,
) -> Result<Summary, StoreError> {
    let mut purged = purged_apps(store, earlier, new).await?;
    if let Some(summary) = earlier.summary.as_ref().filter(|_| purged.is_empty()) {
        return Ok(summary.clone());
    }
    let open = || {
        let expected =
            Expected { site: earlier.site.clone(), digest: Some(earlier.digest.clone()) };
        store.read(&earlier.location, expected)
    };
    let read = async {
        if !purged.is_empty() {
            let (mut reader, mut parts) = (open().await?, vec![]);
            while let Some(entry) = reader.next().await? {
                parts.extend(decide::parts(&entry.key, &entry.object));
            }
            decide::add_parts(&mut purged, &parts);
        }
        let (mut reader, mut tally) = (open().await?, Tally::default());
        while let Some(raw) = reader.next_raw().await? {
            if !raw.derived && !purged.contains(&raw.key) {
                tally.add(&raw.key, raw.state, raw.live.as_ref(), || raw.object());
            }
        }
        Ok(tally.summary())
    };
    Ok(readable(read.await)?.unwrap_or_default())
}

type Loss = ((Reason, String), CatalogueEntry);

/// Reports the first backup after a restore that skipped objects, together with the restore's
/// source backup.
async fn incomplete_restore(
    store: &Store,
    job: &Job,
    last: &CatalogueEntry,
) -> Result<Option<Loss>, StoreError> {
    let is_recent = |time| time >= last.time;
    let restore = job.last_restore.as_ref();
    let Some(restore) = restore.filter(|it| it.left_out > 0 && is_recent(it.verified_time)) else {
        return Ok(None);
    };
    let source = match &restore.backup {
        Some(backup) => readable(store.entry_of(&backup.location).await)?.flatten(),
        None => None,
    };
    let (name, left_out) = (&restore.restore_ref.name, restore.left_out);
    let detail = format!("was taken after Restore {name}, which skipped {left_out} of the objects");
    Ok(Some(((Reason::RestoreIncomplete, detail), source.unwrap_or_else(|| last.clone()))))
}

/// Returns the Apps of the earlier backup that an approved deletion has purged since.
async fn purged_apps(
    store: &Store,
    earlier: &CatalogueEntry,
    new: &CatalogueEntry,
) -> Result<HashSet<ObjectKey>, StoreError> {
    let apps = |entry: &CatalogueEntry| entry.contents.clone().unwrap_or_default().apps;
    let (remaining, mut purged) = (apps(new), HashSet::new());
    for app in apps(earlier).iter().filter(|app| !remaining.contains(app)) {
        if store.purges_of(&app.id).await?.good.iter().any(|purge| purge.time >= earlier.time) {
            purged.insert(ObjectKey::new(names::GROUP, "App", Some(&app.namespace), &app.name));
        }
    }
    Ok(purged)
}
