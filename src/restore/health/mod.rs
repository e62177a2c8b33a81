//! Says which tenants are hurt, and what to run. [`decide::verdict`] is the only function that judges a tenant.

pub(super) mod accidents;
mod damage;
pub(super) mod decide;
pub(super) mod facts;
pub(super) mod observe;
pub mod publish;
