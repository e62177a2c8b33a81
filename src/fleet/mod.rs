//! Watches Sites, Apps, namespaces, PVCs, volumes, ServiceAccounts, their RBAC objects and DeletionPolicies.
//!
//! The results are cached in [`Rows`], which every reconcile reads and which determines what to
//! requeue. A stale cache only causes an extra reconcile, because writes are confirmed with live
//! reads where it matters (see `site::observe`).

pub mod approved;
pub mod facts;
pub mod index;
pub mod inventory;
pub mod rows;
pub mod table;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, RoleBinding};
use kube::api::{Api, PartialObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, controller::Controller};
use kube::{Resource, ResourceExt};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use self::index::{Requeue, Rows};
use self::rows::ClaimRow;
use self::rows::{AppRow, BindingRow, NamespaceRow, SiteRow};
use self::table::{Change, Table, WatchEvent};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::{Context, During, Result, Shutdown, events};
use crate::kinds::{App, DeletionPolicy, Site, names};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

/// Debounce delay: a Site waits for more App changes, and an App for more rollout steps.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// At startup, the Sites whose spec has changed get this much time before all others are queued.
const HEAD_START: Duration = Duration::from_millis(100);

/// How long to wait for the watch to deliver the controller's own write.
pub const OWN_WRITE_DELAY: Duration = Duration::from_secs(2);

type SiteRef = ObjectRef<DeserializeGuard<Site>>;
type AppRef = ObjectRef<DeserializeGuard<App>>;

#[derive(Clone)]
pub struct Fleet(Arc<Inner>);

struct Inner {
    rows: Mutex<Rows>,
    complete: watch::Sender<bool>,
    changed: watch::Sender<()>,
    sites: Store<DeserializeGuard<Site>>,
    site_queue: mpsc::UnboundedSender<SiteRef>,
    app_queue: mpsc::UnboundedSender<AppRef>,
    later: Mutex<HashSet<String>>,
}

pub struct Controllers {
    pub sites: Controller<DeserializeGuard<Site>>,
    pub apps: Controller<DeserializeGuard<App>>,
}

impl Fleet {
    pub fn start(ctx: &Context, down: &Shutdown) -> (Self, Controllers) {
        let (sites, site_writer) = reflector::store();
        let (apps, app_writer) = reflector::store();
        let (sites_again, site_requeues) = mpsc::unbounded();
        let (apps_again, app_requeues) = mpsc::unbounded();
        let fleet = Self(Arc::new(Inner {
            rows: Mutex::default(),
            complete: watch::Sender::new(false),
            changed: watch::Sender::new(()),
            sites: sites.clone(),
            site_queue: sites_again,
            app_queue: apps_again,
            later: Mutex::default(),
        }));
        let on_site = fleet.clone();
        let site_events = events::<DeserializeGuard<Site>>(Api::all(ctx.client.clone()), None)
            .reflect(site_writer)
            .inspect_ok(move |event| {
                let row = |site: &DeserializeGuard<Site>| {
                    Some((site.name_any(), SiteRow::of(site.0.as_ref().ok()?)))
                };
                on_site.apply(event, row, |rows| &mut rows.sites, Rows::site_changed);
            });
        let on_app = fleet.clone();
        let app_events = events::<DeserializeGuard<App>>(Api::all(ctx.client.clone()), None)
            .reflect(app_writer)
            .inspect_ok(move |event| {
                let row = |app: &DeserializeGuard<App>| {
                    Some((key(app), AppRow::of(app.0.as_ref().ok()?)))
                };
                on_app.apply(event, row, |rows| &mut rows.apps, Rows::app_changed);
            });
        let starting = fleet.clone();
        let changed_sites = site_events.applied_objects().try_filter(move |site| {
            let is_current = |it: &Site| {
                it.status
                    .as_ref()
                    .is_some_and(|status| status.observed_generation == it.metadata.generation)
            };
            std::future::ready(starting.is_synced() || !site.0.as_ref().is_ok_and(is_current))
        });
        let (later, stopped) = (fleet.clone(), down.clone());
        tokio::spawn(async move {
            tokio::select! { () = later.requeue_all_after_sync() => {}, () = stopped.wait() => {} }
        });
        let controllers = Controllers {
            sites: Controller::for_stream(changed_sites, sites).reconcile_on(site_requeues),
            apps: Controller::for_stream(app_events.applied_objects(), apps)
                .reconcile_on(app_requeues),
        };
        fleet.watch_related(ctx, down);
        (fleet, controllers)
    }

