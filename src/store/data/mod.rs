//! Volume data and dumps, in plain restic repositories.
//!
//! Each site starts a new repository with a new password regularly. That is a generation. Files are
//! only ever added to a generation, and it is deleted as a whole. There is therefore nothing to prune
//! and nothing to lock.

pub mod files;
pub(super) mod generation;
pub(super) mod health;
