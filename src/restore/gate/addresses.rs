//! Finds the routes of the whole cluster that answer for an address.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::Mutex;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::pages::{Freshness, for_each};
use crate::cluster::objects::request_path::{ROUTES, addresses_of};
use crate::cluster::{Context, Error, Result};

/// The Sites of one Restore share a list for this long.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The routes by their addresses.
#[derive(Default)]
pub struct Holders(HashMap<String, Vec<ObjectKey>>);

impl Holders {
    pub fn add(&mut self, route: &Value) {
        let Some(key) = ObjectKey::of(route) else { return };
        for address in addresses_of(&key, route) {
            self.0.entry(address).or_default().push(key.clone());
        }
    }

    /// Returns a route outside these namespaces, unless the tenant shares the address already.
    pub fn foreign(&self, address: &str, own: &BTreeSet<String>) -> Option<&ObjectKey> {
        let all = self.0.get(address)?;
        let is_own = |key: &ObjectKey| key.namespace.iter().any(|it| own.contains(it));
        all.first().filter(|_| !all.iter().any(is_own))
    }
}

#[derive(Clone, Default)]
pub struct Addresses(Arc<Mutex<Option<Listed>>>);

struct Listed {
    at: Instant,
    holders: Arc<Holders>,
}

impl Addresses {
    /// Leaves out the routes that the operator has created since this time, whose tenants have shared them before.
    pub async fn holders(&self, ctx: &Context, since: &str) -> Result<Arc<Holders>> {
        let mut last = self.0.lock().await;
        if let Some(listed) = last.as_ref().filter(|it| it.at.elapsed() < MAX_AGE) {
            return Ok(listed.holders.clone());
        }

        let mut holders = Holders::default();
        for (group, kind) in ROUTES {
            let Some(kind) = ctx.kind_of(&ObjectKey::new(group, kind, None, "")).await? else {
                continue;
            };
            let mut add = |route: Value| {
                if !created_by_us(&route, since) && route["metadata"]["deletionTimestamp"].is_null()
                {
                    holders.add(&route);
                }
            };
            let listed = for_each(&ctx.client, &kind, None, Freshness::Live, &mut add).await;
            listed.map_err(|error| Error::other("list the routes of the cluster", error))?;
        }

        let holders = Arc::new(holders);
        *last = Some(Listed { at: Instant::now(), holders: holders.clone() });
        Ok(holders)
    }
}
