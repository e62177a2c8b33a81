//! Restores and restore drills.

pub mod changed_cluster;
pub mod damaged_archives;
pub mod drill;
pub mod fleet_restore;
pub mod lost_sites;
pub mod new_cluster;
mod owned_objects;
pub mod restore_fidelity;
pub mod restore_validation;
pub mod roundtrip;
