//! Reads a list, page by page, with a limit on the bytes of a page.
//!
//! The API server limits a page only by its number of objects. A response that exceeds the byte
//! limit is abandoned and requested again with fewer objects.

use kube::api::ListParams;
use serde_json::Value;

use super::lists::Lists;
use super::page::{CollectError, Freshness, ListScope, Page};

/// The default number of objects per page.
pub(super) const PAGE: u32 = 500;
/// The byte limit of a page of [`PAGE`] objects. Few such lists are read at a time.
const LARGE_PAGE_BYTES: usize = 4 * 1024 * 1024;
/// The byte limit of other pages. Every running backup reads several.
const PAGE_BYTES: usize = 1024 * 1024;
/// The divisor for the number of objects after a page was too large.
const SHRINK: u32 = 8;
/// A URL can have 64 KiB.
const MAX_TOKEN_BYTES: usize = 60_000;
const MAX_GROWN_PAGE_BYTES: usize = 32 * 1024 * 1024;
/// How many times a list restarts after its continue token expires.
const RESTARTS: usize = 3;

pub(crate) struct Reader {
    pub listed: ListScope,
    /// Whether to request only the objects' metadata.
    pub metadata_only: bool,
    /// The number of restarts that remain.
    pub restarts: usize,
    lists: Lists,
    freshness: Freshness,
    max_limit: u32,
    /// The number of objects to request next.
    limit: u32,
    token: Option<String>,
    is_done: bool,
}

