//! The storage behind PVCs: PersistentVolumes and their CSI snapshots.

pub(crate) mod snapshot_lists;
pub mod snapshots;
pub mod users;
pub(crate) mod volumes;
pub mod warnings;
