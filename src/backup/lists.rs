//! Lists of every object of a kind, for what must know whether anything still needs something.

use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use crate::api::{Backup, DeletionRequest, Restore, names};
use crate::cluster::{Context, During, Error, Pages, Result, selectable};

pub const PAGE: u32 = 200;

/// By what they are not: a request without a state, or with one of a later version, is open.
const OPEN_REQUESTS: &str =
    "status.state!=Completed,status.state!=Refused,status.state!=Expired,status.state!=Cancelled";

/// The name of a Restore that has not ended.
pub async fn running(ctx: &Context) -> Result<Option<String>> {
    Ok(open_restores(ctx).await?.first().map(ResourceExt::name_any))
}

pub async fn open_restores(ctx: &Context) -> Result<Vec<DeserializeGuard<Restore>>> {
    every(ctx, Pages::of(PAGE).fields("status.completionTime="), "list the open Restores").await
}

pub async fn open_requests(ctx: &Context) -> Result<Vec<DeletionRequest>> {
    read_requests(ctx, Pages::of(PAGE).fields(OPEN_REQUESTS)).await
}

/// Those that have ended too: they stay as records, and become thousands.
pub async fn requests(ctx: &Context) -> Result<Vec<DeletionRequest>> {
    read_requests(ctx, Pages::of(PAGE)).await
}

async fn read_requests(ctx: &Context, pages: Pages) -> Result<Vec<DeletionRequest>> {
    let all = every::<DeletionRequest>(ctx, pages, "list the DeletionRequests").await?;
    let all = all.into_iter().map(|request| {
        request.0.map_err(|error| Error::answer("read every DeletionRequest", error.error))
    });
    all.collect()
}

/// The Backups that were made of the site with this id: those of the fleet are ten thousands.
pub async fn backups_of(ctx: &Context, id: &str) -> Result<Vec<DeserializeGuard<Backup>>> {
    let of_site = format!("status.site.id={}", selectable(id));
    let doing = format!("list the Backups of the site with the id {id}");
    every(ctx, Pages::of(PAGE).fields(&of_site), &doing).await
}

/// The Backups that were made for the DeletionRequest with this UID.
pub async fn backups_for(ctx: &Context, request: &str) -> Result<Vec<DeserializeGuard<Backup>>> {
    let of_request = format!("{}={request}", names::LABEL_REQUEST_UID);
    every(ctx, Pages::of(PAGE).labels(&of_request), "list the Backups of a DeletionRequest").await
}

async fn every<K>(ctx: &Context, mut pages: Pages, doing: &str) -> Result<Vec<DeserializeGuard<K>>>
where
    K: kube::Resource<DynamicType = ()> + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let api: Api<DeserializeGuard<K>> = Api::all(ctx.client.clone());
    let mut all = vec![];
    while let Some(params) = pages.next() {
        let page = api.list(params).await.during(doing)?;
        pages.turn(&page.metadata);
        all.extend(page);
    }
    Ok(all)
}
