//! Reads the catalogue and archives for I6, as `docs/internals/file-formats.md` specifies them. Uses none
//! of the operator's code.

use std::fs;
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use serde_json::Value;

use super::{text, time};
use crate::support::checks::{self, archive};

/// A backup in the store, identified by its catalogue entry.
pub struct Archive {
    pub entry: Value,
    /// When the entry was written, which happens after the archive has been read back.
    pub catalogued_at: DateTime<Utc>,
    store: PathBuf,
}

impl Archive {
    /// Lists the backups of all Sites. A missing store has none.
    pub fn all(store: &Path) -> Vec<Self> {
        let list =
            |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path());
        let files = list(&store.join("sites")).flat_map(|site| list(&site).collect::<Vec<_>>());
        let entries = files.filter(|file| file.extension().is_some_and(|end| end == "json"));
        entries.filter_map(|file| Self::from_entry(store, &file)).collect()
    }

    fn from_entry(store: &Path, entry: &Path) -> Option<Self> {
        let catalogued_at = fs::metadata(entry).and_then(|file| file.modified()).ok()?.into();
        let entry: Value = serde_json::from_slice(&fs::read(entry).ok()?).ok()?;
        Some(Self { entry, catalogued_at, store: store.to_owned() })
    }

    /// The `keepUntilTime` of the catalogue entry.
    pub fn kept_until(&self) -> Option<DateTime<Utc>> {
        time(&self.entry["keepUntilTime"])
    }

    /// Reads the whole archive with the age identities of the running operator.
    ///
    /// # Errors
    /// The archive is unreadable or does not match its catalogue entry.
    pub fn check(&self) -> Result<(), String> {
        let keys = checks::identities(&self.store);
        let read = archive::Archive::read(&self.store, text(&self.entry["location"]), &keys);
        let read = read.map_err(|error| error.to_string())?;
        archive::compare("site", &read.header["site"], &self.entry["site"])?;
        archive::compare("root digest", &read.manifest["rootDigest"], &self.entry["digest"])
    }
}
