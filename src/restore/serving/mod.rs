//! Decides whether a tenant serves. Every restore, undo and rollback asks [`check`] before it succeeds.

mod decide;
pub(crate) mod facts;
pub mod history;
pub(super) mod links;
pub(crate) mod memory;
mod observe;
mod path;
mod start;
pub(super) mod summary;
mod survey;
mod symptom;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Context, Result};

pub use facts::{Expected, MissingPods, Need, Problem, has_known_pods, path_of};
pub use observe::services;
pub use survey::survey;

pub async fn check(ctx: &Context, expected: &Expected) -> Result<Vec<Problem>> {
    let facts = Box::pin(observe::observe(ctx, expected)).await?;
    Ok(decide::problems(expected, &facts))
}

/// Returns the custom resources that have fewer ready Pods than `wanted`. `other_owner` knows the
/// owners of the kinds that are not read, such as a custom resource that belongs to another one.
pub async fn missing_pods(
    ctx: &Context,
    wanted: &BTreeMap<ObjectKey, usize>,
    other_owner: impl Fn(&ObjectKey) -> Option<ObjectKey>,
) -> Result<Vec<MissingPods>> {
    let namespaces = wanted.keys().filter_map(|key| key.namespace.clone()).collect();
    let tree = observe::pod_tree(ctx, namespaces).await?;
    Ok(decide::missing_pods(wanted, &tree, other_owner))
}
