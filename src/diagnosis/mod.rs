//! Says what has happened to the tenants, which of them are hurt, and what to run. It repairs nothing.

pub mod accident;
pub mod health;
pub mod timeline;
