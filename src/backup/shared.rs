//! Saves the cluster-scoped objects that a Site refers to. They can change while the Site itself is unchanged.
//!
//! The backups of a fleet share one list of each kind, and read an object only when its version is new.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use kube::api::DynamicObject;
use kube::core::PartialObjectMeta;
use kube::{Api, ResourceExt};
use serde_json::Value;
use tokio::sync::Mutex;

use super::contents::MAX_REFERENCES;
use super::decision::Job;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, object_path};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::shared;
use crate::cluster::runtime::own_lists::PAGE;
use crate::cluster::{Context, During, Error, Pages, Result};
use crate::kinds::{Backup, BackupPurpose, Time};
use crate::store::{CataloguedReference, Contents, Store};

const MAX_SECONDS: i64 = 60;

/// A list, and when it was started.
type Listed<T> = Option<(Instant, T)>;

#[derive(Default)]
pub struct SharedObjects {
    /// The resourceVersions of the objects, by kind and name.
    versions: Mutex<HashMap<String, Listed<HashMap<String, String>>>>,
    stored: Mutex<Listed<HashSet<String>>>,
    /// The resourceVersion at which an object was last read, and the name of its copy.
    copies: parking_lot::Mutex<HashMap<ObjectKey, (String, String)>>,
}

/// Returns how old the lists may be. Whoever asks for a backup expects it to have what they did before.
pub fn max_age(backup: &Backup, now: Time) -> Duration {
    let created = backup.creation_timestamp().as_ref().map_or(now, Time::from);
    let seconds = match backup.spec.purpose {
        BackupPurpose::Scheduled => MAX_SECONDS,
        // Both times are rounded down to a second.
        _ => (now.seconds_since(created) - 1).clamp(0, MAX_SECONDS),
    };
    Duration::from_secs(seconds.unsigned_abs())
}

pub struct Saver<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub known: &'a SharedObjects,
    pub max_age: Duration,
}

impl Saver<'_> {
    /// Adds the bindings outside the Site to the contents, and the copy of each object that has one.
    pub async fn record(&self, job: &Job, contents: &mut Contents) -> Result<()> {
        let oldest = Instant::now().checked_sub(self.max_age).unwrap_or_else(Instant::now);
        let references = &mut contents.references;
        references.retain(|it| !it.by.starts_with("Namespace/"));
        references.extend(self.bindings(job).await?);

        let mut named = BTreeSet::from_iter(references.iter().map(|it| it.object.clone()));
        let roles = references.iter().filter_map(|it| {
            let object = shared::role_of(it.binding.as_ref()?).to_string();
            let role = CataloguedReference { object, by: it.by.clone(), ..Default::default() };
            named.insert(role.object.clone()).then_some(role)
        });
        let roles = Vec::from_iter(roles);
        references.extend(roles);

        for reference in references {
            if let Ok(key) = reference.object.parse() {
                reference.saved = self.save(&key, oldest).await?;
            }
        }
        for kind in &mut contents.kinds {
            kind.saved = self.save(&shared::crd(&kind.crd), oldest).await?;
        }
        Ok(())
    }

    async fn bindings(&self, job: &Job) -> Result<Vec<CataloguedReference>> {
        let all = self.ctx.bindings.by_namespace(&self.ctx.client, self.max_age).await?;
        let Job { namespaces, header, .. } = job;

        let mut found = BTreeMap::new();
        for namespace in namespaces {
            for (key, live) in all.get(namespace).into_iter().flatten() {
                if key.namespace.iter().all(|it| !namespaces.contains(it)) {
                    found.entry(key).or_insert((namespace, live));
                }
            }
        }

        let part = |live: &Value| shared::part_of_binding(live, &header.site.name, namespaces);
        let references = found.into_iter().take(MAX_REFERENCES).map(|(key, (namespace, live))| {
            CataloguedReference {
                object: key.to_string(),
                by: ObjectKey::new("", "Namespace", None, namespace).to_string(),
                saved: None,
                binding: live.as_deref().map(part),
            }
        });
        Ok(references.collect())
    }

    /// Returns the name of the object's copy, unless it does not exist or is of a kind that is not saved.
    async fn save(&self, key: &ObjectKey, oldest: Instant) -> Result<Option<String>> {
        let Some(kind) = shared::kind_of(key) else { return Ok(None) };
        let Some(version) = self.version(&kind, &key.name, oldest).await? else { return Ok(None) };

        let last = self.known.copies.lock().get(key).cloned();
        if let Some((_, name)) = last.filter(|(read, _)| *read == version)
            && self.is_stored(&name, oldest).await?
        {
            return Ok(Some(name));
        }

        let path = object_path(&kind.path(None), &key.name);
        let live = request::get(&self.ctx.client, &path).await.during(format!("read {key}"))?;
        let Some(manifest) = live.as_ref().map(shared::manifest) else { return Ok(None) };
        let name = self.store.shared_name(&manifest);

        if !self.is_stored(&name, oldest).await? {
            let saved = self.store.save_shared(manifest).await;
            saved.map_err(|error| Error::other(format!("save {key}"), error))?;
            self.known.stored.lock().await.iter_mut().for_each(|it| _ = it.1.insert(name.clone()));
        }
        self.known.copies.lock().insert(key.clone(), (version, name.clone()));
        Ok(Some(name))
    }

    async fn version(&self, kind: &Kind, name: &str, oldest: Instant) -> Result<Option<String>> {
        let list = async {
            let api: Api<PartialObjectMeta<DynamicObject>> =
                Api::all_with(self.ctx.client.clone(), &kind.resource);
            let mut all = HashMap::new();
            let take = |it: PartialObjectMeta<DynamicObject>| {
                all.insert(it.name_any(), it.resource_version().unwrap_or_default());
            };
            let listed = Pages::of(PAGE).visit(&api, take).await;
            listed.during(format!("list the {}", kind.resource.plural)).map(|()| all)
        };

        let mut kinds = self.known.versions.lock().await;
        let listed = kinds.entry(kind.resource.kind.clone()).or_default();
        Ok(since(oldest, listed, list).await?.get(name).cloned())
    }

    /// Asks the store again from time to time, because it can lose a file.
    async fn is_stored(&self, name: &str, oldest: Instant) -> Result<bool> {
        let list = async {
            self.store
                .shared_names()
                .await
                .map_err(|it| Error::other("list the shared objects", it))
        };
        Ok(since(oldest, &mut *self.known.stored.lock().await, list).await?.contains(name))
    }
}

/// Returns the last list if it has started at `oldest` or later, and else a new one.
async fn since<T>(
    oldest: Instant,
    last: &mut Listed<T>,
    list: impl Future<Output = Result<T>>,
) -> Result<&T> {
    let current = match last.take().filter(|(started, _)| *started >= oldest) {
        Some(current) => current,
        None => (Instant::now(), list.await?),
    };
    Ok(&last.insert(current).1)
}