    fn is_synced(&self) -> bool {
        *self.0.complete.borrow()
    }

    async fn requeue_all_after_sync(&self) {
        self.wait_for_sync().await;
        tokio::time::sleep(HEAD_START).await;
        self.sites().iter().for_each(|site| self.requeue_site(&site.name_any()));
    }

    fn watch_related(&self, ctx: &Context, down: &Shutdown) {
        let all = || ctx.client.clone();
        let own = Some(format!("metadata.name={}", names::APP_ACCOUNT));
        self.spawn(
            events::<PartialObjectMeta<Namespace>>(Api::all(all()), None),
            down,
            |n| Some((n.name_any(), NamespaceRow::of(&n.metadata))),
            |rows| {
                rows.namespace_events += 1;
                &mut rows.namespaces
            },
            |rows, change| rows.namespace_changed(change),
        );
        self.spawn(
            events::<PartialObjectMeta<ServiceAccount>>(Api::all(all()), own.clone()),
            down,
            |a| Some((a.namespace()?, a.uid()?)),
            |rows| &mut rows.accounts,
            |rows, change| rows.account_changed(&change.key),
        );
        let fleet = self.clone();
        follow(
            None,
            events::<PartialObjectMeta<PersistentVolumeClaim>>(Api::all(all()), None),
            down,
            move |event| {
                fleet.apply(
                    &event,
                    |claim| claim.metadata.deletion_timestamp.as_ref().map(|_| (key(claim), ())),
                    |rows| &mut rows.terminating,
                    |rows, change| rows.claim_changed(&change.key),
                );
                fleet.apply(
                    &event,
                    |claim| Some((key(claim), ClaimRow::of(&claim.metadata))),
                    |rows| &mut rows.pvcs,
                    |_, _| Requeue::default(),
                );
            },
        );
        self.spawn(
            events::<PersistentVolume>(Api::all(all()), None),
            down,
            |volume| Some((volume.name_any(), Volume::of(&serde_json::json!(volume)))),
            |rows| &mut rows.volumes,
            Rows::volume_changed,
        );
        self.spawn(
            events::<RoleBinding>(Api::all(all()), own.clone()),
            down,
            |b| Some((b.namespace()?, BindingRow::of(b))),
            |rows| &mut rows.bindings,
            |rows, change| rows.account_changed(&change.key),
        );
        self.spawn(
            events::<PartialObjectMeta<ClusterRole>>(Api::all(all()), own),
            down,
            |role| Some((role.name_any(), ())),
            |rows| &mut rows.roles,
            |rows, _| rows.role_changed(),
        );
        self.spawn(
            events::<DeserializeGuard<DeletionPolicy>>(Api::all(all()), None),
            down,
            |policy| Some((policy.name_any(), policy.0.as_ref().ok().map(|it| it.spec.clone()))),
            |rows| &mut rows.policies,
            |rows, change| rows.policy_changed(&change.key),
        );
    }

    fn spawn<K, T>(
        &self,
        events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
        down: &Shutdown,
        row: impl Fn(&K) -> Option<(String, T)> + Send + Sync + 'static,
        table: impl Fn(&mut Rows) -> &mut Table<T> + Send + Sync + 'static,
        changed: impl Fn(&mut Rows, &Change<T>) -> Requeue + Send + Sync + 'static,
    ) where
        K: Send + 'static,
        T: Clone + PartialEq + Send + 'static,
    {
        let fleet = self.clone();
        follow(None, events, down, move |event| fleet.apply(&event, &row, &table, &changed));
    }

