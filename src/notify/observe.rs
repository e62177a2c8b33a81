//! Watches the objects that notifications and pages depend on. To save memory, only Notifiers are
//! watched until one exists or pages are enabled.

use std::collections::HashMap;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::PartialObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt;
use kube::runtime::reflector::{self, Store as Reflected};
use kube::runtime::watcher::Event;
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::facts::{Facts, Parsed, SiteRow, contacts};
use crate::cluster::{Context, events};
use crate::kinds::check::is_scratch;
use crate::kinds::{
    Contact, DeletionRequest, EntityPhase, Notifier, PlanBackup, PlanEntity, Restore, RestoreDrill,
    Site,
};
use crate::store::Store;

/// How often to check for pending notifications.
pub const TICK: Duration = Duration::from_secs(1);

const MAX_CONCURRENT_READS: usize = 16;

type Cache<K> = Reflected<DeserializeGuard<K>>;

/// A summary of each object of one kind, keyed by name.
struct Rows<T> {
    rows: Arc<Mutex<Arc<HashMap<String, T>>>>,
    synced: watch::Receiver<bool>,
}

pub struct Watches {
    requests: Cache<DeletionRequest>,
    drills: Cache<RestoreDrill>,
    notifiers: Cache<Notifier>,
    sites: Rows<SiteRow>,
    restores: Rows<String>,
    deleted: Arc<Mutex<HashMap<String, Arc<[Contact]>>>>,
    /// Dropping the set stops the watches.
    _tasks: JoinSet<()>,
}

impl Watches {
    /// Waits until a Notifier exists or pages are enabled, and then until all caches are synced.
    pub async fn start(ctx: &Context, store: &Store, has_pages: bool) -> Self {
        let (mut tasks, client) = (JoinSet::new(), &ctx.client);
        let notifiers: Cache<Notifier> = watch_all(&mut tasks, Api::all(client.clone()));
        while notifiers.wait_until_ready().await.is_err() || notifiers.is_empty() && !has_pages {
            tokio::time::sleep(TICK).await;
        }
        let deleted: Arc<Mutex<HashMap<String, Arc<[Contact]>>>> = Arc::default();
        let removed = deleted.clone();
        let sites = rows(
            &mut tasks,
            Api::<DeserializeGuard<Site>>::all(client.clone()),
            |site| site.0.as_ref().ok().filter(|it| !is_scratch(it)).map(SiteRow::new),
            move |row: SiteRow| {
                // Keep the contacts, so that the tenant can be notified of the deletion.
                removed.lock().insert(row.uid, row.contacts);
            },
        );
        let restores = rows(
            &mut tasks,
            Api::<PartialObjectMeta<Restore>>::all(client.clone()),
            |r| r.uid(),
            drop,
        );
        let watches = Self {
            requests: watch_all(&mut tasks, Api::all(client.clone())),
            drills: watch_all(&mut tasks, Api::all(client.clone())),
            notifiers,
            sites,
            restores,
            deleted,
            _tasks: tasks,
        };
        watches.wait_until_synced().await;
        watches.load_purged_contacts(store).await;
        watches
    }

    async fn wait_until_synced(&self) {
        // These fail only if a watch has stopped, which happens at shutdown.
        let _ = self.requests.wait_until_ready().await;
        let _ = self.drills.wait_until_ready().await;
        let _ = self.sites.synced.clone().wait_for(|synced| *synced).await;
        let _ = self.restores.synced.clone().wait_for(|synced| *synced).await;
    }

    /// Loads the contacts of Sites that were purged before this process started from their backups.
    async fn load_purged_contacts(&self, store: &Store) {
        let facts = self.facts(None);
        let plans = facts.requests.iter().filter_map(|r| r.status.as_ref()?.plan.as_ref());
        let purged = plans.flat_map(|plan| &plan.entities).filter_map(|entity| {
            let backup = entity.backup.as_ref().filter(|_| entity.phase == EntityPhase::Purged)?;
            Some((entity, backup))
        });
        let read = |(entity, backup): (&PlanEntity, &PlanBackup)| {
            let (uid, name, location) =
                (entity.uid.clone(), entity.name.clone(), backup.location.clone());
            async move {
                let found = async {
                    match store.entry_of(&location).await? {
                        Some(entry) => store.tenant_of(&entry).await,
                        None => Ok(None),
                    }
                };
                match found.await {
                    Ok(Some(tenant)) => {
                        let mut deleted = self.deleted.lock();
                        deleted.insert(uid, contacts(&tenant));
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(site = name, %error, "cannot read the contacts of a purged Site from its backup");
                    }
                }
            }
        };
        let reads: Vec<_> = purged.map(read).collect();
        stream::iter(reads).buffer_unordered(MAX_CONCURRENT_READS).collect::<()>().await;
    }

    pub fn facts(&self, guard: Option<Vec<String>>) -> Facts {
        Facts {
            requests: parsed(&self.requests),
            drills: parsed(&self.drills),
            notifiers: parsed(&self.notifiers),
            sites: self.sites.snapshot(),
            restores: self.restores.snapshot(),
            deleted: self.deleted.lock().clone(),
            guard,
            trip: None,
        }
    }
}

/// Skips invalid objects. Their own controllers report them.
fn parsed<K>(cache: &Cache<K>) -> Vec<Parsed<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    cache.state().into_iter().filter_map(Parsed::new).collect()
}

fn watch_all<K>(tasks: &mut JoinSet<()>, api: Api<DeserializeGuard<K>>) -> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let (cache, writer) = reflector::store();
    tasks.spawn(events(api, None).reflect(writer).for_each(|_| ready(())));
    cache
}

impl<T> Rows<T> {
    fn snapshot(&self) -> Arc<HashMap<String, T>> {
        self.rows.lock().clone()
    }
}

/// Maintains a row for each object, and calls `deleted` with the row of each deleted object.
fn rows<K, T>(
    tasks: &mut JoinSet<()>,
    api: Api<K>,
    row: fn(&K) -> Option<T>,
    deleted: impl Fn(T) + Send + 'static,
) -> Rows<T>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
{
    let rows: Arc<Mutex<Arc<HashMap<String, T>>>> = Arc::default();
    let (synced_sender, synced) = watch::channel(false);
    let (shared, mut listed) = (rows.clone(), HashMap::new());
    tasks.spawn(events(api, None).for_each(move |event| {
        let mut rows = shared.lock();
        // Clones the map only while a snapshot of it is in use.
        let rows = Arc::make_mut(&mut rows);
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(object)) => {
                listed.extend(row(&object).map(|row| (object.name_any(), row)));
            }
            Ok(Event::InitDone) => {
                let before = std::mem::replace(rows, std::mem::take(&mut listed));
                let removed = before.into_iter().filter(|(name, _)| !rows.contains_key(name));
                removed.for_each(|(_, row)| deleted(row));
                synced_sender.send_replace(true);
            }
            Ok(Event::Apply(object)) => {
                rows.extend(row(&object).map(|row| (object.name_any(), row)));
            }
            Ok(Event::Delete(object)) => {
                rows.remove(&object.name_any()).into_iter().for_each(&deleted)
            }
            Err(error) => tracing::debug!(%error, "watch failed; restarting it"),
        }
        ready(())
    }));
    Rows { rows, synced }
}
