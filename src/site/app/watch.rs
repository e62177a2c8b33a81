//! Caches the objects of all Apps.
//!
//! Each kind that an App uses has one watch, filtered by the App label. The cache keeps a small
//! summary of each object, which is enough to skip the changes that do not affect its App.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::sync::Arc;

use futures::Stream;
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Resource, ResourceExt};
use parking_lot::{Mutex, MutexGuard};

use super::object::{CachedObject, version};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::{Context, Shutdown};
use crate::fleet::table::{Change, Table, WatchEvent};
use crate::fleet::{Fleet, follow};
use crate::kinds::names;

/// Kinds that are ready as soon as they exist. Only their metadata is watched, which also keeps
/// Secret data out of the operator.
const METADATA_ONLY: [(&str, &str); 6] = [
    ("", "ConfigMap"),
    ("", "Secret"),
    ("", "ServiceAccount"),
    ("rbac.authorization.k8s.io", "Role"),
    ("rbac.authorization.k8s.io", "RoleBinding"),
    ("networking.k8s.io", "NetworkPolicy"),
];

#[derive(Clone)]
pub struct Objects(Arc<Inner>);

struct Inner {
    ctx: Context,
    fleet: Fleet,
    down: Shutdown,
    kinds: Mutex<HashMap<String, Watched>>,
}

#[derive(Default)]
struct Watched {
    table: Table<CachedObject>,
    /// Apps to requeue when the initial list completes.
    waiting: BTreeSet<(String, String)>,
}

impl Objects {
    pub fn new(ctx: &Context, fleet: &Fleet, down: &Shutdown) -> Self {
        Self(Arc::new(Inner {
            ctx: ctx.clone(),
            fleet: fleet.clone(),
            down: down.clone(),
            kinds: Mutex::default(),
        }))
    }

    /// Starts watching this kind if necessary, and returns whether the watch has synced. If it has
    /// not, the App is requeued when it has.
    pub fn watch(&self, key: &str, kind: &Kind, app: (String, String)) -> bool {
        let mut kinds = self.kinds();
        if let Some(watched) = kinds.get_mut(key) {
            if watched.table.is_complete() {
                return true;
            }
            watched.waiting.insert(app);
            return false;
        }
        let waiting = BTreeSet::from([app]);
        kinds.insert(key.to_owned(), Watched { table: Table::default(), waiting });
        drop(kinds);
        let config = watcher::Config::default().labels(names::LABEL_APP);
        let group_kind = (kind.resource.group.as_str(), kind.resource.kind.as_str());
        let client = self.0.ctx.client.clone();
        if METADATA_ONLY.contains(&group_kind) {
            let api = Api::<PartialObjectMeta<DynamicObject>>::all_with(client, &kind.resource);
            self.run(key, watcher(api, config), |object| CachedObject::of(&object.metadata, None));
        } else {
            let api = Api::<DynamicObject>::all_with(client, &kind.resource);
            self.run(key, watcher(api, config), seen);
        }
        false
    }

    fn run<K>(
        &self,
        key: &str,
        events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
        row: impl Fn(&K) -> CachedObject + Send + Sync + 'static,
    ) where
        K: Resource + Debug + Send + 'static,
    {
        let (objects, key) = (self.clone(), key.to_owned());
        follow(Some(key.clone()), events.default_backoff(), &self.0.down, move |event| {
            objects.apply(&key, event, &row);
        });
    }

