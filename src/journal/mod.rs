//! The journal has the objects that were deleted or overwritten inside Sites, so that an undo needs no backup.

pub mod archives;
pub mod details;
pub mod facts;
mod kinship;
pub mod read;
pub mod record;
pub mod reversals;
#[cfg(test)]
mod tests;
pub mod timeline;
