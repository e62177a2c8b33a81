//! Avoids per-site list requests for unused kinds.
//!
//! Most kinds have no objects in a cluster. When many sites are read, one cluster-wide request
//! checks whether a kind is empty, and all readers share the result. The result is as fresh as a
//! live list, because its request starts after the time that the reader asks about.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kube::Client;
use parking_lot::Mutex;

use super::page::{ListScope, Page, PageMetadata};
use crate::kinds::names;

/// How long a kind is assumed to be in use before it is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Lists {
    client: Client,
    /// `None` disables sharing, so every list is requested individually.
    kinds: Option<Arc<Mutex<HashMap<EmptyKindQuery, SharedRequest>>>>,
    /// The earliest acceptable start of a shared request. `None` means the time of the list call.
    since: Option<Instant>,
}

/// Identifies a check for any object of a kind, optionally restricted to objects with the Site
/// label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct EmptyKindQuery {
    path: String,
    by_label: bool,
}

/// The latest request for a check.
#[derive(Clone)]
struct SharedRequest {
    /// Unset while the previous request is still in flight.
    sent: Arc<OnceLock<Instant>>,
    /// Any waiter can poll this future, because the first caller may be blocked on the store. It
    /// yields `None` if objects exist or the result is unknown.
    result: Shared<BoxFuture<'static, Option<PageMetadata>>>,
}

impl From<&Client> for Lists {
    fn from(client: &Client) -> Self {
        Self { client: client.clone(), kinds: None, since: None }
    }
}

impl Lists {
    /// Creates an instance that shares checks between many sites.
    pub fn shared(client: &Client) -> Self {
        Self { client: client.clone(), kinds: Some(Arc::default()), since: None }
    }

    /// Accepts results from this time onwards, which lets more readers share a request.
    pub fn since(&self, time: Instant) -> Self {
        Self { since: Some(time), ..self.clone() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns an empty page if the cluster has no matching object, or `None` if the list must be
    /// requested.
    pub(super) async fn empty(&self, listed: &ListScope) -> Option<Page> {
        let by_label = listed.namespace.is_none();
        let query = EmptyKindQuery { path: listed.kind.path(None), by_label };
        let result = {
            let mut kinds = self.kinds.as_ref()?.lock();
            let request = match kinds.remove(&query) {
                Some(last) if last.is_valid_since(self.since) => last,
                last => SharedRequest::after(last, self.client.clone(), query.clone()),
            };
            kinds.entry(query).or_insert(request).result.clone()
        };
        Some(Page { items: None, is_first: true, bytes: 0, metadata: result.await? })
    }
}

impl SharedRequest {
    fn after(last: Option<Self>, client: Client, query: EmptyKindQuery) -> Self {
        let sent = Arc::new(OnceLock::new());
        let sent_at = sent.clone();
        let result = async move {
            if let Some(last) = last {
                last.result.await;
            }
            sent_at.get_or_init(Instant::now);
            let label = query.by_label.then_some(names::LABEL_SITE);
            let (count, metadata) = Page::count(&client, query.path, label).await?;
            (count == 0).then_some(metadata)
        };
        Self { sent, result: result.boxed().shared() }
    }

    fn is_valid_since(&self, since: Option<Instant>) -> bool {
        self.sent.get().is_none_or(|sent| {
            let is_used =
                matches!(self.result.peek(), Some(None)) && sent.elapsed() < RECHECK_INTERVAL;
            is_used || since.is_some_and(|since| *sent > since)
        })
    }
}

#[cfg(test)]
#[path = "lists_tests.rs"]
mod tests;
