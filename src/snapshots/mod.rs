//! The CSI snapshots that the operator creates and deletes.
//!
//! A backup's snapshot is a VolumeSnapshotContent without a VolumeSnapshot, so it does not depend on
//! the tenant's namespace. A restore stages it: it creates a second content for the same handle, and
//! a VolumeSnapshot that a PVC can use as its data source.
//!
//! Every content has the policy `Retain`. Only [`cleanup`] changes that, and only after the content
//! was marked as expired.

pub mod api;
pub mod cleanup;
pub mod objects;
pub mod staging;
