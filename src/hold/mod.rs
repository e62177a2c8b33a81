//! Stops workloads and retains volumes, and reverts both exactly. Deletions and rollbacks use this.
//!
//! The original values are recorded on each object, with its holders. Only [`gate`] gives a volume up.
#![allow(missing_docs, reason = "internal module")]

pub mod fence;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod gate;
pub mod marks;
pub mod operated;
pub mod provenance;
pub(crate) mod read;
pub mod volumes;
pub mod workload;
pub(crate) mod write;
