//! Says which tenants are hurt, and what to run. [`decide::verdict`] is the only function that judges a tenant.

pub(super) mod accidents;
mod alerts;
mod damage;
pub(super) mod decide;
pub(super) mod facts;
mod history;
pub mod monitor;
pub(super) mod observe;
mod schedule;
mod suspects;
