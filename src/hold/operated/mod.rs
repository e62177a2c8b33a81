//! Custom resources for which a known operator runs Pods, such as databases.

mod described;
mod facts;
mod read;

pub use described::{Described, is_among};
pub use facts::{Dependent, Operated, SHUTDOWN_SECONDS};
pub use read::{declarations, list_described, list_operated};
