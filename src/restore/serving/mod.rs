//! Decides whether a tenant serves. Every restore, undo and rollback asks [`check`] before it succeeds.

pub(super) mod decide;
pub(super) mod facts;
pub mod history;
mod observe;
mod survey;
#[cfg(test)]
mod tests;

use crate::cluster::{Context, Result};

pub use facts::{Expected, Need, Problem, path_of};
pub use observe::services;
pub use survey::survey;

pub async fn check(ctx: &Context, expected: &Expected) -> Result<Vec<Problem>> {
    let facts = Box::pin(observe::observe(ctx, expected)).await?;
    Ok(decide::problems(expected, &facts))
}
