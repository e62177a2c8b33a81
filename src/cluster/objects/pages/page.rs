//! List requests, their pages and their errors.

use std::pin::pin;

use futures::AsyncReadExt as _;
use kube::Client;
use kube::api::ListParams;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::cluster::client::depth::TOO_DEEP;
use crate::cluster::client::error::describe;
use crate::cluster::objects::discovery::Kind;

/// The reason why a site's objects could not be collected. Collection never returns a partial
/// result.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    #[error("failed to list {kind} in {}: {}", namespace.as_deref().unwrap_or("the cluster"), describe(source))]
    List {
        kind: String,
        /// `None` for a cluster-wide list.
        namespace: Option<String>,
        source: Box<kube::Error>,
    },
    #[error("failed to read {kind} {name}: {}", describe(source))]
    Get { kind: String, name: String, source: Box<kube::Error> },
    #[error("namespace {0} is being deleted")]
    NamespaceTerminating(String),
    #[error("namespace {0} was deleted while the site was being read")]
    NamespaceDeletedDuringRead(String),
    #[error("the API server listed a {0} without a name")]
    Nameless(String),
    #[error("{0} {TOO_DEEP}; flatten or delete it")]
    TooDeep(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// A consistent read. Use it for backups and before every irreversible step.
    Live,
    /// A read from the API server's cache, which is faster but can be slightly stale. Use it for
    /// counts.
    Cached,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    /// The objects as raw JSON. They are parsed one at a time, because parsed objects are many
    /// times larger. Some API servers return `null` for an empty list.
    pub(super) items: Option<Vec<Box<RawValue>>>,
    /// Whether the list starts with this page. If so, discard any earlier pages.
    #[serde(skip)]
    pub is_first: bool,
    /// The size of the response.
    #[serde(skip)]
    pub bytes: usize,
    #[serde(default)]
    pub metadata: PageMetadata,
}

impl Page {
    /// Requests a page. Stops reading and returns `None` if the response exceeds `max_bytes`.
    pub(super) async fn request(
        client: &Client,
        path: String,
        params: &ListParams,
        metadata_only: bool,
        max_bytes: usize,
    ) -> kube::Result<Option<Self>> {
        let requests = kube::core::Request::new(path);
        let request = match metadata_only {
            true => requests.list_metadata(params),
            false => requests.list(params),
        };
        let body = client.request_stream(request.map_err(kube::Error::BuildRequest)?).await?;
        let mut body = pin!(body.take((max_bytes as u64).saturating_add(1)));
        let mut text = vec![];
        let read = body.read_to_end(&mut text).await;
        let bytes = read.map_err(|error| kube::Error::Service(Box::new(error)))?;
        if bytes > max_bytes {
            return Ok(None);
        }
        let page: Self = serde_json::from_slice(&text).map_err(kube::Error::SerdeError)?;
        Ok(Some(Self { bytes, ..page }))
    }

    /// Counts the objects of a list by requesting one of them. Returns `None` if the count is
    /// unknown, for example if a label selector matches several objects.
    pub(super) async fn count(
        client: &Client,
        path: String,
        label: Option<&str>,
    ) -> Option<(usize, PageMetadata)> {
        let label_selector = label.map(str::to_owned);
        let first = ListParams { label_selector, limit: Some(1), ..ListParams::default() };
        let page = Self::request(client, path, &first, true, usize::MAX).await;
        let Self { items, metadata, .. } = page.ok()??;
        let left = match metadata.next() {
            // The remaining count is an estimate. A list with a continue token must never count as
            // empty.
            Some(_) => metadata.remaining_item_count?.max(1),
            None => 0,
        };
        Some((items.map_or(0, |items| items.len()) + usize::try_from(left).ok()?, metadata))
    }

    pub fn objects<'a>(&'a self, kind: &'a Kind) -> impl Iterator<Item = kube::Result<Value>> + 'a {
        self.items.iter().flatten().map(|item| {
            let mut live: Value = item.get().parse().map_err(kube::Error::SerdeError)?;
            // Items in a list of a built-in kind have no `apiVersion` or `kind`.
            live["apiVersion"] = json!(kind.resource.api_version);
            live["kind"] = json!(kind.resource.kind);
            Ok(live)
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageMetadata {
    /// The continue token. Empty on the last page.
    #[serde(default, rename = "continue")]
    next: String,
    #[serde(default)]
    pub resource_version: String,
    pub remaining_item_count: Option<i64>,
}

impl PageMetadata {
    /// The continue token, or `None` on the last page.
    pub fn next(&self) -> Option<&str> {
        Some(&*self.next).filter(|token| !token.is_empty())
    }
}

/// The scope of a list: a kind, an optional namespace and an optional label selector.
#[derive(Clone, Debug)]
pub(crate) struct ListScope {
    pub kind: Kind,
    pub namespace: Option<String>,
    pub labels: Option<String>,
}

impl ListScope {
    pub(super) fn failed(&self, source: kube::Error) -> CollectError {
        CollectError::List {
            kind: format!("{} {}", self.kind.resource.api_version, self.kind.resource.kind),
            namespace: self.namespace.clone(),
            source: Box::new(source),
        }
    }

    /// Parses the objects on a page of this list.
    pub fn objects<'a>(
        &'a self,
        page: &'a Page,
    ) -> impl Iterator<Item = Result<Value, CollectError>> + 'a {
        page.objects(&self.kind).map(|live| live.map_err(|error| self.failed(error)))
    }
}
