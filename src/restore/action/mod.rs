//! The vocabulary of every recovery. [`decide`] turns the wanted and the live state of one object into
//! an [`Action`]. A Site's plan consists of these, and the Site is verified when deciding again finds
//! none. Pure.

pub mod decide;
pub mod facts;
pub mod rules;
#[cfg(test)]
mod tests;

use crate::kinds::Reason;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The object is as it is wanted.
    Nothing,
    Create,
    /// The object stays different or missing, and the recovery is complete anyway.
    Keep(Reason, String),
    Overwrite,
    /// A rollback gives a PVC another volume, or writes the state that belongs to that volume.
    Swap(String),
    Remove,
    Restart,
    /// The recovery is incomplete because of this object.
    Refuse(Reason, String),
}
