//! Reads Apps and their objects from the API server, without a cache.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use kube::{Resource, ResourceExt};
use serde_json::Value;

use super::backup_diff::archived;
use super::workloads::CONCURRENCY;
use crate::cluster::client::request;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::digest::{RootDigest, object_digest};
use crate::cluster::objects::discovery::{Kind, Kinds, object_path};
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::unapproved_delete::is_request_for;
use crate::cluster::{Context, During, Error, Pages, Result};
use crate::deletion::facts::{AppFacts, OwnObject, SiteFacts};
use crate::hold::read::version_of;
use crate::kinds::{App, DeletionRequest, TargetKind, names};
use crate::store::Store;

/// The page size, which is small because one object can have 256 KiB of annotations.
const PAGE: u32 = 50;

pub(super) async fn observe_apps(
    ctx: &Context,
    keys: BTreeSet<(String, String)>,
    request: &DeletionRequest,
) -> Result<BTreeMap<(String, String), AppFacts>> {
    stream::iter(keys)
        .map(|(namespace, name)| async move {
            let api: Api<App> = Api::namespaced(ctx.client.clone(), &namespace);
            let namespaces: Api<Namespace> = Api::all(ctx.client.clone());
            let operation = format!("read App {namespace}/{name}");
            let Some(app) = api.get_opt(&name).await.during(operation)? else { return Ok(None) };
            let operation = format!("read namespace {namespace}");
            let found = namespaces.get_opt(&namespace).await.during(operation)?;
            let site = found.and_then(|n| n.labels().get(names::LABEL_SITE).cloned());
            let uid = app.uid().unwrap_or_default();
            let bypassed_guard = app.meta().deletion_timestamp.is_some()
                && is_request_for(request, TargetKind::App, &app.spec.id, &name, &uid);
            let facts = AppFacts { bypassed_guard, ..AppFacts::of(app, site.unwrap_or_default()) };
            Ok(Some(((namespace, name), facts)))
        })
        .buffer_unordered(CONCURRENCY)
        .try_filter_map(|app| async { Ok(app) })
        .try_collect()
        .await
}

/// Reads an App's objects by their recorded UIDs. If `compare` is set, compares them and their
/// dependents with the Site's archive. The rest of the Site is ignored, because it keeps changing.
pub(super) async fn read_app(
    ctx: &Context,
    store: &Store,
    app: &mut AppFacts,
    site: &SiteFacts,
    compare: bool,
) -> Result<()> {
    let (namespace, name) = (app.app.namespace().unwrap_or_default(), app.app.name_any());
    let operation = format!("compare App {namespace}/{name} with its backup");
    let kinds = ctx.kinds(Duration::ZERO).await?;
    let mut part = AppContents::default();
    let mut objects = vec![];
    for applied in app.applied() {
        let operation = format!("read {} {namespace}/{}", applied.kind, applied.name);
        let Some(kind) = kinds.find(&applied.api_version, &applied.kind) else {
            let why = format!("the cluster no longer serves {}", applied.api_version);
            return Err(Error::other(operation, why));
        };
        // Archives use the preferred API version, regardless of the manifest.
        let same = |of: &&Kind| {
            of.resource.group == kind.resource.group && of.resource.plural == kind.resource.plural
        };
        let archived = kinds.namespaced_data().find(same);
        let path = archived.unwrap_or(kind).path(Some(&namespace));
        let live = get(ctx, &object_path(&path, &applied.name), &operation).await?;
        if live.as_ref().is_some_and(|l| l["metadata"]["uid"] != applied.uid.as_str()) {
            // A different object has this name.
            continue;
        }
        objects.extend(live.as_ref().map(|live| own_object(live, &applied.kind, path)));
        match live {
            Some(live) if archived.is_some() => part.add(live),
            Some(_) => {}
            None => drop(part.keys.insert(ObjectKey {
                group: kind.resource.group.clone(),
                kind: applied.kind.clone(),
                namespace: Some(namespace.clone()),
                name: applied.name.clone(),
            })),
        }
    }
    app.objects.extend(objects);
    if !compare || app.app.meta().deletion_timestamp.is_some() && !app.bypassed_guard {
        // No comparison is needed past the point of no return.
        return Ok(());
    }
    // Read the raw object, because that is the form in the archive.
    let path = format!("{}/{name}", App::url_path(&(), Some(&namespace)));
    get(ctx, &path, &operation).await?.into_iter().for_each(|live| part.add(live));
    let own = app.applied().map(|object| object.uid.clone());
    let own = own.chain(app.app.uid()).collect();
    let owned = all_owned(own, list_owned(ctx, &kinds, &namespace).await?);
    let reads: Vec<_> = owned.iter().map(|path| get(ctx, path, &operation)).collect();
    let reads = stream::iter(reads).buffer_unordered(CONCURRENCY);
    let owned: Vec<Option<Value>> = reads.try_collect().await?;
    owned.into_iter().flatten().for_each(|live| part.add(live));
    let Some(archived) = archived(store, site, |key| part.keys.contains(key)).await? else {
        return Ok(());
    };
    // Set both digests or neither, because a single one would look like a difference.
    app.live_digest = Some(part.root.finish());
    app.archived_digest = Some(archived.finish());
    app.changed = part.root.differences(&archived);
    Ok(())
}

