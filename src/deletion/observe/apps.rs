//! Reads Apps with their own objects. Live reads, every one.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use kube::{Resource, ResourceExt};
use serde_json::Value;

use super::backup_diff::archived;
use super::workloads::{CONCURRENCY, version_of};
use crate::api::{App, DeletionRequest, TargetKind, names};
use crate::cluster::client::request;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::digest::{RootDigest, object_digest};
use crate::cluster::objects::discovery::{Kind, Kinds, object_path};
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::unapproved_delete::asks_for;
use crate::cluster::{Context, During, Error, Pages, Result};
use crate::deletion::facts::{AppFacts, OwnObject, SiteFacts};
use crate::store::Store;

/// Small, because the annotations of one object can have 256 KiB.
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
            let doing = format!("read App {namespace}/{name}");
            let Some(app) = api.get_opt(&name).await.during(doing)? else { return Ok(None) };
            let doing = format!("read namespace {namespace}");
            let found = namespaces.get_opt(&namespace).await.during(doing)?;
            let site = found.and_then(|n| n.labels().get(names::LABEL_SITE).cloned());
            let uid = app.uid().unwrap_or_default();
            let past_guard = app.meta().deletion_timestamp.is_some()
                && asks_for(request, TargetKind::App, &app.spec.id, &name, &uid);
            let facts = AppFacts { past_guard, ..AppFacts::of(app, site.unwrap_or_default()) };
            Ok(Some(((namespace, name), facts)))
        })
        .buffer_unordered(CONCURRENCY)
        .try_filter_map(|app| async { Ok(app) })
        .try_collect()
        .await
}

/// Reads the objects of an App, by the UIDs that it has recorded, and where that is asked for compares
/// them, and what they own, with the archive of its Site: the rest of the Site lives on and changes.
pub(super) async fn read_app(
    ctx: &Context,
    store: &Store,
    app: &mut AppFacts,
    site: &SiteFacts,
    compare: bool,
) -> Result<()> {
    let (namespace, name) = (app.app.namespace().unwrap_or_default(), app.app.name_any());
    let doing = format!("compare App {namespace}/{name} with its backup");
    let kinds = ctx.kinds(Duration::ZERO).await?;
    let mut part = Part::default();
    let mut objects = vec![];
    for applied in app.applied() {
        let doing = format!("read {} {namespace}/{}", applied.kind, applied.name);
        let Some(kind) = kinds.find(&applied.api_version, &applied.kind) else {
            let why = format!("the cluster does not serve {} any more", applied.api_version);
            return Err(Error::answer(doing, why));
        };
        // Archives have the preferred version, whatever the manifest says.
        let same = |of: &&Kind| {
            of.resource.group == kind.resource.group && of.resource.plural == kind.resource.plural
        };
        let archived = kinds.of_a_site().find(same);
        let path = archived.unwrap_or(kind).path(Some(&namespace));
        let live = get(ctx, &object_path(&path, &applied.name), &doing).await?;
        if live.as_ref().is_some_and(|l| l["metadata"]["uid"] != applied.uid.as_str()) {
            // Somebody else's.
            continue;
        }
        objects.extend(live.as_ref().map(|live| own_object(live, &applied.kind, path)));
        match live {
            Some(live) if archived.is_some() => part.take(live),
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
    if !compare || app.app.meta().deletion_timestamp.is_some() && !app.past_guard {
        // Past its point of no return nothing is compared any more.
        return Ok(());
    }
    // As the API server has it, which is how the archive has it.
    let path = format!("{}/{name}", App::url_path(&(), Some(&namespace)));
    get(ctx, &path, &doing).await?.into_iter().for_each(|live| part.take(live));
    let own = app.applied().map(|object| object.uid.clone());
    let own = own.chain(app.app.uid()).collect();
    let owned = all_owned(own, list_owned(ctx, &kinds, &namespace).await?);
    let reads: Vec<_> = owned.iter().map(|path| get(ctx, path, &doing)).collect();
    let reads = stream::iter(reads).buffer_unordered(CONCURRENCY);
    let owned: Vec<Option<Value>> = reads.try_collect().await?;
    owned.into_iter().flatten().for_each(|live| part.take(live));
    let Some(archived) = archived(store, site, |key| part.keys.contains(key)).await? else {
        return Ok(());
    };
    // Both or none: one alone would look like a difference.
    app.live_digest = Some(part.root.finish());
    app.archived_digest = Some(archived.finish());
    app.changed = part.root.differences(&archived);
    Ok(())
}

/// What of a Site goes with an App, as archives have it.
#[derive(Default)]
struct Part {
    keys: HashSet<ObjectKey>,
    root: RootDigest,
}

impl Part {
    /// Takes a live object in, unless it is one that no backup has: a controller made it.
    fn take(&mut self, live: Value) {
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

/// What in a namespace has owners. Of everything in it only the metadata is read.
async fn list_owned(ctx: &Context, kinds: &Kinds, namespace: &str) -> Result<Vec<Owned>> {
    let lists: Vec<_> = kinds.of_a_site().map(|kind| owned_of(ctx, kind, namespace)).collect();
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
    let (mut pages, mut all) = (Pages::of(PAGE), vec![]);
    while let Some(params) = pages.next() {
        let doing = format!("list the {} in namespace {namespace}", kind.resource.plural);
        let page = api.list_metadata(params).await.during(doing)?;
        pages.turn(&page.metadata);
        all.extend(page.items.into_iter().filter_map(owned));
    }
    Ok(all)
}

/// The paths of what the objects of these UIDs own, and of all that this owns: it goes with them.
fn all_owned(own: Vec<String>, objects: Vec<Owned>) -> Vec<String> {
    let mut of: HashMap<String, Vec<usize>> = HashMap::new();
    for (place, object) in objects.iter().enumerate() {
        for owner in &object.owners {
            of.entry(owner.clone()).or_default().push(place);
        }
    }
    let (mut left, mut paths) = (own, vec![]);
    while let Some(owner) = left.pop() {
        for place in of.remove(&owner).into_iter().flatten() {
            left.push(objects[place].uid.clone());
            paths.push(objects[place].path.clone());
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
        exact: version_of(metadata),
        deleting: !metadata["deletionTimestamp"].is_null(),
        finalizers: metadata["finalizers"].as_array().into_iter().flatten().map(text).collect(),
    }
}

async fn get(ctx: &Context, path: &str, doing: &str) -> Result<Option<Value>> {
    request::get(&ctx.client, path).await.during(doing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_app_owns_goes_with_it_however_far_it_is_away() {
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
