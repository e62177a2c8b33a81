//! Reads a list, page by page.

use kube::api::ListParams;
use serde_json::Value;

use super::lists::Lists;
use super::page::{CollectError, Freshness, Listed, Page};

/// Objects on a page, where nothing speaks for fewer.
pub(super) const PAGE: u32 = 500;
/// How often a list is begun anew when the API server has forgotten where it was.
const RESTARTS: usize = 3;

pub(crate) struct Reader {
    pub listed: Listed,
    /// Whether objects come without what they hold.
    pub metadata_alone: bool,
    /// How often it may still begin anew.
    pub restarts: usize,
    lists: Lists,
    first: ListParams,
    next: Option<ListParams>,
}

impl Reader {
    /// Begins to read, with at most so many objects on a page; no limit where the list comes from
    /// the API server's cache.
    pub fn of(listed: Listed, lists: &Lists, freshness: Freshness, limit: u32) -> Self {
        let first = ListParams { label_selector: listed.labels.clone(), ..ListParams::default() };
        let first = match freshness {
            Freshness::Live => first.limit(limit),
            Freshness::Cached => first.match_any(),
        };
        Self {
            lists: lists.clone(),
            listed,
            next: Some(first.clone()),
            first,
            metadata_alone: false,
            restarts: RESTARTS,
        }
    }

    /// The next page. None: the last one was read. Where the API server has forgotten where the list
    /// was, for a slow reader or a compaction, it begins anew: see [`Page::is_first`].
    pub async fn next(&mut self) -> Result<Option<Page>, CollectError> {
        while let Some(params) = &self.next {
            match self.page(params).await {
                Ok(mut page) => {
                    page.is_first = params.continue_token.is_none();
                    let token = page.metadata.next();
                    self.next = token.map(|token| self.first.clone().continue_token(token));
                    return Ok(Some(page));
                }
                Err(kube::Error::Api(status)) if status.code == 410 && self.restarts > 0 => {
                    self.restarts -= 1;
                    self.next = Some(self.first.clone());
                }
                Err(error) => return Err(self.listed.failed(error)),
            }
        }
        Ok(None)
    }

    /// Reads to the end, and keeps what `keep` makes of each object.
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

    async fn page(&self, params: &ListParams) -> kube::Result<Page> {
        let is_live = params.limit.is_some();
        if is_live
            && params.continue_token.is_none()
            && let Some(page) = self.lists.empty(&self.listed).await
        {
            return Ok(page);
        }
        let path = self.listed.kind.path(self.listed.namespace.as_deref());
        Page::request(self.lists.client(), path, params, self.metadata_alone).await
    }
}
