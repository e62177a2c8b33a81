//! The disk ledger: the volumes and snapshots that Reprieve has created or retained. They outlive their cluster, and
//! nothing else would name them then.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Documents;
use crate::cluster::objects::digest::digest_of;
use crate::kinds::Time;
use crate::store::backend::Store;
use crate::store::catalogue::storage::CataloguedSnapshot;
use crate::store::error::StoreError;
use crate::store::layout::{DISKS, KEPT_SNAPSHOTS, SITES, segment};

const FORMAT: &str = "reprieve.dev/disks/v1";
/// The prefix of a file that is replaced whenever its volume changes.
const STATE: &str = "state";
const EVENT: &str = "event";
const KEPT_FORMAT: &str = "reprieve.dev/kept-snapshot/v1";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Disk {
    /// Stands for a snapshot of this volume, or its clone, for which the driver has not returned a handle yet.
    Requested {
        volume_handle: String,
    },
    Snapshot(Box<CataloguedSnapshot>),
    /// The PersistentVolume of a mover's clone or of a drill. It never has the only copy of a file.
    Copy(Value),
    /// A tenant's PersistentVolume. `is_shared` says that another one names its storage.
    Volume {
        manifest: Value,
        is_shared: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskEntry {
    format: String,
    /// The ID of the cluster that has objects for the disks. It is empty if none has.
    pub cluster: String,
    /// The digest of the store's URL when the disks were first recorded. It differs in a copy of the store.
    pub store: String,
    /// When the disks were first recorded, or when the Backup of a snapshot was created.
    pub time: Time,
    /// Whether they are from another cluster. The drivers of this one may then report them as gone although they exist.
    pub is_taken_over: bool,
    pub disks: Vec<Disk>,
}

impl DiskEntry {
    pub fn new(cluster: &str, store: &str, time: Time, disks: Vec<Disk>) -> Self {
        Self {
            format: FORMAT.to_owned(),
            cluster: cluster.to_owned(),
            store: store.to_owned(),
            time,
            is_taken_over: false,
            disks,
        }
    }

    /// Returns an entry of the same origin for other disks.
    pub fn with(&self, disks: Vec<Disk>) -> Self {
        Self { disks, ..self.clone() }
    }
}

/// Leaves out the largest part of a PersistentVolume, which nothing reads.
pub fn manifest_of(mut live: Value) -> Value {
    if let Some(metadata) = live["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    live
}

/// The name of an entry. Entries with one name say the same, so the first one stays.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskFile {
    /// The ID of the Site, as a path segment.
    pub site: String,
    name: String,
}

impl DiskFile {
    fn new(site: &str, kind: &str, cluster: &str, key: &Value) -> Self {
        let digest = digest_of(key.to_string().as_bytes());
        let short = &digest["sha256:".len()..][..32];
        Self { site: site.to_owned(), name: format!("{kind}.{}.{short}.json", segment(cluster)) }
    }

    /// Names the entry of one operation.
    pub fn of_event(site: &str, cluster: &str, key: &Value) -> Self {
        Self::new(site, EVENT, cluster, key)
    }

    /// Names an entry after its disks.
    pub fn of_entry(site: &str, entry: &DiskEntry) -> Self {
        Self::of_event(site, &entry.cluster, &json!(entry.disks))
    }

    /// Names the entry of a volume in one state.
    pub fn of_state(site: &str, cluster: &str, state: &Value) -> Self {
        Self::new(site, STATE, cluster, state)
    }

    pub fn is_of(&self, cluster: &str) -> bool {
        self.name.split('.').nth(1) == Some(&segment(cluster))
    }

    pub fn is_state_in(&self, cluster: &str) -> bool {
        self.name.starts_with(STATE) && self.is_of(cluster)
    }

    /// The directory of the Site's catalogue entries.
    pub fn catalogue_directory(&self) -> String {
        format!("{SITES}/{}", self.site)
    }

    fn location(&self) -> String {
        format!("{DISKS}/{}/{}", self.site, self.name)
    }
}

fn kept_location(content: &str) -> String {
    format!("{KEPT_SNAPSHOTS}/{}.json", segment(content))
}

impl Store {
    pub async fn record_disks(&self, file: &DiskFile, entry: &DiskEntry) -> Result<(), StoreError> {
        let location = file.location();
        self.create(&Path::from(location.as_str()), self.seal_document(&location, entry)?).await
    }

    pub async fn has_disk_file(&self, file: &DiskFile) -> Result<bool, StoreError> {
        Ok(self.get(&Path::from(file.location())).await?.is_some())
    }

    /// Lists the entries of one Site ID, or of all, in order.
    pub async fn disk_files(&self, id: Option<&str>) -> Result<Vec<DiskFile>, StoreError> {
        let directory = id.map_or(DISKS.to_owned(), |id| format!("{DISKS}/{}", segment(id)));
        let parse = |location: &String| match location.split('/').collect::<Vec<_>>()[..] {
            [_, site, name] => Some(DiskFile { site: site.to_owned(), name: name.to_owned() }),
            _ => None,
        };
        let mut files =
            Vec::from_iter(self.document_locations(&directory).await?.iter().filter_map(parse));
        files.sort();
        Ok(files)
    }

    /// Reads these entries. One that was deleted since it was listed is left out.
    pub async fn disk_entries(
        &self,
        files: Vec<DiskFile>,
    ) -> Result<Documents<(DiskFile, DiskEntry)>, StoreError> {
        let read = async |file: DiskFile| {
            Ok(self.document(&file.location()).await?.map(|entry| (file, entry)))
        };
        Documents::collect(files.into_iter().map(read).collect()).await
    }

    /// Records or forgets that the VolumeSnapshotContent with this name has the annotation `keep-disk`.
    pub async fn set_snapshot_kept(&self, content: &str, is_kept: bool) -> Result<(), StoreError> {
        let location = kept_location(content);
        let path = Path::from(location.as_str());
        if is_kept {
            let document = json!({ "format": KEPT_FORMAT, "content": content });
            self.create(&path, self.seal_document(&location, &document)?).await
        } else {
            self.delete_if_exists(&path).await
        }
    }

    /// The file only ever prevents a deletion, so its name is enough.
    pub async fn is_snapshot_kept(&self, content: &str) -> Result<bool, StoreError> {
        Ok(self.get(&Path::from(kept_location(content))).await?.is_some())
    }

    /// Returns [`Self::is_snapshot_kept`] for all names, with one list.
    pub async fn kept_snapshots(&self) -> Result<impl Fn(&str) -> bool + use<>, StoreError> {
        let files = self.list(KEPT_SNAPSHOTS).await?;
        let locations = BTreeSet::from_iter(files.iter().map(|it| it.location.to_string()));
        Ok(move |content: &str| locations.contains(&kept_location(content)))
    }

    /// A bucket deletes up to a thousand files with one request.
    pub async fn forget_disks(&self, files: &[DiskFile]) -> Result<(), StoreError> {
        self.check_writable()?;
        let paths = Vec::from_iter(files.iter().map(|it| Ok(Path::from(it.location()))));

        let mut deleted = self.objects.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.unwritable(error)),
            }
        }
        Ok(())
    }
}

/// Groups files by their Site.
pub fn by_site(files: impl IntoIterator<Item = DiskFile>) -> BTreeMap<String, Vec<DiskFile>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for file in files {
        groups.entry(file.site.clone()).or_default().push(file);
    }
    groups
}
