//! Reads that spare the API server: page by page, by name, from its cache.

use std::collections::BTreeSet;
use std::fmt::Debug;

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::{Api, GetParams, ListParams};
use kube::{Client, ResourceExt};
use serde::de::DeserializeOwned;

use crate::cluster::client::error::{During, Result, is_not_found};

/// More objects than this are not asked for one by one: all of their kind are listed, page by page.
/// Measured by `cargo bench --bench dry_run`: 150 of 10,000 Sites are read 1 s sooner one by one.
pub const MANY: usize = 500;
const PAGE: u32 = 500;
const CONCURRENCY: usize = 16;

/// How far a list was read.
#[derive(Debug)]
pub struct Pages(Option<ListParams>);

impl Pages {
    /// A list of which nothing was read, with at most so many objects on a page.
    pub fn of(limit: u32) -> Self {
        Self(Some(ListParams::default().limit(limit)))
    }

    /// The same of the objects alone whose fields are so.
    pub fn fields(self, selector: &str) -> Self {
        Self(self.0.map(|params| params.fields(selector)))
    }

    /// The same of the objects alone whose labels are so.
    pub fn labels(self, selector: &str) -> Self {
        Self(self.0.map(|params| params.labels(selector)))
    }

    /// What to ask for next. None: the last page was read.
    pub fn next(&self) -> Option<&ListParams> {
        self.0.as_ref()
    }

    /// Turns this page, which was read.
    pub fn turn(&mut self, page: &ListMeta) {
        let token = page.continue_.as_deref().filter(|token| !token.is_empty());
        self.0 = self.0.take().zip(token).map(|(params, token)| params.continue_token(token));
    }
}

/// The cluster-scoped objects of these names that exist, in the order of the names. Many, or half of all that there
/// are, are taken from a list.
pub async fn by_name<K>(api: &Api<K>, names: &BTreeSet<String>, what: &str) -> Result<Vec<K>>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let are_most = async {
        let all = count::<K>(&api.clone().into_client()).await;
        all.is_ok_and(|all| usize::try_from(all).is_ok_and(|all| all <= 2 * names.len()))
    };
    if names.len() > MANY || (names.len() > CONCURRENCY && are_most.await) {
        let wanted = |object: &K| names.contains(&object.name_any());
        match list_where(api, &format!("list all {what}"), wanted).await {
            // One that cannot be read, and that nobody may have asked for.
            Err(error) if error.is_unreadable() => {}
            listed => return listed,
        }
    }
    let names: Vec<String> = names.iter().cloned().collect();
    let reads = stream::iter(names).map(|name| async move {
        api.get_opt(&name).await.during(format!("read {name} of the {what}"))
    });
    let all: Vec<Option<K>> = reads.buffered(CONCURRENCY).try_collect().await?;
    Ok(all.into_iter().flatten().collect())
}

/// An object as the API server's cache has it, which spares it the way to etcd and the decoding. It may be behind:
/// not for what cannot be taken back.
pub async fn get_cached<K>(api: &Api<K>, name: &str) -> Result<Option<K>>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    match api.get_with(name, &GetParams::any()).await {
        Err(error) if is_not_found(&error) => Ok(None),
        read => read.map(Some).during(format!("read the {} {name}", K::kind(&()))),
    }
}

/// How many there are of a kind: of one page, and what the API server says is left.
pub async fn count<K>(client: &Client) -> Result<i64>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let doing = format!("count every {}", K::kind(&()));
    let api: Api<K> = Api::all(client.clone());
    let mut page = api.list_metadata(&ListParams::default().limit(1)).await.during(&doing)?;
    let has_more = page.metadata.continue_.as_ref().is_some_and(|token| !token.is_empty());
    if has_more && page.metadata.remaining_item_count.is_none() {
        page = api.list_metadata(&ListParams::default()).await.during(&doing)?;
    }
    let seen = i64::try_from(page.items.len()).unwrap_or(i64::MAX);
    Ok(seen.saturating_add(page.metadata.remaining_item_count.unwrap_or(0)))
}

pub async fn list_where<K>(api: &Api<K>, doing: &str, wanted: impl Fn(&K) -> bool) -> Result<Vec<K>>
where
    K: Clone + DeserializeOwned + Debug,
{
    let (mut pages, mut all) = (Pages::of(PAGE), vec![]);
    while let Some(params) = pages.next() {
        let page = api.list(params).await.during(doing)?;
        pages.turn(&page.metadata);
        all.extend(page.items.into_iter().filter(|object| wanted(object)));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_is_asked_for_once() {
        let said = |token: Option<&str>| ListMeta {
            continue_: token.map(str::to_owned),
            ..ListMeta::default()
        };
        let mut pages = Pages::of(7);
        let asked = |pages: &Pages| pages.next().map(|p| (p.limit, p.continue_token.clone()));
        assert_eq!(asked(&pages), Some((Some(7), None)));
        pages.turn(&said(Some("second")));
        assert_eq!(asked(&pages), Some((Some(7), Some("second".to_owned()))));
        pages.turn(&said(Some("third")));
        assert_eq!(asked(&pages), Some((Some(7), Some("third".to_owned()))));
        // The API server says it either way.
        for last in [None, Some("")] {
            let mut pages = Pages::of(7);
            pages.turn(&said(last));
            assert_eq!(asked(&pages), None);
        }
    }
}
