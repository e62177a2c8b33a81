//! Reads the versions of one Site's objects from archives, and writes the chosen ones to a new archive, with bounded memory.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::details::Details;
use super::facts::{Body, Origin, Version};
use super::helm_record::as_deployed;
use super::leaves::Leaves;
use super::reversals::Reversal;
use crate::cluster::Error;
use crate::cluster::objects::apply_order::rank;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::{ObjectState, status_changed};
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::transient::is_undoable;
use crate::cluster::objects::uses::used_by;
use crate::kinds::{PlanBackup, Site, Time, names};
use crate::store::journal::{self, BinFile};
use crate::store::{ArchiveWriter, CatalogueEntry, Entry, Expected, Identity, Store, StoreError};

/// Objects beyond this total are read a second time.
const MAX_LOADED_BYTES: usize = 256 * 1024;
/// No archive expires while a Restore is running.
const KEEP_SECONDS: i64 = 3600;

/// Pods are not in the journal, and are often deleted first. A workload counts as unready before
/// the accident only if its status had not changed for this long.
const POD_LEAD_SECONDS: i64 = 60;

/// Knows where the versions that it has read are stored.
#[derive(Default)]
pub struct Archives {
    sources: Vec<(String, Expected)>,
    bytes: usize,
    /// Whether each version gets its [`Content`].
    with_content: bool,
    /// Whether each change gets its [`Leaves`].
    with_leaves: bool,
}

impl Archives {
    pub fn new(with_content: bool) -> Self {
        Self { with_content, ..Self::default() }
    }

    /// For a reader that needs no object again.
    pub fn without_bodies() -> Self {
        Self { bytes: MAX_LOADED_BYTES, ..Self::default() }
    }

    pub fn for_timeline() -> Self {
        Self { with_leaves: true, ..Self::without_bodies() }
    }

