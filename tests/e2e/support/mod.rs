//! Shared helpers: test users, external servers and independent checks.

pub mod alert_rules;
pub mod alertmanager;
pub mod audit;
pub mod checks;
pub mod cluster;
pub mod doc_commands;
pub mod expiry;
pub mod files;
pub mod gateway;
pub mod in_process;
pub mod install;
pub mod s3;
pub mod s3_variants;
pub mod user;
