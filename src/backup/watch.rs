//! Watches Backups.
//!
//! Most Backups have finished, typically three for each Site. They are reconciled only after a user
//! changes them, so only a small summary of each is cached.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;

use futures::TryStreamExt;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::Event;
use kube::runtime::{Controller, WatchStreamExt, reflector};
use kube::{Api, Client, ResourceExt};
use parking_lot::{Mutex, MutexGuard};

use super::retention::is_pending;
use crate::cluster::events;
use crate::kinds::{Backup, BackupPurpose, Time};

type Watched = DeserializeGuard<Backup>;

/// The summary of a finished Backup.
#[derive(Clone, Debug)]
pub struct Ended {
    pub name: String,
    pub uid: Option<String>,
    pub created: Option<Time>,
    pub verified: bool,
    pub is_safety: bool,
    pub purpose: BackupPurpose,
}

impl Ended {
    pub fn of(backup: &Backup) -> Option<Self> {
        backup.has_ended().then(|| Self {
            name: backup.name_any(),
            uid: backup.uid(),
            created: backup.metadata.creation_timestamp.as_ref().map(Time::from),
            verified: backup.is_verified(),
            is_safety: backup.is_safety(),
            purpose: backup.spec.purpose,
        })
    }
}

/// The finished Backups, by Site name.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Rows>>);

#[derive(Default)]
struct Rows {
    sites: HashMap<String, Vec<Ended>>,
    grown: HashSet<String>,
}

impl History {
    /// Returns the history of each Site for which a Backup has finished since the last call.
    pub fn take_grown(&self) -> Vec<Vec<Ended>> {
        let Rows { sites, grown } = &mut *self.rows();
        grown.drain().filter_map(|site| sites.get(&site).cloned()).collect()
    }

    /// Updates the history, and returns the event for the cache of Backups that need reconciling.
    fn apply(&self, event: Event<Watched>) -> Option<Event<Watched>> {
        let mut rows = self.rows();
        match &event {
            Event::Init => rows.sites.clear(),
            Event::InitApply(DeserializeGuard(Ok(backup))) if backup.has_ended() => {
                rows.set(backup, Ended::of(backup));
                if !is_pending(backup) {
                    return None;
                }
            }
            Event::Apply(DeserializeGuard(Ok(backup))) if backup.has_ended() => {
                rows.set(backup, Ended::of(backup));
                rows.grown.insert(backup.spec.site_ref.name.clone());
                if !is_pending(backup) {
                    return Some(Event::Delete(DeserializeGuard(Ok(backup.clone()))));
                }
            }
            Event::Delete(DeserializeGuard(Ok(backup))) => rows.set(backup, None),
            _ => {}
        }
        Some(event)
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock()
    }
}

impl Rows {
    fn set(&mut self, backup: &Backup, row: Option<Ended>) {
        let (site, name) = (&backup.spec.site_ref.name, backup.name_any());
        let mut all = self.sites.remove(site).unwrap_or_default();
        all.retain(|other| other.name != name);
        all.extend(row);
        if !all.is_empty() {
            self.sites.insert(site.clone(), all);
        }
    }
}

/// Returns the controller for unfinished Backups, and the history of finished ones.
pub fn start(client: &Client) -> (Controller<Watched>, History) {
    let ((open, writer), history) = (reflector::store(), History::default());
    let rows = history.clone();
    let all = events(Api::all(client.clone()), None);
    let changed = all.try_filter_map(move |event| ready(Ok(rows.apply(event))));
    (Controller::for_stream(changed.reflect(writer).applied_objects(), open), history)
}
