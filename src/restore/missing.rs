//! Finds the saved cluster-scoped objects that the cluster lacks, and writes their manifests. The operator never
//! creates them, because they affect every tenant.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;

use super::job::{Job, failure};
use super::site::context::RestoreContext;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::key::{ObjectKey, group_of};
use crate::cluster::objects::shared;
use crate::cluster::{During, Error, Result};
use crate::kinds::format::listed;
use crate::kinds::{Command, MissingObjects, ObjectSelector, Reason, RestoreFailure, names};
use crate::store::{CataloguedKind, CataloguedReference, Contents, StoreError};

const MAX_IN_FLIGHT: usize = 32;
const MAX_NAMED: usize = 100;
/// The manifests must fit into the Restore, beside the rest of its status.
const MAX_BYTES: usize = 600_000;
/// JSON is valid YAML, and has half the size for a large schema.
const MAX_YAML_BYTES: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// The Restore has yet to create the objects that have a Site's label.
    Before,
    After,
}

/// What the backups of a Restore have saved.
#[derive(Default)]
struct Saved {
    /// The time of the newest backup that has an object, and the name of that copy.
    shared: BTreeMap<ObjectKey, (crate::kinds::Time, String)>,
    /// Each with the name of its Site.
    bindings: Vec<(String, Value)>,
}

fn unavailable(error: StoreError) -> Error {
    Error::other("read the saved cluster-scoped objects", error)
}

/// A restore needs neither an entry nor a saved object, so only an outage is an error.
fn readable<T>(read: Result<Option<T>, StoreError>) -> Result<Option<T>> {
    match read {
        Err(error) if error.is_transient() => Err(unavailable(error)),
        read => Ok(read.ok().flatten()),
    }
}

impl RestoreContext {
    pub async fn missing_objects(&self, jobs: &[Job], moment: Moment) -> Result<MissingObjects> {
        let jobs = Vec::from_iter(jobs.iter().filter(|it| it.is_site() && self.rules.has_backup()));
        let Saved { shared, bindings } = self.saved(&jobs).await?;

        let lookups = shared.into_iter().map(|(key, (_, copy))| self.unless_it_exists(key, copy));
        let lookups = stream::iter(Vec::from_iter(lookups)).buffered(MAX_IN_FLIGHT);
        let mut all = Vec::from_iter(lookups.try_collect::<Vec<_>>().await?.into_iter().flatten());
        all.extend(self.lacking_grants(bindings).await?);

        let is_archived = |key: &ObjectKey, manifest: &Value| {
            let label = &manifest["metadata"]["labels"][names::LABEL_SITE];
            *key != shared::crd(&key.name) && jobs.iter().any(|job| *label == *job.site.name)
        };
        if moment == Moment::Before {
            all.retain(|(key, manifest)| manifest.iter().all(|it| !is_archived(key, it)));
        }
        Ok(render(&all))
    }

    async fn saved(&self, jobs: &[&Job]) -> Result<Saved> {
        let backups = jobs.iter().flat_map(|job| {
            job.earlier.iter().map(|it| &it.backup).chain([&job.backup]).map(|it| &it.location)
        });
        let reads = Vec::from_iter(backups.map(|location| self.store.entry_of(location)));
        let mut entries = stream::iter(reads).buffered(MAX_IN_FLIGHT);

        let mut saved = Saved::default();
        while let Some(entry) = entries.next().await {
            let Some(entry) = readable(entry)? else { continue };
            let Contents { kinds, mut references, .. } = entry.contents.unwrap_or_default();
            if self.is_partial() {
                references.clear();
            }

            let crds = kinds.into_iter().filter(|it| self.selects(it));
            let mut copies = Vec::from_iter(crds.map(|it| (shared::crd(&it.crd), it.saved)));
            for CataloguedReference { object, saved: copy, binding, .. } in references {
                copies.extend(object.parse().ok().map(|key| (key, copy)));
                saved.bindings.extend(binding.map(|it| (entry.site.name.clone(), it)));
            }

            for (key, copy) in copies {
                let is_mapped =
                    key.kind == "StorageClass" && self.data.storage_classes.contains_key(&key.name);
                if let Some(copy) = copy.filter(|_| !is_mapped)
                    && saved.shared.get(&key).is_none_or(|(time, _)| *time < entry.time)
                {
                    saved.shared.insert(key, (entry.time, copy));
                }
            }
        }
        Ok(saved)
    }

