//! Custom resources for which a known operator runs Pods, such as databases.

mod facts;
mod read;

pub use facts::{Dependent, Operated};
pub use read::list_operated;
