//! Says which tenants are hurt, and what to run. [`decide::verdict`] is the only function that judges a tenant.

pub(crate) mod accidents;
mod alerts;
mod damage;
pub(crate) mod decide;
pub(crate) mod facts;
mod history;
pub mod monitor;
pub(crate) mod observe;
mod schedule;
mod suspects;
