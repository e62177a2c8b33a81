//! Moves what stateful software has recorded about its data, such as its leader, together with the volumes.
//!
//! The plan names the objects, their writers and the moment of the data. The values stay in the backup
//! store, because they may be those of a Secret.

mod act;
pub(super) mod decide;
mod history;
mod observe;

pub use act::{backup, save, write, write_objects};
pub use history::Moment;
pub use observe::{find, of_missing, read_backup};
