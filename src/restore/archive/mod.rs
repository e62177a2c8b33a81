//! Analyzes an archive and plans how each object is restored. Pure.

pub mod access;
mod claim_users;
pub mod claims;
pub mod databases;
pub mod derived;
pub mod drill_pods;
pub mod drill_transform;
pub mod grants;
pub mod index;
pub mod isolation;
mod item;
mod notices;
pub mod plan;
mod revisions;
pub mod rules;
mod services;
mod serving;
pub mod storage_classes;
pub mod transform;

pub use index::{Index, IndexBuilder, notice};
#[cfg(test)]
pub use item::InitialRevision;
pub use item::{Item, app_id, ready_pods};
pub use plan::{DesiredObject, Plan, Selection, Snapshot, sizes};
