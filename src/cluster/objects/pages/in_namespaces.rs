//! The objects of a kind in many namespaces, live: by a list of each, or by one of the cluster where that is less
//! work.

use std::collections::BTreeSet;

use futures::stream::{self, StreamExt, TryStreamExt};
use kube::Client;
use serde_json::Value;

use super::page::{CollectError, Freshness, Listed, Page};
use super::reader::{PAGE, Reader};
use crate::cluster::client::list::MANY;
use crate::cluster::objects::discovery::Kind;

/// For fewer namespaces than this it does not pay to ask how many objects the cluster has.
const FEW: usize = 3;
/// A request costs about as much as so many objects in a list.
const OBJECTS_PER_REQUEST: usize = 5;
/// Of one kind; several kinds are read side by side.
const AT_ONCE: usize = 8;

/// What `read` makes of them, by namespace and name.
pub async fn in_namespaces<T>(
    client: &Client,
    kind: &Kind,
    namespaces: &BTreeSet<String>,
    read: impl Fn(Value) -> T,
) -> Result<Vec<T>, CollectError> {
    let inside = |live: Value| {
        let namespace = namespaces.get(live["metadata"]["namespace"].as_str()?)?;
        Some((namespace, read(live)))
    };
    let list = |namespace: Option<String>| {
        let listed = Listed { kind: kind.clone(), namespace, labels: None };
        Reader::of(listed, &client.into(), Freshness::Live, PAGE).filter_map(&inside)
    };
    let in_cluster = if namespaces.len() < FEW {
        None
    } else {
        Page::count(client, kind.path(None), None).await.map(|(count, _)| count)
    };
    let is_small = in_cluster.is_some_and(|all| all <= namespaces.len() * OBJECTS_PER_REQUEST);
    let mut found = if in_cluster == Some(0) {
        vec![]
    } else if (is_small || namespaces.len() > MANY)
        // What cannot be read of others stops nothing.
        && let Ok(found) = list(None).await
    {
        found
    } else {
        let lists: Vec<_> = namespaces.iter().cloned().map(Some).map(list).collect();
        stream::iter(lists).buffered(AT_ONCE).try_concat().await?
    };
    // The API server has `a-1/` before `a/`, and a plan must not depend on the way that was taken.
    found.sort_by_key(|(namespace, _)| *namespace);
    Ok(found.into_iter().map(|(_, object)| object).collect())
}