    /// Whether the Restore may create an object of this kind.
    fn selects(&self, CataloguedKind { api_version, kind, .. }: &CataloguedKind) -> bool {
        let object = serde_json::json!({ "apiVersion": api_version });
        let covers_all = |it: &ObjectSelector| it.selects(group_of(&object), kind, None, "");
        let covers_some = |it: &ObjectSelector| {
            it.kind.is_some()
                && covers_all(&ObjectSelector { namespace: None, name: None, ..it.clone() })
        };

        (!self.is_partial() || self.selection.include.iter().any(covers_some))
            && !self.selection.exclude.iter().any(covers_all)
    }

    async fn unless_it_exists(
        &self,
        key: ObjectKey,
        copy: String,
    ) -> Result<Option<(ObjectKey, Option<Value>)>> {
        let Some(kind) = shared::kind_of(&key) else { return Ok(None) };
        let path = object_path(&kind.path(None), &key.name);
        let live = request::get::<Value>(&self.cluster.client, &path).await;

        match live.during(format!("read {key}"))? {
            Some(_) => Ok(None),
            None => Ok(Some((key, readable(self.store.shared_manifest(&copy).await)?))),
        }
    }

    async fn lacking_grants(
        &self,
        bindings: Vec<(String, Value)>,
    ) -> Result<Vec<(ObjectKey, Option<Value>)>> {
        if bindings.is_empty() {
            return Ok(vec![]);
        }
        let live = self.cluster.bindings.by_namespace(&self.cluster.client, Duration::ZERO).await?;

        let mut lacking = BTreeMap::new();
        for (site, mut binding) in bindings {
            let Some(key) = ObjectKey::of(&binding) else { continue };
            if shared::is_granted(&binding, &live) {
                continue;
            }
            if self.cluster.read_object(&key).await?.is_some() {
                binding = shared::renamed(binding, &site);
            }
            lacking.extend(ObjectKey::of(&binding).map(|key| (key, Some(binding))));
        }
        Ok(Vec::from_iter(lacking))
    }
}

fn render(all: &[(ObjectKey, Option<Value>)]) -> MissingObjects {
    let mut missing = MissingObjects::default();
    for (key, manifest) in all {
        let text = manifest.as_ref().map(|it| match serde_saphyr::to_string(it) {
            Ok(yaml) if yaml.len() <= MAX_YAML_BYTES => yaml,
            _ => it.to_string(),
        });
        match text.filter(|it| missing.manifests.len() + it.len() <= MAX_BYTES) {
            Some(text) => missing.manifests += &format!("---\n{}\n", text.trim_end_matches('\n')),
            None => missing.without_manifest += 1,
        }
        missing.objects.push(key.displayed());
    }
    missing.objects.truncate(MAX_NAMED);
    missing
}

/// `restore` is the name of a Restore that stays, so that a command can read it.
pub fn notice(missing: &MissingObjects, restore: Option<&str>) -> RestoreFailure {
    let short = |key: &String| match key.parse::<ObjectKey>() {
        Ok(key) => format!("{} {}", key.kind, key.name),
        Err(_) => key.clone(),
    };
    let names = listed(&Vec::from_iter(missing.objects.iter().map(short)), 6);

    let mut why = format!("the cluster lacks {names}. ");
    if missing.without_manifest > 0 {
        why += &format!("{} of them have no manifest here. ", missing.without_manifest);
    }
    why += "An administrator must review and create them";

    match restore.filter(|_| !missing.manifests.is_empty()) {
        Some(restore) => {
            why += ", after which you can repeat the restore. For that, run";
            let command = Command::CreateMissing { restore };
            failure("", None, Reason::ReferenceMissing, why).with_command(Some(command))
        }
        None => failure("", None, Reason::ReferenceMissing, why),
    }
}
