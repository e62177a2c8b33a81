//! What the watches and Alertmanager tell the loop that judges tenants, and a way to wait for that loop.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::request_path::{Link, link_of};
use crate::kinds::TenantAlert;

/// After this time, a Restore reports that it waits for a verdict, and asks again.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The places in which a verdict may have changed.
#[derive(Debug, Default)]
pub struct Disturbed {
    pub is_everywhere: bool,
    pub namespaces: HashSet<String>,
}

#[derive(Default)]
pub struct TenantSignals {
    disturbed: Mutex<Disturbed>,
    /// The hashes of the objects that a Pod has needed. Other Secrets and ConfigMaps may change all the time.
    needed: Mutex<HashSet<u64>>,
    hasher: RandomState,
    /// By the name of the Site. Unset until the Alertmanagers were asked.
    pub alerts: Mutex<Option<HashMap<String, TenantAlert>>>,
    /// How often a current verdict was asked for.
    pub asked: watch::Sender<u64>,
    /// How many of those requests are answered.
    pub answered: watch::Sender<u64>,
}

impl TenantSignals {
    /// Takes an object from a watch. `is_update` is false for a creation or a deletion.
    pub fn notice(&self, live: &Value, is_update: bool) {
        let Some(key) = ObjectKey::of(live) else { return };
        let matters = match link_of(&key.group, &key.kind) {
            None => false,
            Some(Link::Need) => self.needed.lock().contains(&self.hasher.hash_one(&key)),
            Some(Link::Autoscaler) => !is_update,
            Some(Link::Route | Link::Service | Link::Workload) => true,
        };
        if matters {
            self.disturbed.lock().namespaces.extend(key.namespace);
        }
    }

    /// Says that a watch may have missed events.
    pub fn disturb_all(&self) {
        self.disturbed.lock().is_everywhere = true;
    }

    pub fn take_disturbed(&self) -> Disturbed {
        std::mem::take(&mut self.disturbed.lock())
    }

    pub fn watch_need(&self, key: &ObjectKey) {
        self.needed.lock().insert(self.hasher.hash_one(key));
    }

    /// Waits until the Sites have the verdicts on everything that has happened before this call. Returns false
    /// if that takes too long.
    pub async fn settled(&self) -> bool {
        if self.asked.receiver_count() == 0 {
            return true;
        }
        self.asked.send_modify(|count| *count += 1);
        let own = *self.asked.borrow();

        let mut answered = self.answered.subscribe();
        tokio::time::timeout(MAX_WAIT, answered.wait_for(|count| *count >= own)).await.is_ok()
    }
}