/// The objects that are deleted with an App, in their archived form.
#[derive(Default)]
struct AppContents {
    keys: HashSet<ObjectKey>,
    root: RootDigest,
}

impl AppContents {
    /// Adds a live object, unless a controller derived it and backups therefore ignore it.
    fn add(&mut self, live: Value) {
        let key = ObjectKey::of(&live).filter(|_| !is_derived(&live));
        if let Some(key) = key.filter(|key| !self.keys.contains(key)) {
            self.root.add(&key, &object_digest(&canonical_form(live)));
            self.keys.insert(key);
        }
    }
}

struct Owned {
    uid: String,
    path: String,
    owners: Vec<String>,
}

/// Lists the objects in a namespace that have owners. Reads only metadata.
async fn list_owned(ctx: &Context, kinds: &Kinds, namespace: &str) -> Result<Vec<Owned>> {
    let lists: Vec<_> =
        kinds.namespaced_data().map(|kind| owned_of(ctx, kind, namespace)).collect();
    let lists = stream::iter(lists).buffer_unordered(CONCURRENCY);
    Ok(lists.try_collect::<Vec<Vec<Owned>>>().await?.into_iter().flatten().collect())
}

async fn owned_of(ctx: &Context, kind: &Kind, namespace: &str) -> Result<Vec<Owned>> {
    let client = ctx.client.clone();
    let api: Api<DynamicObject> = Api::namespaced_with(client, namespace, &kind.resource);
    let owned = |object: PartialObjectMeta<DynamicObject>| {
        let owners: Vec<String> =
            object.owner_references().iter().map(|owner| owner.uid.clone()).collect();
        let path = object_path(&kind.path(Some(namespace)), &object.name_any());
        let uid = object.uid().unwrap_or_default();
        (!owners.is_empty()).then_some(Owned { uid, path, owners })
    };
    let mut all = vec![];
    let listed = Pages::of(PAGE).visit_metadata(&api, |object| all.extend(owned(object))).await;
    listed.during(format!("list the {} in namespace {namespace}", kind.resource.plural))?;
    Ok(all)
}

/// Returns the paths of the direct and indirect dependents of these UIDs, which the garbage
/// collector deletes with them.
fn all_owned(own: Vec<String>, objects: Vec<Owned>) -> Vec<String> {
    let mut dependents: HashMap<String, Vec<usize>> = HashMap::new();
    for (index, object) in objects.iter().enumerate() {
        for owner in &object.owners {
            dependents.entry(owner.clone()).or_default().push(index);
        }
    }
    let (mut left, mut paths) = (own, vec![]);
    while let Some(owner) = left.pop() {
        for index in dependents.remove(&owner).into_iter().flatten() {
            left.push(objects[index].uid.clone());
            paths.push(objects[index].path.clone());
        }
    }
    paths.sort_unstable();
    paths.dedup();
    paths
}

fn own_object(live: &Value, kind: &str, path: String) -> OwnObject {
    let metadata = &live["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    OwnObject {
        kind: kind.to_owned(),
        path,
        precondition: version_of(metadata),
        deleting: !metadata["deletionTimestamp"].is_null(),
        finalizers: metadata["finalizers"].as_array().into_iter().flatten().map(text).collect(),
    }
}

async fn get(ctx: &Context, path: &str, operation: &str) -> Result<Option<Value>> {
    request::get(&ctx.client, path).await.during(operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_direct_and_indirect_dependents() {
        let object = |name: &str, owners: &[&str]| Owned {
            uid: name.to_owned(),
            path: name.to_owned(),
            owners: owners.iter().map(|owner| (*owner).to_owned()).collect(),
        };
        let objects = vec![
            object("grandchild", &["child"]),
            object("child", &["other", "named", "gone"]),
            object("others", &["other"]),
            object("a", &["named", "b"]),
            object("b", &["a"]),
        ];
        let owned = all_owned(vec!["named".into(), "gone".into()], objects);
        assert_eq!(owned, ["a", "b", "child", "grandchild"]);
    }
}
