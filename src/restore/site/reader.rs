//! Reads the objects of a job: first those of its backup, then those that only its earlier backups
//! have. StorageClass names are mapped. For a drill, each object is made inert.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::attempt::Interrupted;
use super::crd_defaults::CrdDefaults;
use crate::cluster::Context;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{DataSource, NotProved, PlanBackup, Reason, RestoreData, Time, names};
use crate::restore::archive::drill_pods::DrillPod;
use crate::restore::archive::drill_transform::DrillTransform;
use crate::restore::archive::{Index, notice, storage_classes};
use crate::restore::job::{DrillHooks, Earlier, Job};
use crate::store::{
    ArchiveReader, CatalogueEntry, CataloguedData, Expected, Identity, RawEntry, Released, Store,
    StoreError,
};

/// The objects of an archive that was indexed before.
pub struct Entries<'a> {
    pub job: &'a Job,
    pub index: Arc<Index>,
    /// Unset if the index has the objects.
    pub stored: Option<Box<JobReader<'a>>>,
    pub position: usize,
}

impl Entries<'_> {
    /// Fails for an object that has changed since then.
    pub async fn next(&mut self) -> Result<Option<RawEntry>, Interrupted> {
        let Some(reader) = &mut self.stored else {
            self.position += 1;
            return Ok(self
                .index
                .entries
                .as_ref()
                .and_then(|all| all.get(self.position - 1))
                .cloned());
        };

        let Some(entry) = reader.next().await? else { return Ok(None) };
        let entry = self.index.access.advanced.get(&entry.key).cloned().unwrap_or(entry);
        if let Some(item) = self.index.items.get(&entry.key).filter(|it| !it.matches_entry(&entry))
        {
            let why = "the archive changed during the restore";
            tracing::warn!(site = self.job.name, "{why}");
            let changed = notice(
                &self.job.site.name,
                &entry.key,
                &item.api_version,
                Reason::ArchiveInvalid,
                why,
            );
            return Err(Interrupted::Failed(vec![changed]));
        }
        Ok(Some(entry))
    }
}

pub struct JobReader<'a> {
    store: &'a Store,
    archive: ArchiveReader,
    defaults: (&'a Context, &'a CrdDefaults),
    job: &'a Job,
    drill: Option<DrillTransform>,
    classes: &'a BTreeMap<String, String>,
    /// The earlier backups that remain to be read, in reverse order.
    earlier: Vec<Earlier>,
    /// The objects read so far. Filled only while an earlier backup follows.
    seen: HashSet<ObjectKey>,
    released: Released,
    /// The objects that were skipped because their namespace was released.
    pub skipped: BTreeSet<String>,
    /// How many objects of the job's own backup those were.
    pub own_skipped: i64,
}

async fn open(
    store: &Store,
    site: &Identity,
    backup: &PlanBackup,
) -> Result<ArchiveReader, StoreError> {
    let expected = Expected { site: site.clone(), digest: Some(backup.digest.clone()) };
    store.read_backup(&backup.location, expected, &backup.name).await
}

/// Verifies an earlier backup by reading all of it.
pub async fn verify(store: &Store, earlier: &Earlier) -> Result<(), StoreError> {
    let mut reader = open(store, &earlier.site, &earlier.backup).await?;
    while reader.next_raw().await?.is_some() {}
    Ok(())
}

pub async fn stored_data(store: &Store, job: &Job) -> Result<Vec<CataloguedData>, Interrupted> {
    let entry = store.entry_of(&job.backup.location).await;
    Ok(entry
        .map_err(|error| Interrupted::unreadable(job, &error))?
        .map(|it| it.data)
        .unwrap_or_default())
}

/// Older archives have the Site's legal hold, which may have been lifted since.
fn without_hold(entry: RawEntry) -> RawEntry {
    if !entry.key.is(names::GROUP, "Site") {
        return entry;
    }
    entry.edited(|site| _ = site["spec"].as_object_mut().map(|spec| spec.remove("legalHold")))
}

impl<'a> JobReader<'a> {
    pub async fn open(
        store: &'a Store,
        job: &'a Job,
        earlier: &[Earlier],
        restore_uid: &str,
        data: &'a RestoreData,
        defaults: (&'a Context, &'a CrdDefaults),
        released: Released,
    ) -> Result<Self, Interrupted> {
        let mut drill = DrillTransform::of(job, restore_uid);
        if let Some(drill) = drill.as_mut().filter(|_| data.from == Some(DataSource::Store)) {
            let entry = store.entry_of(&job.backup.location).await;
            let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
            drill.include_data(
                entry.iter().flat_map(CatalogueEntry::saved).map(str::to_owned).collect(),
            );
        }
        let archive = open(store, &job.site, &job.backup).await;
        Ok(Self {
            store,
            archive: archive.map_err(|error| Interrupted::unreadable(job, &error))?,
            job,
            drill,
            classes: &data.storage_classes,
            earlier: earlier.iter().rev().cloned().collect(),
            seen: HashSet::new(),
            released,
            skipped: BTreeSet::new(),
            own_skipped: 0,
            defaults,
        })
    }

    /// Returns the next object, or `None` once every archive has been read and verified.
    pub async fn next(&mut self) -> Result<Option<RawEntry>, Interrupted> {
        let job = self.job;
        let unreadable = |error| Interrupted::unreadable(job, &error);
        loop {
            let Some(entry) = self.archive.next_raw().await.map_err(unreadable)? else {
                let Some(Earlier { site, backup }) = self.earlier.pop() else { return Ok(None) };
                self.archive = open(self.store, &site, &backup).await.map_err(unreadable)?;
                continue;
            };
            let counts = !self.released.is_empty() && !entry.derived;
            let label = counts.then(|| format!("{} {}", entry.key.kind, entry.key.name));
            let Some(entry) = self.released.filter(entry, self.backup().1) else {
                self.own_skipped += i64::from(counts && self.backup().0 == job.backup.name);
                self.skipped.extend(label);
                continue;
            };
            if self.seen.contains(&entry.key) {
                continue;
            }
            if !self.earlier.is_empty() {
                self.seen.insert(entry.key.clone());
            }
            let (ctx, defaults) = self.defaults;
            let entry = Box::pin(defaults.apply(ctx, entry))
                .await
                .map_err(|error| Interrupted::waiting(Reason::DiscoveryFailed, error))?;
            let entry = storage_classes::map_entry(without_hold(entry), self.classes);
            let Some(drill) = &mut self.drill else { return Ok(Some(entry)) };
            if let Some(entry) = drill.apply(entry) {
                return Ok(Some(entry));
            }
        }
    }

    /// Returns the name and time of the backup that is being read.
    pub fn backup(&self) -> (&str, Time) {
        let header = self.archive.header();
        (&header.backup, header.time)
    }

    /// Returns the hooks that a drill runs, or `None` if the job is not a drill.
    pub fn drill_hooks(&self) -> Option<DrillHooks> {
        self.drill.as_ref().and_then(DrillTransform::hooks)
    }

    /// Returns the Pods that a drill tests against admission.
    pub fn drill_pods(&self) -> Vec<DrillPod> {
        self.drill.as_ref().map(|drill| drill.pods.clone()).unwrap_or_default()
    }

    /// Returns what a drill has skipped or changed so far.
    pub fn not_proved(&self) -> Vec<NotProved> {
        self.drill.as_ref().map(DrillTransform::not_proved).unwrap_or_default()
    }
}
