//! What people read: texts made of the cluster's objects. Pure.

pub mod health;
pub mod overview;
pub mod plan;
pub mod reader;
pub mod reasons;
pub mod store_owner;
pub mod terms;