    fn apply<K: Resource>(&self, kind: &str, event: Event<K>, row: impl Fn(&K) -> CachedObject) {
        let mut kinds = self.kinds();
        let Some(Watched { table, waiting }) = kinds.get_mut(kind) else { return };
        let key = |object: &K| key(&object.namespace().unwrap_or_default(), &object.name_any());
        // A write response in the cache may be newer than the watch event.
        let is_stale = |table: &Table<CachedObject>, object: &K| {
            let known = table.get(&key(object)).map_or(0, |known| known.version);
            version(object.meta()) < known
        };
        let update = match event {
            Event::Init => WatchEvent::ListBegins,
            Event::InitApply(object) => {
                let newer = table.get(&key(&object)).filter(|_| is_stale(table, &object)).cloned();
                WatchEvent::Listed(key(&object), newer.unwrap_or_else(|| row(&object)))
            }
            Event::InitDone => WatchEvent::ListEnds,
            Event::Apply(object) | Event::Delete(object) if is_stale(table, &object) => return,
            Event::Apply(object) => WatchEvent::Changed(key(&object), row(&object)),
            Event::Delete(object) => WatchEvent::Gone(key(&object)),
        };
        let changes = table.apply(update);
        let ready = if table.is_complete() { std::mem::take(waiting) } else { BTreeSet::new() };
        drop(kinds);
        for (namespace, name) in ready {
            self.0.fleet.requeue_app(&namespace, &name);
        }
        for change in changes {
            self.requeue_affected(&change);
        }
    }

    fn requeue_affected(&self, change: &Change<CachedObject>) {
        let namespace = change.key.split_once('/').map_or("", |(namespace, _)| namespace);
        for app in affected_apps(change) {
            if is_rollout_progress(change) {
                self.0.fleet.requeue_app_later(namespace, &app);
            } else {
                self.0.fleet.requeue_app(namespace, &app);
            }
        }
    }

    pub fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<CachedObject> {
        self.kinds().get(kind)?.table.get(&key(namespace, name)).cloned()
    }

    /// Caches a write response, so that the matching watch event triggers no reconcile.
    pub fn record_write(&self, kind: &str, live: &DynamicObject) -> CachedObject {
        let new = seen(live);
        let key = key(&live.namespace().unwrap_or_default(), &live.name_any());
        if let Some(watched) = self.kinds().get_mut(kind)
            && watched.table.get(&key).is_none_or(|known| known.version < new.version)
        {
            watched.table.set(key, new.clone());
        }
        new
    }

    fn kinds(&self) -> MutexGuard<'_, HashMap<String, Watched>> {
        self.0.kinds.lock()
    }
}

fn key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn seen(object: &DynamicObject) -> CachedObject {
    let value = serde_json::to_value(object).unwrap_or_default();
    CachedObject::of(&object.metadata, readiness(&value).waiting_for().map(str::to_owned))
}

/// Returns the Apps that a change affects. A change of only the resourceVersion affects none.
fn affected_apps(change: &Change<CachedObject>) -> BTreeSet<String> {
    let without_version = |seen: &CachedObject| CachedObject { version: 0, ..seen.clone() };
    if change.old.as_ref().map(without_version) == change.new.as_ref().map(without_version) {
        return BTreeSet::new();
    }
    [&change.old, &change.new].into_iter().flatten().map(|seen| seen.app.clone()).collect()
}

/// Returns whether the object is still not ready and only the reason changed, as in each step of a
/// rollout.
fn is_rollout_progress(change: &Change<CachedObject>) -> bool {
    let (Some(old), Some(new)) = (&change.old, &change.new) else { return false };
    let same =
        CachedObject { version: new.version, waiting_for: new.waiting_for.clone(), ..old.clone() };
    old.waiting_for.is_some() && new.waiting_for.is_some() && same == *new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requeues_only_apps_that_a_change_affects() {
        let row = |app: &str, version, waiting: Option<&str>| {
            Some(CachedObject {
                app: app.to_owned(),
                uid: "u".into(),
                version,
                fields: "f".into(),
                waiting_for: waiting.map(str::to_owned),
                deleting: false,
            })
        };
        let affected = |old, new| affected_apps(&Change { key: "a/x".into(), old, new }).len();
        assert_eq!(affected(row("shop", 1, None), row("shop", 2, None)), 0);
        assert_eq!(affected(row("shop", 1, None), row("shop", 2, Some("its Pods"))), 1);
        assert_eq!(affected(row("shop", 1, None), None), 1);
        assert_eq!(affected(row("shop", 1, None), row("wiki", 2, None)), 2);
    }
}
