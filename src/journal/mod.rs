//! The journal has the objects that were deleted or overwritten inside Sites, so that an undo needs no backup.

pub mod archives;
pub mod details;
pub mod facts;
mod helm_record;
mod kinship;
pub mod leaves;
pub mod read;
pub mod record;
pub mod reversals;
mod series;
#[cfg(test)]
mod tests;
pub mod timeline;
