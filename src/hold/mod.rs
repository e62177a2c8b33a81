//! Stops workloads and retains volumes, and reverts both exactly. Deletions and rollbacks use this.
//!
//! The original values are recorded on each object, under the UID of whatever holds it.
#![allow(missing_docs, reason = "internal module")]

#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod read;
pub mod volumes;
pub mod workload;
pub(crate) mod write;
