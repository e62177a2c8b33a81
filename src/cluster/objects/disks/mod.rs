//! The storage behind PVCs: PersistentVolumes and their CSI snapshots.

pub mod claim_record;
pub mod class;
pub mod data;
pub mod identity;
pub mod index;
pub mod members;
pub mod nodes;
pub mod sets;
pub(crate) mod snapshot_lists;
pub mod snapshots;
pub mod users;
pub mod volume;
pub(crate) mod volumes;
pub mod warnings;
