//! Read helpers that limit the load on the API server: paged lists, reads by name and cached reads.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{Api, GetParams, ListParams, PartialObjectMeta};
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;

use crate::cluster::client::error::{During, Result, is_not_found};

/// Above this many objects, list the whole kind instead of reading each object. Individual reads
/// are faster for small sets, such as 150 of 10,000 Sites.
pub const MANY: usize = 500;
const PAGE: u32 = 500;
const CONCURRENCY: usize = 16;

/// The position in a paged list.
#[derive(Debug)]
pub struct Pages(Option<ListParams>);

impl Pages {
    /// Starts a list with at most `limit` objects per page.
    pub fn of(limit: u32) -> Self {
        Self(Some(ListParams::default().limit(limit)))
    }

    /// Adds a field selector.
    pub fn fields(self, selector: &str) -> Self {
        Self(self.0.map(|params| params.fields(selector)))
    }

    /// Adds a label selector.
    pub fn labels(self, selector: &str) -> Self {
        Self(self.0.map(|params| params.labels(selector)))
    }

    /// The parameters for the next page, or `None` after the last page.
    pub fn next(&self) -> Option<&ListParams> {
        self.0.as_ref()
    }

    /// Advances past the page with this metadata.
    pub fn advance(&mut self, page: &ListMeta) {
        let token = page.continue_.as_deref().filter(|token| !token.is_empty());
        self.0 = self.0.take().zip(token).map(|(params, token)| params.continue_token(token));
    }

    /// Reads the next page. Returns `None` after the last page.
    pub async fn read<K>(&mut self, api: &Api<K>) -> kube::Result<Option<Vec<K>>>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        let Some(params) = self.next() else { return Ok(None) };
        let page = api.list(params).await?;

        self.advance(&page.metadata);
        Ok(Some(page.items))
    }

    /// Like [`Self::read`], but reads only the metadata.
    pub async fn read_metadata<K>(
        &mut self,
        api: &Api<K>,
    ) -> kube::Result<Option<Vec<PartialObjectMeta<K>>>>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        let Some(params) = self.next() else { return Ok(None) };
        let page = api.list_metadata(params).await?;

        self.advance(&page.metadata);
        Ok(Some(page.items))
    }

    /// Passes each object to `visit`, with one page in memory at a time.
    pub async fn visit<K>(mut self, api: &Api<K>, mut visit: impl FnMut(K)) -> kube::Result<()>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        while let Some(page) = self.read(api).await? {
            page.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    /// Like [`Self::visit`], but reads only the metadata.
    pub async fn visit_metadata<K>(
        mut self,
        api: &Api<K>,
        mut visit: impl FnMut(PartialObjectMeta<K>),
    ) -> kube::Result<()>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        while let Some(page) = self.read_metadata(api).await? {
            page.into_iter().for_each(&mut visit);
        }
        Ok(())
    }

    /// Collects the results of `keep`.
    pub async fn filter_map<K, T>(
        self,
        api: &Api<K>,
        keep: impl Fn(K) -> Option<T>,
    ) -> kube::Result<Vec<T>>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        let mut all = vec![];
        self.visit(api, |object| all.extend(keep(object))).await?;
        Ok(all)
    }
}

/// Reads the cluster-scoped objects with these names, sorted by name. Missing objects are omitted.
/// Uses a list if the names are many or cover at least half of the kind.
pub async fn by_name<K>(api: &Api<K>, names: &BTreeSet<String>, plural: &str) -> Result<Vec<K>>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let are_most = async {
        let all = count::<K>(&api.clone().into_client()).await;
        all.is_ok_and(|all| usize::try_from(all).is_ok_and(|all| all <= 2 * names.len()))
    };
    if names.len() > MANY || (names.len() > CONCURRENCY && are_most.await) {
        let wanted = |object: &K| names.contains(&object.name_any());
        match list_where(api, &format!("list all {plural}"), wanted).await {
            // The malformed object may be unrelated, so fall back to individual reads.
            Err(error) if error.is_unreadable() => {}
            listed => return listed,
        }
    }
    let names: Vec<String> = names.iter().cloned().collect();
    let reads = stream::iter(names).map(|name| async move {
        api.get_opt(&name).await.during(format!("read {name} ({plural})"))
    });
    let all: Vec<Option<K>> = reads.buffered(CONCURRENCY).try_collect().await?;
    Ok(all.into_iter().flatten().collect())
}

/// Reads an object from the API server's cache, which avoids an etcd read and decoding. The result
/// can be stale, so do not base an irreversible step on it.
pub async fn get_cached<K>(api: &Api<K>, name: &str) -> Result<Option<K>>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    match api.get_with(name, &GetParams::any()).await {
        Err(error) if is_not_found(&error) => Ok(None),
        read => read.map(Some).during(format!("read {} {name}", K::kind(&()))),
    }
}

/// Counts the objects of a kind from one page and its `remainingItemCount`.
pub async fn count<K>(client: &Client) -> Result<i64>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let operation = format!("count {} objects", K::kind(&()));
    let api: Api<K> = Api::all(client.clone());
    let mut page = api.list_metadata(&ListParams::default().limit(1)).await.during(&operation)?;
    let has_more = page.metadata.continue_.as_ref().is_some_and(|token| !token.is_empty());
    if has_more && page.metadata.remaining_item_count.is_none() {
        page = api.list_metadata(&ListParams::default()).await.during(&operation)?;
    }
    let seen = i64::try_from(page.items.len()).unwrap_or(i64::MAX);
    Ok(seen.saturating_add(page.metadata.remaining_item_count.unwrap_or(0)))
}

pub async fn list_where<K>(
    api: &Api<K>,
    operation: &str,
    wanted: impl Fn(&K) -> bool,
) -> Result<Vec<K>>
where
    K: Clone + DeserializeOwned + Debug,
{
    list_filter_map(api, operation, move |object: K| wanted(&object).then_some(object)).await
}

/// Collects the results of `keep`, with one page of whole objects in memory at a time.
pub async fn list_filter_map<K, T>(
    api: &Api<K>,
    operation: &str,
    keep: impl Fn(K) -> Option<T>,
) -> Result<Vec<T>>
where
    K: Clone + DeserializeOwned + Debug,
{
    Pages::of(PAGE).filter_map(api, keep).await.during(operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_every_page_once() {
        let metadata = |token: Option<&str>| ListMeta {
            continue_: token.map(str::to_owned),
            ..ListMeta::default()
        };
        let mut pages = Pages::of(7);
        let next_params = |pages: &Pages| pages.next().map(|p| (p.limit, p.continue_token.clone()));
        assert_eq!(next_params(&pages), Some((Some(7), None)));
        pages.advance(&metadata(Some("second")));
        assert_eq!(next_params(&pages), Some((Some(7), Some("second".to_owned()))));
        pages.advance(&metadata(Some("third")));
        assert_eq!(next_params(&pages), Some((Some(7), Some("third".to_owned()))));
        // The last page has either no continue token or an empty one.
        for last in [None, Some("")] {
            let mut pages = Pages::of(7);
            pages.advance(&metadata(last));
            assert_eq!(next_params(&pages), None);
        }
    }
}
