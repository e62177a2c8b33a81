//! The recycle bin keeps the volume of a deleted PVC for a while. `restore::rollback` and undo bring it back.

pub mod release;
pub mod retain;
