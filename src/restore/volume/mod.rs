//! Gives one PVC its data. Restores, dry runs, rollbacks, drills and the restore into a new PVC all use
//! this module.
//!
//! [`decide::sources`] lists the possible sources in order. [`Provider`] reads the facts for it, and tries
//! the first usable source. A source that fails becomes a fact, and the decision is made again.

mod act;
pub mod claim;
mod clear;
pub(crate) mod dead_disks;
pub mod decide;
pub mod facts;
mod fill;
pub mod fills;
mod mount_test;
mod observe;
mod provider;
mod reattach;
mod sizes;
pub mod wording;

pub use provider::Provider;