    /// Returns the `wanted` objects of a backup.
    pub async fn read_backup(
        &mut self,
        store: &Store,
        backup: &CatalogueEntry,
        wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Vec<Version>, StoreError> {
        let expected = Expected { site: backup.site.clone(), digest: Some(backup.digest.clone()) };
        self.read(store, &backup.location, expected, Origin::Backup, wanted).await
    }

    /// Returns the `wanted` objects of an archive, unless any part of it is invalid.
    pub(super) async fn read(
        &mut self,
        store: &Store,
        location: &str,
        mut expected: Expected,
        origin: Origin,
        wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Vec<Version>, StoreError> {
        let (mut reader, mut versions) = (store.read(location, expected.clone()).await?, vec![]);
        let seen = reader.header().time;
        while let Some(entry) = reader.next_raw().await? {
            let live =
                entry.live.as_ref().and_then(|it| it.read()).unwrap_or_else(|| entry.object());
            let key = entry.key.clone();
            if wanted(&key) && is_undoable(&key, &live) {
                self.bytes += entry.live.as_ref().map_or(MAX_LOADED_BYTES, |it| it.get().len());
                self.bytes += entry.event.as_ref().map_or(0, |it| it.get().len());
                let details = details_of(entry.event.as_ref());
                let leaves = self.with_leaves.then(|| Leaves::of(&key, &live, &details));
                let leaves = leaves.flatten().map(Arc::new);
                let details = Details { patch: None, ..details };
                let body = if self.bytes < MAX_LOADED_BYTES {
                    Body::Loaded(Box::new(reader.parse(entry)?))
                } else {
                    Body::Stored(self.sources.len())
                };
                let mut version =
                    Version { details, leaves, ..Version::of(key, &live, origin, seen, body) };
                if self.with_content {
                    let recorded = version.details.result.filter(|_| !version.is_change());
                    version.content = Some(recorded.unwrap_or_else(|| Content::of(&live)));
                    version.uses.extend(used_by(&live));
                }
                versions.push(version);
            }
        }
        expected.digest = Some(reader.into_manifest()?.root_digest);
        self.sources.push((location.to_owned(), expected));
        Ok(versions)
    }

    /// Returns a version as the API server had it.
    pub async fn load(&self, store: &Store, version: &Version) -> Result<Value, Error> {
        Ok(self.load_event(store, version).await?.0)
    }

    /// Also returns the details of its event, with the patch.
    pub async fn load_event(
        &self,
        store: &Store,
        version: &Version,
    ) -> Result<(Value, Details), Error> {
        let (location, expected) = match &version.body {
            Body::Loaded(entry) => return Ok((live_form(entry), details_of(entry.event.as_ref()))),
            Body::Stored(source) => &self.sources[*source],
        };

        let failed = |error| Error::other("read the journal", error);
        let mut reader = store.read(location, expected.clone()).await.map_err(failed)?;
        // An archive is verified only at its end.
        let mut found = Default::default();
        while let Some(entry) = reader.next_raw().await.map_err(failed)? {
            if entry.key == version.key {
                let live =
                    entry.live.as_ref().and_then(|it| it.read()).unwrap_or_else(|| entry.object());
                found = (live, details_of(entry.event.as_ref()));
            }
        }
        Ok(found)
    }

    /// Writes the Site and these versions as if a backup had been taken at `since`.
    pub async fn write(
        &self,
        store: &Store,
        site: &Site,
        chosen: &[&Version],
        since: Time,
        now: Time,
    ) -> Result<PlanBackup, StoreError> {
        let (identity, name) = (Identity::of(site), "recycle-bin".to_owned());
        let location = BinFile::new_location(&identity, journal::UNDO, now, KEEP_SECONDS);
        let mut writer = store.write(&location, &journal::header(&identity, &name, since))?;
        if let Err(error) = self.copy(store, site, chosen, since, &mut writer).await {
            writer.abort().await;
            return Err(error);
        }
        let manifest = writer.finish().await?.manifest;
        Ok(PlanBackup {
            name,
            location,
            digest: manifest.root_digest,
            objects: manifest.count as i64,
            keep_until_time: None,
        })
    }

    async fn copy(
        &self,
        store: &Store,
        site: &Site,
        chosen: &[&Version],
        since: Time,
        writer: &mut ArchiveWriter,
    ) -> Result<(), StoreError> {
        let mut loaded = Vec::from_iter(journal::entry_of(json!(site)));
        let mut stored: BTreeMap<usize, HashSet<&ObjectKey>> = BTreeMap::new();
        for version in chosen {
            match &version.body {
                Body::Loaded(entry) => loaded.push(Entry::clone(entry)),
                Body::Stored(source) => _ = stored.entry(*source).or_default().insert(&version.key),
            }
        }
        loaded.sort_by_key(|it| rank(&it.key));
        for entry in loaded {
            writer.add(&with_expected_state(with_deployed_release(entry), since)).await?;
        }
        for (source, keys) in stored {
            let (location, expected) = &self.sources[source];
            let mut reader = store.read(location, expected.clone()).await?;
            while let Some(entry) = reader.next().await? {
                if keys.contains(&entry.key) {
                    writer.add(&with_expected_state(with_deployed_release(entry), since)).await?;
                }
            }
        }
        Ok(())
    }
}

pub async fn write_reversal(
    store: &Store,
    site: &Identity,
    reversal: &Reversal,
    now: Time,
    keep_seconds: i64,
) -> Result<(), StoreError> {
    let location = BinFile::new_location(site, journal::REVERSAL, now, keep_seconds);
    let object = json!({"apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": site.name, "uid": site.uid}});
    let entry = journal::entry_of(object).expect("an object with a name");

    let mut writer = store.write(&location, &journal::header(site, journal::REVERSAL, now))?;
    if let Err(error) =
        writer.add(&Entry { event: Some(JsonText::of(&json!(reversal))), ..entry }).await
    {
        writer.abort().await;
        return Err(error);
    }
    writer.finish().await.map(drop)
}

pub(super) async fn read_reversal(
    store: &Store,
    site: &Identity,
    location: &str,
) -> Result<Option<Reversal>, StoreError> {
    let mut reader = store.read(location, Expected { site: site.clone(), digest: None }).await?;

    // An archive is verified only at its end.
    let mut found = None;
    while let Some(entry) = reader.next_raw().await? {
        found = entry.event.and_then(|it| it.read());
    }
    Ok(found)
}

fn details_of(event: Option<&JsonText>) -> Details {
    event.and_then(|it| it.read()).unwrap_or_default()
}

fn live_form(entry: &Entry) -> Value {
    entry.live.as_ref().and_then(|it| it.read()).unwrap_or_else(|| entry.object.clone())
}

fn with_deployed_release(entry: Entry) -> Entry {
    let deployed = entry.key.is("", "Secret").then(|| as_deployed(&live_form(&entry))).flatten();
    deployed.and_then(journal::entry_of).unwrap_or(entry)
}

/// Says whether the restore is to wait for a workload.
fn with_expected_state(mut entry: Entry, since: Time) -> Entry {
    entry.event = None;
    if entry.key.group != "apps" {
        return entry;
    }

    let changed = entry.live.as_ref().and_then(|live| status_changed(&live.read()?));
    if changed >= Some(since.plus_seconds(-POD_LEAD_SECONDS)) {
        entry.state = ObjectState::Ready;
    }
    // A paused Deployment starts no Pods without its ReplicaSets. The restore reports that for an
    // entry that has no status.
    entry.live.take_if(|_| entry.object["spec"]["paused"] == true);
    entry
}
