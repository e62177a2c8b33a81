//! Paginated lists of Restores, DeletionRequests and Backups, used to check whether a backup or
//! volume is still needed.

use kube::Api;
use kube::core::DeserializeGuard;

use super::context::Context;
use crate::cluster::client::error::{During, Error, Result};
use crate::cluster::client::id_lookup::escape_selector_value;
use crate::cluster::client::list::Pages;

use crate::kinds::{Backup, DeletionRequest, Restore, names};

pub const PAGE: u32 = 200;

/// Excludes the final states, so that a request with no state or an unknown state counts as open.
const OPEN_REQUESTS: &str =
    "status.state!=Completed,status.state!=Refused,status.state!=Expired,status.state!=Cancelled";

pub async fn open_restores(ctx: &Context) -> Result<Vec<DeserializeGuard<Restore>>> {
    list_all(ctx, Pages::of(PAGE).fields("status.completionTime="), "list unfinished Restores")
        .await
}

pub async fn open_requests(ctx: &Context) -> Result<Vec<DeletionRequest>> {
    read_requests(ctx, Pages::of(PAGE).fields(OPEN_REQUESTS)).await
}

/// Lists all requests. Finished requests are kept as tombstones, so there can be thousands.
pub async fn requests(ctx: &Context) -> Result<Vec<DeletionRequest>> {
    read_requests(ctx, Pages::of(PAGE)).await
}

async fn read_requests(ctx: &Context, pages: Pages) -> Result<Vec<DeletionRequest>> {
    let all = list_all::<DeletionRequest>(ctx, pages, "list DeletionRequests").await?;
    let all = all.into_iter().map(|request| {
        request.0.map_err(|error| Error::other("parse a DeletionRequest", error.error))
    });
    all.collect()
}

/// Lists the Backups of one Site ID. Uses a field selector, because a fleet has tens of thousands.
pub async fn backups_of(ctx: &Context, id: &str) -> Result<Vec<DeserializeGuard<Backup>>> {
    let selector = format!("status.site.id={}", escape_selector_value(id));
    let operation = format!("list the Backups of the Site with ID {id}");
    list_all(ctx, Pages::of(PAGE).fields(&selector), &operation).await
}

/// Lists the Backups of the DeletionRequest with this UID.
pub async fn backups_for(ctx: &Context, request: &str) -> Result<Vec<DeserializeGuard<Backup>>> {
    let selector = format!("{}={request}", names::LABEL_REQUEST_UID);
    list_all(ctx, Pages::of(PAGE).labels(&selector), "list the Backups of a DeletionRequest").await
}

/// Returns what `select` finds in all Backups, without keeping them in memory.
pub async fn backups<T>(ctx: &Context, select: impl Fn(Backup) -> Option<T>) -> Result<Vec<T>> {
    let api: Api<DeserializeGuard<Backup>> = Api::all(ctx.client.clone());
    let all = Pages::of(PAGE).filter_map(&api, |backup| select(backup.0.ok()?)).await;
    all.during("list Backups")
}

async fn list_all<K>(
    ctx: &Context,
    pages: Pages,
    operation: &str,
) -> Result<Vec<DeserializeGuard<K>>>
where
    K: kube::Resource<DynamicType = ()> + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let api: Api<DeserializeGuard<K>> = Api::all(ctx.client.clone());
    pages.filter_map(&api, Some).await.during(operation)
}
