//! Renders cluster objects as text for the terminal. Pure.

pub mod attention;
pub mod bin;
pub mod breaker;
pub mod coverage;
pub mod failures;
pub mod files;
pub mod finding;
pub mod health;
pub mod overview;
pub mod plan;
pub mod protections;
pub mod queue;
pub mod reader;
pub mod reasons;
pub mod recovery;
pub mod recovery_plan;
pub mod report;
pub mod screen;
#[cfg(test)]
mod screen_tests;
pub mod store_owner;
pub mod tasks;
pub mod tenants;
pub mod terms;
pub mod timeline;
pub mod undo;
pub mod volumes;
