//! The archives of deleted and changed objects, in `sites/<id>/bin/`. They have no catalogue entry, so their names say when they expire.

use object_store::path::Path;
use serde_json::Value;

use super::archive::format::{Entry, FORMAT, Header, Identity};
use super::backend::Store;
use super::error::StoreError;
use super::layout::{self, ARCHIVE_SUFFIX};
use crate::cluster::objects::site_objects::FullObject;
use crate::kinds::Time;

/// The objects that one Restore brings back.
pub const UNDO: &str = "undo";
/// Objects that were deleted within one second, in their last state.
pub const JOURNAL: &str = "journal";
/// Objects that were created within one second. Those that a Restore has created have no content.
pub const CREATIONS: &str = "creations";
/// Objects that were changed within one second, in their previous state.
pub const CHANGES: &str = "changes";
/// Like [`CHANGES`], for objects that Reprieve itself has overwritten.
pub const REPAIRS: &str = "repairs";
/// The events that an undo has reversed while later ones were hiding them. Its only object is the Site.
pub const REVERSAL: &str = "reversal";
/// Like [`CHANGES`], for objects whose next changes are not recorded, because they change too often.
pub const BUSY: &str = "busy";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BinFile {
    pub location: String,
    pub time: Time,
    pub expiry: Time,
    pub site_uid: String,
    pub content: String,
    pub size: u64,
}

impl BinFile {
    /// Returns a location that sorts after the earlier ones of the same `time`.
    pub fn new_location(site: &Identity, content: &str, time: Time, keep_seconds: i64) -> String {
        let (directory, uid) = (layout::site_directory(&site.id), layout::segment(&site.uid));
        let (time, written) = (time.utc().timestamp(), chrono::Utc::now().timestamp_micros());
        format!("{directory}/bin/{time}.{written}.{keep_seconds}.{uid}.{content}{ARCHIVE_SUFFIX}")
    }

    fn parse(location: &str, size: u64) -> Option<Self> {
        let name = location.strip_suffix(ARCHIVE_SUFFIX)?.rsplit('/').next()?;
        let [time, _, keep, uid, content] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        let time = Time::from(chrono::DateTime::from_timestamp(time.parse().ok()?, 0)?);
        Some(Self {
            location: location.to_owned(),
            time,
            expiry: time.plus_seconds(keep.parse().ok()?),
            site_uid: uid.to_owned(),
            content: content.to_owned(),
            size,
        })
    }
}

pub fn header(site: &Identity, name: &str, time: Time) -> Header {
    Header {
        format: FORMAT.to_owned(),
        backup: name.to_owned(),
        site: site.clone(),
        time,
        resource_version: None,
    }
}

/// Returns an object as it was before its deletion began.
pub fn entry_of(mut live: Value) -> Option<Entry> {
    live["metadata"].as_object_mut()?.retain(|field, _| !field.starts_with("deletion"));
    FullObject::of(live, false).ok().map(Entry::from)
}

impl Store {
    /// Lists the files in the bin of a Site's directory, oldest first.
    pub async fn bin_files(&self, directory: &str) -> Result<Vec<BinFile>, StoreError> {
        let files = self.list(&format!("{directory}/bin")).await?;
        let mut files: Vec<_> =
            files.iter().filter_map(|it| BinFile::parse(it.location.as_ref(), it.size)).collect();
        files.sort_by(|a, b| a.location.cmp(&b.location));
        Ok(files)
    }

    pub async fn delete_bin_file(&self, file: &BinFile) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(file.location.as_str())).await
    }
}
