//! Keeps Pods away from PVCs, whoever creates them.
//!
//! A fence is an annotation on the namespace, which the admission policy `reprieve-fence` enforces.
//! It belongs to one Restore or DeletionRequest, and records all that is needed to lift it.

mod act;
mod facts;
pub mod orphans;
mod probe;
mod wake;

pub use act::{keep_objects, lift, raise};
pub use facts::{Fence, Operation, Order};
pub use wake::touch;
