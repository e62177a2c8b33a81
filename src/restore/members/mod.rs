//! Finds the data of a recovery that may not fit together: members of a database, PVCs of a Pod, and files of a live copy.

mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use serde_json::Value;

use self::decide::{Disk, Facts, Pod};
use super::gate::observe::tenant;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{RestoreFailure, Site, Time};

/// How long a recovery waits for members that will need a rebuild anyway.
pub const START_SECONDS: i64 = 120;
/// A restore can be repeated for this long, which must not turn its failure into a success.
const REPEAT_SECONDS: i64 = 86_400;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// The user has chosen its PVCs.
    Rollback,
    WholeSite,
    Other,
}

/// Returns a failure for each member that must be rebuilt or checked. The recovery began at `start`.
pub async fn to_rebuild(
    ctx: &Context,
    site: &Site,
    start: Time,
    recovery: Recovery,
) -> Result<Vec<RestoreFailure>> {
    let namespaces = BTreeSet::from_iter(site.namespace_names());
    let earliest =
        start.plus_seconds(if recovery == Recovery::WholeSite { -REPEAT_SECONDS } else { 0 });
    let failed = |error| Error::other("check whether the members of a database agree", error);

    let kind = api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
    let read = |live: Value| Some((ObjectKey::of(&live)?, Disk::of(&live, start, earliest)));
    let disks = in_namespaces(&ctx.client, &kind, &namespaces, read).await.map_err(failed)?;

    let disks = BTreeMap::from_iter(disks.into_iter().flatten());
    if disks.values().all(|it| it.saved().is_none()) {
        return Ok(vec![]);
    }

    let kind = api_kind("v1", "Pod", "pods", true);
    let read = |live: Value| Some((ObjectKey::of(&live)?, Pod::of(&live)));
    let pods = in_namespaces(&ctx.client, &kind, &namespaces, read).await.map_err(failed)?;

    let facts = Facts {
        site: site.name_any(),
        tenant: tenant(ctx, site, &[]).await?,
        disks,
        pods: pods.into_iter().flatten().collect(),
        names_claims: recovery == Recovery::Rollback,
    };
    Ok(decide::to_rebuild(&facts))
}