    /// Applies a watch event to the cache, and requeues the affected Sites and Apps.
    fn apply<K, T: Clone + PartialEq>(
        &self,
        event: &Event<K>,
        row: impl Fn(&K) -> Option<(String, T)>,
        table: impl Fn(&mut Rows) -> &mut Table<T>,
        changed: impl Fn(&mut Rows, &Change<T>) -> Requeue,
    ) {
        let update = match event {
            Event::Init => Some(WatchEvent::ListBegins),
            Event::InitApply(object) => row(object).map(|(key, row)| WatchEvent::Listed(key, row)),
            Event::InitDone => Some(WatchEvent::ListEnds),
            Event::Apply(object) => row(object).map(|(key, row)| WatchEvent::Changed(key, row)),
            Event::Delete(object) => row(object).map(|(key, _)| WatchEvent::Gone(key)),
        };
        let Some(update) = update else { return };
        let requeue: Vec<Requeue> = {
            let mut rows = self.rows();
            let changes = table(&mut rows).apply(update);
            let mut requeue: Vec<_> =
                changes.iter().map(|change| changed(&mut rows, change)).collect();
            if !self.is_synced() {
                requeue.iter_mut().for_each(|it| (it.sites, it.sites_later) = Default::default());
            }
            if rows.is_complete() {
                self.0.complete.send_if_modified(|complete| !std::mem::replace(complete, true));
            }
            requeue
        };
        self.0.changed.send_replace(());
        for requeue in requeue {
            self.requeue(requeue);
        }
    }

    pub fn requeue(&self, requeue: Requeue) {
        for site in requeue.sites {
            let _ = self.0.site_queue.unbounded_send(ObjectRef::new(&site));
        }
        for (namespace, name) in requeue.apps {
            self.requeue_app(&namespace, &name);
        }
        for site in requeue.sites_later {
            let fleet = self.clone();
            self.debounce(format!("Site {site}"), move || fleet.requeue_site(&site));
        }
    }

    /// Requeues an App after a short delay, because similar changes are likely to follow.
    pub fn requeue_app_later(&self, namespace: &str, name: &str) {
        let (fleet, namespace, name) = (self.clone(), namespace.to_owned(), name.to_owned());
        self.debounce(format!("App {namespace}/{name}"), move || {
            fleet.requeue_app(&namespace, &name)
        });
    }

    fn debounce(&self, key: String, requeue: impl FnOnce() + Send + 'static) {
        if self.0.later.lock().insert(key.clone()) {
            let fleet = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(DEBOUNCE).await;
                fleet.0.later.lock().remove(&key);
                requeue();
            });
        }
    }

    pub fn requeue_site(&self, name: &str) {
        let _ = self.0.site_queue.unbounded_send(ObjectRef::new(name));
    }

    pub fn requeue_app(&self, namespace: &str, name: &str) {
        let _ = self.0.app_queue.unbounded_send(ObjectRef::new(name).within(namespace));
    }

    /// Locks the cache. Do not hold the guard across an await.
    pub fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.rows.lock()
    }

    pub fn site(&self, name: &str) -> Option<Site> {
        self.shared_site(name)?.0.as_ref().ok().cloned()
    }

    pub fn shared_site(&self, name: &str) -> Option<Arc<DeserializeGuard<Site>>> {
        self.0.sites.get(&ObjectRef::new(name))
    }

    /// Signals every watch event.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    pub fn sites(&self) -> Vec<Arc<DeserializeGuard<Site>>> {
        self.0.sites.state()
    }

    /// Waits until all watches have synced. Before that, a missing object means nothing.
    pub async fn wait_for_sync(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.0.complete.subscribe().wait_for(|complete| *complete).await;
    }
}

/// Passes watch events to `handle` until shutdown. `kind` identifies the watch in logs.
pub fn follow<K: Send + 'static>(
    kind: Option<String>,
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
    down: &Shutdown,
    handle: impl Fn(Event<K>) + Send + 'static,
) {
    let down = down.clone();
    tokio::spawn(async move {
        let watch = events.for_each(move |event| {
            match event {
                Ok(event) => handle(event),
                Err(error) => tracing::warn!(kind, %error, "a watch failed; restarting it"),
            }
            futures::future::ready(())
        });
        tokio::select! { () = watch => {}, () = down.wait() => {} }
    });
}

pub async fn read_namespace(ctx: &Context, name: &str) -> Result<Option<NamespaceRow>> {
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let live = api.get_metadata_opt(name).await.during(format!("read namespace {name}"))?;
    Ok(live.map(|live| NamespaceRow::of(&live.metadata)))
}

fn key<K: Resource>(object: &K) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}
