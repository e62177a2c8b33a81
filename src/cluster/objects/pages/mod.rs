//! Paged lists of objects of any kind.

mod in_namespaces;
mod lists;
mod page;
mod reader;

use kube::Client;
use serde_json::Value;

pub use in_namespaces::in_namespaces;
pub use lists::Lists;
pub use page::{CollectError, Freshness};
pub(crate) use page::{ListScope, Page};
pub(crate) use reader::Reader;

use self::reader::PAGE;
use crate::cluster::client::request::read;
use crate::cluster::objects::discovery::Kind;

/// Lists all objects of a kind in a namespace, or across the cluster.
pub(crate) async fn list(
    client: &Client,
    kind: &Kind,
    namespace: Option<&str>,
    freshness: Freshness,
) -> Result<Vec<Value>, CollectError> {
    let namespace = namespace.map(str::to_owned);
    let listed = ListScope { kind: kind.clone(), namespace, labels: None };
    Reader::of(listed, &client.into(), freshness, PAGE).filter_map(Some).await
}

/// Lists the objects in a scope with a live read.
pub(crate) async fn list_scope(
    client: &Client,
    scope: ListScope,
) -> Result<Vec<Value>, CollectError> {
    Reader::of(scope, &client.into(), Freshness::Live, PAGE).filter_map(Some).await
}

/// Passes every object of a kind to `take`, optionally filtered by label, with one page in memory
/// at a time. After an error, `take` may have received part of the list.
pub(crate) async fn for_each(
    client: &Client,
    kind: &Kind,
    label: Option<&str>,
    freshness: Freshness,
    take: &mut (dyn FnMut(Value) + Send),
) -> Result<(), CollectError> {
    let labels = label.map(str::to_owned);
    let listed = ListScope { kind: kind.clone(), namespace: None, labels };
    let mut pages = Reader::of(listed, &client.into(), freshness, PAGE);
    pages.restarts = 0;
    while let Some(page) = pages.next().await? {
        for live in pages.listed.objects(&page) {
            take(live?);
        }
    }
    Ok(())
}

pub(super) async fn get(
    client: &Client,
    kind: &str,
    name: &str,
    path: &str,
) -> Result<Value, CollectError> {
    read(client, path).await.map_err(|source| CollectError::Get {
        kind: kind.to_owned(),
        name: name.to_owned(),
        source: Box::new(source),
    })
}
