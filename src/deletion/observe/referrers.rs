//! Finds the objects outside a Site that refer to its namespaces. It searches all cluster-scoped objects
//! and the RoleBindings of other namespaces.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use serde_json::Value;

use super::cache::Cache;
use super::workloads::{CONCURRENCY, KINDS_MAX_AGE, Sites, owners};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{Freshness, for_each};
use crate::cluster::objects::references::{Target, into_namespaces};
use crate::cluster::{Context, Result};

pub(super) type References = Arc<Vec<(ObjectKey, Target)>>;

/// Kinds whose objects mirror a Service or a Pod, and are deleted with it.
const MIRRORS: [&str; 3] = ["IPAddress", "CiliumIdentity", "CiliumEndpointSlice"];

/// Adds its referrers to each Site, using a cached search that is at most `max_age` old.
pub(super) async fn read(
    ctx: &Context,
    cache: &Cache<References>,
    max_age: Duration,
    sites: &mut Sites,
) -> Result<()> {
    let owners = owners(sites);
    if owners.is_empty() {
        return Ok(());
    }
    let all = match cache.get("", max_age) {
        Some(all) => all,
        None => {
            let all = Arc::new(search(ctx).await?);
            cache.put("", all.clone());
            all
        }
    };
    for reference in all.iter() {
        for owner in owners.get(&reference.1.namespace).into_iter().flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.referrers.push(reference.clone()));
        }
    }
    Ok(())
}

async fn search(ctx: &Context) -> Result<Vec<(ObjectKey, Target)>> {
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
    let searched =
        kinds.cluster_scoped_data().filter(|kind| !MIRRORS.contains(&&*kind.resource.kind));
    let searched = searched.chain(kinds.find("rbac.authorization.k8s.io/v1", "RoleBinding"));
    let lists: Vec<_> = searched.map(|kind| in_kind(ctx, kind)).collect();
    Ok(stream::iter(lists).buffered(CONCURRENCY).concat().await)
}

/// Skips an unreadable kind, so that it does not block every plan.
async fn in_kind(ctx: &Context, kind: &Kind) -> Vec<(ObjectKey, Target)> {
    let mut found = vec![];
    let mut take = |live: Value| {
        let Some(key) = ObjectKey::of(&live) else { return };
        found.extend(into_namespaces(&live).into_iter().map(|target| (key.clone(), target)));
    };
    if let Err(error) = for_each(&ctx.client, kind, None, Freshness::Live, &mut take).await {
        tracing::warn!(%error, "cannot search a kind for references to Sites");
    }
    found
}