impl Reader {
    /// Starts a list with at most `limit` objects on a page. The API server's cache ignores the
    /// limit, so a cached list that is too large for one page is read live.
    pub fn of(listed: ListScope, lists: &Lists, freshness: Freshness, limit: u32) -> Self {
        Self {
            lists: lists.clone(),
            listed,
            freshness,
            max_limit: limit,
            limit,
            token: None,
            is_done: false,
            metadata_only: false,
            restarts: RESTARTS,
        }
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the next page, or `None` after the last one. The list restarts if its continue token
    /// expires because of a slow reader or a compaction; see [`Page::is_first`].
    pub async fn next(&mut self) -> Result<Option<Page>, CollectError> {
        while !self.is_done {
            let is_smallest = self.freshness == Freshness::Live && self.limit == 1;
            let max_bytes = if is_smallest { usize::MAX } else { self.max_bytes() };
            if let Some(page) = self.next_within(max_bytes).await? {
                return Ok(Some(page));
            }
            match self.freshness {
                Freshness::Cached => self.freshness = Freshness::Live,
                Freshness::Live => self.limit = (self.limit / SHRINK).max(1),
            }
        }
        Ok(None)
    }

    /// Returns the next page if it has at most `max_bytes`. Otherwise the position in the list is
    /// unchanged.
    pub async fn next_within(&mut self, max_bytes: usize) -> Result<Option<Page>, CollectError> {
        while !self.is_done {
            match self.continuable_page(max_bytes).await {
                Ok(None) => break,
                Ok(Some(mut page)) => {
                    page.is_first = self.token.is_none();
                    self.token = page.metadata.next().map(str::to_owned);
                    self.is_done = self.token.is_none();
                    self.adapt_limit(&page);
                    return Ok(Some(page));
                }
                Err(kube::Error::Api(status)) if status.code == 410 && self.restarts > 0 => {
                    self.restarts -= 1;
                    self.token = None;
                }
                Err(error) => return Err(self.listed.failed(error)),
            }
        }
        Ok(None)
    }

    /// Reads the whole list and collects the results of `keep`.
    pub async fn filter_map<T>(
        mut self,
        keep: impl Fn(Value) -> Option<T>,
    ) -> Result<Vec<T>, CollectError> {
        let mut found = vec![];
        while let Some(page) = self.next().await? {
            if page.is_first {
                found.clear();
            }
            for live in self.listed.objects(&page) {
                found.extend(keep(live?));
            }
        }
        Ok(found)
    }

    fn max_bytes(&self) -> usize {
        if self.max_limit >= PAGE { LARGE_PAGE_BYTES } else { PAGE_BYTES }
    }

    /// Aims at three quarters of the byte limit. Growth is slow, because large objects may follow.
    fn adapt_limit(&mut self, page: &Page) {
        let objects = page.items.as_ref().map_or(0, Vec::len);
        if let Some(each) = page.bytes.checked_div(objects) {
            let fitting = u32::try_from(self.max_bytes() / 4 * 3 / each.max(1)).unwrap_or(u32::MAX);
            self.limit = fitting.min(self.limit * 2).clamp(1, self.max_limit);
        }
    }

    /// A continue token contains the name of the last object. If that does not fit into a URL, the page
    /// grows until it ends with another object.
    async fn continuable_page(&self, max_bytes: usize) -> kube::Result<Option<Page>> {
        let mut limit = self.limit;
        let Some(mut page) = self.page(limit, max_bytes).await? else { return Ok(None) };

        while page.metadata.next().is_some_and(|token| token.len() > MAX_TOKEN_BYTES) {
            limit = limit.saturating_mul(2);
            let larger = self.page(limit, MAX_GROWN_PAGE_BYTES).await?;
            page = larger.ok_or_else(|| {
                kube::Error::Service(
                    "too many objects in a row have names of more than 40 kB; delete them".into(),
                )
            })?;
        }
        Ok(Some(page))
    }

    async fn page(&self, limit: u32, max_bytes: usize) -> kube::Result<Option<Page>> {
        let params = ListParams {
            label_selector: self.listed.labels.clone(),
            continue_token: self.token.clone(),
            ..ListParams::default()
        };
        let params = match self.freshness {
            Freshness::Live => params.limit(limit),
            Freshness::Cached => params.match_any(),
        };
        if self.freshness == Freshness::Live
            && self.token.is_none()
            && let Some(page) = self.lists.empty(&self.listed).await
        {
            return Ok(Some(page));
        }
        let path = self.listed.kind.path(self.listed.namespace.as_deref());
        Page::request(self.lists.client(), path, &params, self.metadata_only, max_bytes).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use kube::discovery::ApiResource;

    use super::*;
    use crate::cluster::objects::discovery::Kind;

    /// Lists objects of these sizes. Returns the bytes of the largest page and the number of requests.
    async fn read(sizes: Vec<usize>, freshness: Freshness, limit: u32) -> (usize, usize) {
        let (total, requests) = (sizes.len(), Arc::new(AtomicUsize::new(0)));
        let counter = requests.clone();
        let server = tower::service_fn(move |request: Request<Body>| {
            counter.fetch_add(1, Ordering::Relaxed);
            let number = |name: &str| {
                let mut pairs = request.uri().query().unwrap_or_default().split('&');
                pairs.find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok())
            };
            let from = number("continue=").unwrap_or(0);
            let to = total.min(from + number("limit=").unwrap_or(total));
            let item = |n: usize| format!(r#"{{"n":{n},"data":"{}"}}"#, "x".repeat(sizes[n]));
            let items = (from..to).map(item).collect::<Vec<_>>().join(",");
            let next = if to < total { to.to_string() } else { String::new() };
            let list = format!(r#"{{"items":[{items}],"metadata":{{"continue":"{next}"}}}}"#);
            let response = Response::new(Body::from(list.into_bytes()));
            async { Ok::<_, std::convert::Infallible>(response) }
        });
        let resource = ApiResource::erase::<k8s_openapi::api::core::v1::Secret>(&());
        let kind = Kind { resource, namespaced: true };
        let listed = ListScope { kind, namespace: None, labels: None };
        let lists = Lists::from(&Client::new(server, "default"));
        let mut reader = Reader::of(listed, &lists, freshness, limit);
        let (mut largest, mut seen) = (0, 0);
        while let Some(page) = reader.next().await.unwrap() {
            largest = largest.max(page.bytes);
            for object in reader.listed.objects(&page) {
                assert_eq!(object.unwrap()["n"], seen, "each object is read once, in order");
                seen += 1;
            }
        }
        assert_eq!(seen, total);
        (largest, requests.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn a_page_is_bounded_by_bytes() {
        let small_then_large = [vec![100; 600], vec![1_000_000; 12], vec![100; 600]].concat();
        for (sizes, freshness, limit, bound) in [
            (vec![400_000; 30], Freshness::Live, PAGE, LARGE_PAGE_BYTES),
            (small_then_large, Freshness::Live, PAGE, LARGE_PAGE_BYTES),
            (vec![400_000; 30], Freshness::Cached, 20, PAGE_BYTES),
            (vec![200_000; 30], Freshness::Live, 250, PAGE_BYTES),
            // An object above the limit gets a page of its own.
            (vec![1_400_000; 3], Freshness::Live, 20, 1_400_100),
        ] {
            let (largest, _) = read(sizes, freshness, limit).await;
            assert!(largest <= bound, "{freshness:?}, limit {limit}: {largest} bytes");
        }
    }

    #[tokio::test]
    async fn small_objects_need_no_more_requests() {
        assert_eq!(read(vec![2000; 2000], Freshness::Live, PAGE).await.1, 4);
        assert_eq!(read(vec![2000; 100], Freshness::Cached, 20).await.1, 1);
    }
}
