//! The expected state of each tenant, in the cluster and in the store.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use serde_json::Value;

use crate::support::checks::archive::Archive;
use crate::support::checks::keys::Keys;
use crate::support::checks::{UnnoticedDamage, text};

pub const KINDS: [&str; 2] = ["ConfigMap", "Secret"];
/// The name prefix of the objects in the model.
pub const PREFIX: &str = "data-";

/// The content of a tenant's ConfigMaps and Secrets, by `Kind/name`.
pub type Objects = BTreeMap<String, String>;

pub struct Tenant {
    /// The name of the Site and of its namespace.
    pub name: String,
    pub id: String,
    /// The start of each value that this tenant writes.
    pub marker: String,
    /// The archives that no restore may choose: safety backups, and those of earlier tenants.
    pub foreign: Vec<String>,
    pub state: State,
    /// Empty unless the Site is intact.
    pub objects: Objects,
    /// Oldest first.
    pub backups: Vec<StoredBackup>,
    pub damage: Vec<Damage>,
}

#[derive(Clone, Debug)]
pub enum State {
    Intact,
    NamespaceLost,
    Purged(Purge),
}

#[derive(Clone)]
pub struct Purge {
    pub request: String,
    pub at_hold: StoredBackup,
    pub at_purge: Objects,
}

impl Purge {
    pub fn has_pruned_objects(&self) -> bool {
        self.at_hold.objects != self.at_purge
    }
}

impl std::fmt::Debug for Purge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.request)
    }
}

/// A backup as it was when it first appeared in the store.
#[derive(Clone, Debug)]
pub struct StoredBackup {
    pub location: String,
    pub time: DateTime<Utc>,
    pub site_uid: String,
    /// The number of archived objects, including those outside of the model.
    pub count: u64,
    pub namespaces: usize,
    pub objects: Objects,
}

/// An archive that the test has removed or truncated.
pub struct Damage {
    pub file: PathBuf,
    pub original: Vec<u8>,
    /// Set as long as the operator has had no reason to read the file.
    pub unnoticed: Option<UnnoticedDamage>,
}

impl Tenant {
    /// Records the backups that are new in the catalogue. Each must be readable with the current keys.
    pub fn scan_catalogue(&mut self, store: &Path, keys: &Keys) {
        for file in fs::read_dir(store.join("sites").join(&self.id)).expect("the Site's directory")
        {
            let file = file.expect("a directory entry").path();
            if file.extension().is_none_or(|extension| extension != "json") {
                continue;
            }
            let entry = fs::read(&file).expect("a catalogue entry");
            let entry: Value = serde_json::from_slice(&entry).unwrap_or_default();
            let location = text(&entry["location"]);
            let is_new = self.backups.iter().all(|known| known.location != location)
                && self.foreign.iter().all(|known| known != location);
            if is_new && text(&entry["format"]).starts_with("reprieve.dev/catalogue/") {
                let backup = StoredBackup::read(store, location, keys);
                match entry["safety"].is_null() {
                    true => self.backups.push(backup),
                    false => self.foreign.push(backup.location),
                }
            }
        }
        self.backups.sort_by_key(|backup| backup.time);
    }

    pub fn newest_backup(&self) -> &StoredBackup {
        self.backups.last().expect("every Site is backed up at the start")
    }

    /// Ends the exemption of the damaged files that match, because the operator must have read them.
    pub fn mark_noticed(&mut self, matches: impl Fn(&Path) -> bool) {
        for damage in self.damage.iter_mut().filter(|damage| matches(&damage.file)) {
            drop(damage.unnoticed.take());
        }
    }
}

impl StoredBackup {
    #[track_caller]
    pub fn read(store: &Path, location: &str, keys: &Keys) -> Self {
        let archive = Archive::read(store, location, keys);
        let archive =
            archive.unwrap_or_else(|error| panic!("expected a readable archive: {error}"));
        Self {
            location: location.to_owned(),
            time: text(&archive.header["time"]).parse().expect("the time of the backup"),
            site_uid: text(&archive.header["site"]["uid"]).to_owned(),
            count: archive.manifest["count"].as_u64().expect("the number of objects"),
            namespaces: archive
                .objects
                .iter()
                .filter(|it| it.object["kind"] == "Namespace")
                .count(),
            objects: modelled(archive.objects.iter().map(|archived| &archived.object)),
        }
    }
}

/// Picks the objects that the model covers.
pub fn modelled<'a>(all: impl Iterator<Item = &'a Value>) -> Objects {
    let entry = |object: &Value| {
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        let content = text(&object["data"]["value"]).to_owned();
        (KINDS.contains(&kind) && name.starts_with(PREFIX))
            .then(|| (format!("{kind}/{name}"), content))
    };
    all.filter_map(entry).collect()
}

/// The objects after a restore from `backup`. A restore overwrites nothing that exists.
pub fn merged(existing: &Objects, backup: &Objects) -> Objects {
    backup.iter().chain(existing).map(|(key, content)| (key.clone(), content.clone())).collect()
}
