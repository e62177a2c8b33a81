//! Lists of every object of a kind, for what must know whether anything still needs something.

use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use crate::api::{Backup, DeletionRequest, Restore};
use crate::cluster::{Context, During, Error, Pages, Result, selectable};

pub const PAGE: u32 = 200;

pub async fn running(ctx: &Context) -> Result<Option<String>> {
    let mut all = every::<Restore>(ctx, Pages::of(PAGE), "list every Restore").await?.into_iter();
    let runs = |restore: &DeserializeGuard<Restore>| match &restore.0 {
        Ok(restore) => !restore.has_ended(),
        Err(_) => true,
    };
    Ok(all.find(runs).map(|restore| restore.name_any()))
}

pub async fn requests(ctx: &Context) -> Result<Vec<DeletionRequest>> {
    let all = every::<DeletionRequest>(ctx, Pages::of(PAGE), "list every DeletionRequest").await?;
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

pub async fn every<K>(
    ctx: &Context,
    mut pages: Pages,
    doing: &str,
) -> Result<Vec<DeserializeGuard<K>>>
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
