//! Creates single objects, or compares them with the backup if they exist. A user's existing
//! objects are overwritten only by a revert.

pub mod client;
mod create;
pub mod diff;
mod existing;
mod field_managers;
mod orphans;
pub mod outcome;
pub mod owners;
pub mod pending_claims;
pub mod revisions;
pub mod snapshot_contents;
pub mod snapshots;
pub mod two_phase;
pub mod volumes;

pub use client::ObjectWriter;
pub use diff::is_unfinished;
pub use diff::{Cause, Difference, check_unchanged, differences, is_default_object};
pub use outcome::{LiveObject, WriteError, WriteOutcome, Written};
pub use owners::OwnerPatch;
pub use snapshot_contents::Contents;
pub use volumes::{awaited_volume, describe_replaced_volume};

#[cfg(test)]
mod tests;
