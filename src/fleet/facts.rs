//! What the inventory reports to the decisions of controllers.

use crate::cluster::objects::digest::ShortDigest;
use crate::kinds::{Inventory, Time};

#[derive(Clone, Debug, PartialEq)]
pub enum Count {
    /// The last count is still current, or a new count is pending.
    Unchanged,
    New(Inventory),
}

/// The digest of a Site's objects, all of which were read after `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scan {
    pub time: Time,
    pub digest: ShortDigest,
    /// The digest that ignores routine changes.
    pub content: ShortDigest,
}
