//! The Backups of each Site, as the Backup controller's watch has seen them.

use std::collections::{HashMap, HashSet};

use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::Event;

use crate::cluster::objects::ended_backup::Ended;
use crate::kinds::{Backup, names};

#[derive(Default)]
pub struct BackupIndex {
    /// The finished Backups, by Site name.
    ended: HashMap<String, Vec<Ended>>,
    /// The Site of each unfinished Backup.
    open: HashMap<String, String>,
    /// Those of them that are backups on change.
    on_change: HashSet<String>,
    /// Those of them that are safety backups.
    safety: HashSet<String>,
    grown: HashSet<String>,
    is_complete: bool,
}

impl BackupIndex {
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn ended(&self, site: &str) -> &[Ended] {
        self.ended.get(site).map_or(&[], Vec::as_slice)
    }

    /// Returns the Sites that have an unfinished Backup.
    pub fn busy_sites(&self) -> HashSet<&str> {
        self.open.values().map(String::as_str).collect()
    }

    /// Returns the names of a Site's unfinished Backups.
    pub fn open_of(&self, site: &str) -> Vec<String> {
        self.open.iter().filter(|(_, of)| *of == site).map(|(name, _)| name.clone()).collect()
    }

    pub fn is_saving_changes(&self, site: &str) -> bool {
        self.on_change.iter().any(|backup| self.open.get(backup).is_some_and(|it| it == site))
    }

    /// Whether a Site has an unfinished Backup that restores may soon use by default.
    pub fn awaits_default(&self, site: &str) -> bool {
        self.open.iter().any(|(backup, of)| of == site && !self.safety.contains(backup))
    }

    /// Returns the Sites for which a Backup has finished since the last call.
    pub fn take_grown(&mut self) -> HashSet<String> {
        std::mem::take(&mut self.grown)
    }

    pub fn apply(&mut self, event: &Event<DeserializeGuard<Backup>>) {
        match event {
            Event::Init => {
                *self = Self { grown: std::mem::take(&mut self.grown), ..Self::default() }
            }
            Event::InitDone => self.is_complete = true,
            Event::InitApply(DeserializeGuard(Ok(backup))) => self.insert(backup),
            Event::Apply(DeserializeGuard(Ok(backup))) => {
                self.insert(backup);
                if backup.has_ended() {
                    self.grown.insert(backup.spec.site_ref.name.clone());
                }
            }
            Event::Delete(DeserializeGuard(Ok(backup))) => self.remove(backup),
            _ => {}
        }
    }

    fn insert(&mut self, backup: &Backup) {
        self.remove(backup);
        let site = backup.spec.site_ref.name.clone();
        match Ended::of(backup) {
            Some(row) => {
                let rows = self.ended.entry(site).or_default();
                rows.reserve_exact(1);
                rows.push(row);
            }
            None => {
                self.open.insert(backup.name_any(), site);
                if backup.labels().contains_key(names::LABEL_ON_CHANGE) {
                    self.on_change.insert(backup.name_any());
                }
                if backup.is_safety() {
                    self.safety.insert(backup.name_any());
                }
            }
        }
    }

    fn remove(&mut self, backup: &Backup) {
        let name = backup.name_any();
        self.open.remove(&name);
        self.on_change.remove(&name);
        self.safety.remove(&name);

        let site = &backup.spec.site_ref.name;
        let Some(rows) = self.ended.get_mut(site) else { return };
        rows.retain(|row| row.name != name);
        if rows.is_empty() {
            self.ended.remove(site);
        }
    }
}
