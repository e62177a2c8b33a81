//! Releases the PersistentVolumes and VolumeSnapshotContents that Reprieve has retained.
//!
//! The release is announced when no backup needs a volume and its time in the recycle bin is about to end. Releasing an
//! unused volume whose original policy is `Delete` destroys its data, so a volume stays retained whenever its need is uncertain.

mod act;
mod blockers;
mod decide;
pub mod due;
mod facts;
mod observe;
pub mod sweep;
