//! What is listed, and a page of it.

use std::pin::pin;

use futures::AsyncReadExt as _;
use kube::Client;
use kube::api::ListParams;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::cluster::client::error::describe;
use crate::cluster::objects::discovery::Kind;

/// Why a site could not be collected. There is no partial collection.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    #[error("failed to list {kind} in {}: {}", namespace.as_deref().unwrap_or("the cluster"), describe(source))]
    List {
        kind: String,
        /// Namespace. None: the whole cluster.
        namespace: Option<String>,
        source: Box<kube::Error>,
    },
    #[error("failed to read {kind} {name}: {}", describe(source))]
    Get { kind: String, name: String, source: Box<kube::Error> },
    #[error("the namespace {0} is being deleted")]
    NamespaceTerminating(String),
    #[error("the namespace {0} was deleted while the site was read")]
    NamespaceDeletedMeanwhile(String),
    #[error("a listed {0} has no name")]
    Nameless(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// As the storage has it now. For backups and everything before an irreversible step.
    Live,
    /// As the API server's cache has it: faster, and may be a moment old. For counting.
    Cached,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    /// The objects, as text: taken apart they are many times as large, and are so one at a time. Some API
    /// servers say `null` for an empty list.
    pub(super) items: Option<Vec<Box<RawValue>>>,
    /// Whether the list begins with it: what was read before counts no more.
    #[serde(skip)]
    pub is_first: bool,
    /// The size of the response.
    #[serde(skip)]
    pub bytes: usize,
    #[serde(default)]
    pub metadata: PageMetadata,
}

impl Page {
    /// Requests a page. None: the response has more than `max_bytes`, and was not read further.
    pub(super) async fn request(
        client: &Client,
        path: String,
        params: &ListParams,
        metadata_alone: bool,
        max_bytes: usize,
    ) -> kube::Result<Option<Self>> {
        let requests = kube::core::Request::new(path);
        let request = match metadata_alone {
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

    /// How many objects a list has, by asking for one of them. None: nobody can tell, as of more than one by a label.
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
            // The number is an estimate: a list that goes on never counts as empty.
            Some(_) => metadata.remaining_item_count?.max(1),
            None => 0,
        };
        Some((items.map_or(0, |items| items.len()) + usize::try_from(left).ok()?, metadata))
    }

    pub fn objects<'a>(&'a self, kind: &'a Kind) -> impl Iterator<Item = kube::Result<Value>> + 'a {
        self.items.iter().flatten().map(|item| {
            let mut live: Value = item.get().parse().map_err(kube::Error::SerdeError)?;
            // Items of a list of a built-in kind don't say what they are.
            live["apiVersion"] = json!(kind.resource.api_version);
            live["kind"] = json!(kind.resource.kind);
            Ok(live)
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageMetadata {
    /// Where to go on. Empty: it was the last page.
    #[serde(default, rename = "continue")]
    next: String,
    #[serde(default)]
    pub resource_version: String,
    pub remaining_item_count: Option<i64>,
}

impl PageMetadata {
    /// Where to go on. None: it was the last page.
    pub fn next(&self) -> Option<&str> {
        Some(&*self.next).filter(|token| !token.is_empty())
    }
}

/// Which objects are listed: a kind, in a namespace or the whole cluster, by label.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub kind: Kind,
    pub namespace: Option<String>,
    pub labels: Option<String>,
}

impl Listed {
    pub(super) fn failed(&self, source: kube::Error) -> CollectError {
        CollectError::List {
            kind: format!("{} {}", self.kind.resource.api_version, self.kind.resource.kind),
            namespace: self.namespace.clone(),
            source: Box::new(source),
        }
    }

    /// The objects on a page of this list.
    pub fn objects<'a>(
        &'a self,
        page: &'a Page,
    ) -> impl Iterator<Item = Result<Value, CollectError>> + 'a {
        page.objects(&self.kind).map(|live| live.map_err(|error| self.failed(error)))
    }
}
