//! Finds objects with third-party finalizers in Sites, for a plan and for a blocked purge. Reads
//! only metadata.

use std::time::Duration;

use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::{Api, DynamicObject, PartialObjectMeta};

use super::cache::Cache;
use super::workloads::{CONCURRENCY, KINDS_MAX_AGE, Sites};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::{Context, During, Pages, Result};
use crate::deletion::facts::finalizers::WithFinalizers;
use crate::kinds::{Time, names};

/// The page size, which is small because one object can have 256 KiB of annotations.
const PAGE: u32 = 50;
/// The maximum number of per-namespace lists.
const MAX_LISTS: usize = 500;
/// With more namespaces, only custom kinds are listed, because they usually carry such finalizers.
/// These lists are cluster-wide, and kinds with more than this many pages are skipped.
const MAX_PAGES: usize = 50;
/// How long a namespace may be terminating before its objects are scanned, in seconds.
const GRACE_SECONDS: i64 = 15;
/// The interval between such scans.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10);

/// Adds its objects with third-party finalizers to each Site, using cached results that are at most
/// `max_age` old. Unreadable kinds are skipped, so that they do not block the plan.
pub(super) async fn read(
    ctx: &Context,
    cache: &Cache<Vec<WithFinalizers>>,
    max_age: Duration,
    sites: &mut Sites,
) {
    let all = sites.values().flat_map(|site| &site.namespaces);
    let missing: Vec<Namespace> =
        all.filter(|n| cache.get(&uid(n), max_age).is_none()).cloned().collect();
    scan(ctx, cache, &missing).await;
    for site in sites.values_mut() {
        let found = site.namespaces.iter().filter_map(|n| cache.get(&uid(n), Duration::MAX));
        site.with_finalizers = found.flatten().collect();
    }
}

/// Does the same for namespaces that the namespace controller reports as blocked by finalizers. Also adds
/// the finalizers of a terminating namespace itself.
pub(super) async fn read_where_stuck(
    ctx: &Context,
    cache: &Cache<Vec<WithFinalizers>>,
    sites: &mut Sites,
) {
    let now = ctx.now();
    let is_overdue = |namespace: &&Namespace| {
        let since = namespace.metadata.deletion_timestamp.as_ref().map(Time::from);
        since.is_some_and(|since| now.seconds_since(since) >= GRACE_SECONDS)
    };
    let stuck = |namespace: &&Namespace| {
        let conditions = namespace.status.iter().flat_map(|s| s.conditions.iter().flatten());
        is_overdue(namespace)
            && conditions
                .into_iter()
                .any(|c| c.type_ == "NamespaceFinalizersRemaining" && c.status == "True")
    };
    for site in sites.values_mut() {
        let stuck: Vec<Namespace> = site.namespaces.iter().filter(stuck).cloned().collect();
        let old = stuck.iter().filter(|n| cache.get(&uid(n), RESCAN_INTERVAL).is_none()).cloned();
        scan(ctx, cache, &old.collect::<Vec<_>>()).await;
        let found = stuck.iter().filter_map(|n| cache.get(&uid(n), Duration::MAX));
        let own = site.namespaces.iter().filter(is_overdue).map(WithFinalizers::of_namespace);
        site.with_finalizers = found.chain(own).flatten().collect();
    }
}

fn uid(namespace: &Namespace) -> String {
    namespace.uid().unwrap_or_default()
}

async fn scan(ctx: &Context, cache: &Cache<Vec<WithFinalizers>>, namespaces: &[Namespace]) {
    if namespaces.is_empty() {
        return;
    }
    let kinds = match ctx.available_kinds(KINDS_MAX_AGE).await {
        Ok(kinds) => kinds,
        Err(error) => return tracing::warn!(%error, "cannot scan for finalizers"),
    };
    let kinds: Vec<&Kind> = kinds.namespaced_data().collect();
    let mut lists = vec![];
    if kinds.len() * namespaces.len() <= MAX_LISTS {
        for namespace in namespaces {
            lists.extend(kinds.iter().map(|kind| (*kind, Some(namespace.name_any()))));
        }
    } else {
        let added = kinds.into_iter().filter(|kind| is_custom_group(&kind.resource.group));
        lists.extend(added.map(|kind| (kind, None)));
    }
    let reads = lists.into_iter().map(|(kind, namespace)| async move {
        let found = list(ctx, kind, namespace.as_deref()).await;
        found.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot list a kind while scanning for finalizers");
            vec![]
        })
    });
    let reads: Vec<_> = reads.collect();
    let found: Vec<Vec<WithFinalizers>> = stream::iter(reads).buffered(CONCURRENCY).collect().await;
    let found: Vec<WithFinalizers> = found.into_iter().flatten().collect();
    for namespace in namespaces {
        let name = Some(namespace.name_any());
        let own = found.iter().filter(|object| object.namespace == name).cloned();
        cache.put(&uid(namespace), own.collect());
    }
}

fn is_custom_group(group: &str) -> bool {
    group.contains('.') && !group.ends_with(".k8s.io") && group != names::GROUP
}

/// Lists one kind in a namespace. With `None`, lists it cluster-wide unless it has too many
/// objects.
async fn list(ctx: &Context, kind: &Kind, namespace: Option<&str>) -> Result<Vec<WithFinalizers>> {
    let client = ctx.client.clone();
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, &kind.resource),
        None => Api::all_with(client, &kind.resource),
    };
    let plural = &kind.resource.plural;
    let resource = match kind.resource.group.as_str() {
        "" => plural.clone(),
        group => format!("{plural}.{group}"),
    };
    let found = |object: PartialObjectMeta<DynamicObject>| {
        WithFinalizers::of(&kind.resource.kind, resource.clone(), &object.metadata)
    };
    let (mut pages, mut all, mut read) = (Pages::of(PAGE), vec![], 0);
    while let Some(page) = pages.read_metadata(&api).await.during(format!("list the {plural}"))? {
        all.extend(page.into_iter().filter_map(found));
        read += 1;
        if namespace.is_none() && read == MAX_PAGES && pages.next().is_some() {
            return Ok(vec![]);
        }
    }
    Ok(all)
}
