//! The watches of the room: Sites, Apps, namespaces, accounts, policies. What they tell is kept in
//! [`Rows`], which every reconciliation reads, and which says who has to look again. Being late
//! costs a repetition; what is written is decided on live reads where it matters (see `observe`).

pub mod index;
pub mod rows;
pub mod table;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::channel::mpsc;
use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, RoleBinding};
use kube::api::{Api, PartialObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, controller::Controller};
use kube::{Resource, ResourceExt};
use tokio::sync::watch;

use self::index::{Requeue, Rows};
use self::rows::{AppRow, BindingRow, NamespaceRow, SiteRow};
use self::table::{Change, Table, WatchEvent};
use crate::api::{App, DeletionPolicy, Site, names};
use crate::cluster::{Context, Shutdown, events};

/// How long a Site waits for more Apps to change, and an App for more steps of a rollout.
const LATER: Duration = Duration::from_secs(1);
/// How long to wait for the event of one's own write.
pub(super) const OWN_WRITE: Duration = Duration::from_secs(2);

type SiteRef = ObjectRef<DeserializeGuard<Site>>;
type AppRef = ObjectRef<DeserializeGuard<App>>;

#[derive(Clone)]
pub struct Fleet(Arc<Inner>);

struct Inner {
    rows: Mutex<Rows>,
    complete: watch::Sender<bool>,
    sites: Store<DeserializeGuard<Site>>,
    sites_again: mpsc::UnboundedSender<SiteRef>,
    apps_again: mpsc::UnboundedSender<AppRef>,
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
        let (sites_again, sites_asked) = mpsc::unbounded();
        let (apps_again, apps_asked) = mpsc::unbounded();
        let fleet = Self(Arc::new(Inner {
            rows: Mutex::default(),
            complete: watch::Sender::new(false),
            sites: sites.clone(),
            sites_again,
            apps_again,
            later: Mutex::default(),
        }));
        let on_site = fleet.clone();
        let site_events = events::<DeserializeGuard<Site>>(Api::all(ctx.client.clone()), None)
            .reflect(site_writer)
            .inspect_ok(move |event| {
                let row = |site: &DeserializeGuard<Site>| {
                    Some((site.name_any(), SiteRow::of(site.0.as_ref().ok()?)))
                };
                on_site.take(event, row, |rows| &mut rows.sites, Rows::site_changed);
            });
        let on_app = fleet.clone();
        let app_events = events::<DeserializeGuard<App>>(Api::all(ctx.client.clone()), None)
            .reflect(app_writer)
            .inspect_ok(move |event| {
                let row = |app: &DeserializeGuard<App>| {
                    Some((key(app), AppRow::of(app.0.as_ref().ok()?)))
                };
                on_app.take(event, row, |rows| &mut rows.apps, Rows::app_changed);
            });
        let controllers = Controllers {
            sites: Controller::for_stream(site_events.applied_objects(), sites)
                .reconcile_on(sites_asked),
            apps: Controller::for_stream(app_events.applied_objects(), apps)
                .reconcile_on(apps_asked),
        };
        fleet.watch_the_rest(ctx, down);
        (fleet, controllers)
    }

    fn watch_the_rest(&self, ctx: &Context, down: &Shutdown) {
        let all = || ctx.client.clone();
        let own = Some(format!("metadata.name={}", names::APP_ACCOUNT));
        self.spawn(
            events::<PartialObjectMeta<Namespace>>(Api::all(all()), None),
            down,
            |n| Some((n.name_any(), NamespaceRow::of(&n.metadata))),
            |rows| &mut rows.namespaces,
            |rows, change| rows.namespace_changed(change),
        );
        self.spawn(
            events::<PartialObjectMeta<ServiceAccount>>(Api::all(all()), own.clone()),
            down,
            |a| Some((a.namespace()?, a.uid()?)),
            |rows| &mut rows.accounts,
            |rows, change| rows.account_changed(&change.key),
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
            |policy| {
                let max_age = policy.0.as_ref().ok().and_then(|it| it.spec.backup.max_age_seconds);
                Some((policy.name_any(), max_age))
            },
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
        follow(None, events, down, move |event| fleet.take(&event, &row, &table, &changed));
    }

    /// Takes in what a watch tells, and sends on who has to look again.
    fn take<K, T: Clone + PartialEq>(
        &self,
        event: &Event<K>,
        row: impl Fn(&K) -> Option<(String, T)>,
        table: impl Fn(&mut Rows) -> &mut Table<T>,
        changed: impl Fn(&mut Rows, &Change<T>) -> Requeue,
    ) {
        let told = match event {
            Event::Init => Some(WatchEvent::ListBegins),
            Event::InitApply(object) => row(object).map(|(key, row)| WatchEvent::Listed(key, row)),
            Event::InitDone => Some(WatchEvent::ListEnds),
            Event::Apply(object) => row(object).map(|(key, row)| WatchEvent::Changed(key, row)),
            Event::Delete(object) => row(object).map(|(key, _)| WatchEvent::Gone(key)),
        };
        let Some(told) = told else { return };
        let again: Vec<Requeue> = {
            let mut rows = self.rows();
            let changes = table(&mut rows).take(told);
            let again = changes.iter().map(|change| changed(&mut rows, change)).collect();
            if rows.is_complete() {
                self.0.complete.send_if_modified(|complete| !std::mem::replace(complete, true));
            }
            again
        };
        for again in again {
            self.ask(again);
        }
    }

    pub fn ask(&self, again: Requeue) {
        for site in again.sites {
            let _ = self.0.sites_again.unbounded_send(ObjectRef::new(&site));
        }
        for (namespace, name) in again.apps {
            self.ask_app(&namespace, &name);
        }
        for site in again.sites_later {
            let fleet = self.clone();
            self.later(format!("Site {site}"), move || fleet.ask_site(&site));
        }
    }

    /// Lets this App look again in a moment, because more of the same will follow.
    pub fn ask_app_later(&self, namespace: &str, name: &str) {
        let (fleet, namespace, name) = (self.clone(), namespace.to_owned(), name.to_owned());
        self.later(format!("App {namespace}/{name}"), move || fleet.ask_app(&namespace, &name));
    }

    fn later(&self, who: String, ask: impl FnOnce() + Send + 'static) {
        if self.0.later.lock().unwrap_or_else(PoisonError::into_inner).insert(who.clone()) {
            let fleet = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(LATER).await;
                fleet.0.later.lock().unwrap_or_else(PoisonError::into_inner).remove(&who);
                ask();
            });
        }
    }

    pub fn ask_site(&self, name: &str) {
        let _ = self.0.sites_again.unbounded_send(ObjectRef::new(name));
    }

    pub fn ask_app(&self, namespace: &str, name: &str) {
        let _ = self.0.apps_again.unbounded_send(ObjectRef::new(name).within(namespace));
    }

    /// What is known now. Not to be held while waiting for anything.
    pub fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn site(&self, name: &str) -> Option<Site> {
        self.0.sites.get(&ObjectRef::new(name))?.0.as_ref().ok().cloned()
    }

    pub fn sites(&self) -> Vec<Arc<DeserializeGuard<Site>>> {
        self.0.sites.state()
    }

    /// Waits until every watch has told all that there is: before, what is absent means nothing.
    pub async fn complete(&self) {
        // The sender lives as long as this.
        let _ = self.0.complete.subscribe().wait_for(|complete| *complete).await;
    }
}

/// Hands on what a watch tells, until shutdown; `kind` names it in the log.
pub(super) fn follow<K: Send + 'static>(
    kind: Option<String>,
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
    down: &Shutdown,
    take: impl Fn(Event<K>) + Send + 'static,
) {
    let down = down.clone();
    tokio::spawn(async move {
        let watch = events.for_each(move |event| {
            match event {
                Ok(event) => take(event),
                Err(error) => tracing::warn!(kind, %error, "a watch broke and is taken up again"),
            }
            futures::future::ready(())
        });
        tokio::select! { () = watch => {}, () = down.wait() => {} }
    });
}

fn key<K: Resource>(object: &K) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}
