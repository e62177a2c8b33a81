//! The DeletionRequest and DeletionPolicy kinds, and the plan of a request.

pub mod adoption;
pub mod backups;
pub mod bin;
pub mod breaker;
pub mod plan;
pub mod policy;
pub mod request;
pub mod stateful;
