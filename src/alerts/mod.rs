//! Reads the firing alerts of an Alertmanager, for deletions and for the verdicts on tenants.
#![allow(missing_docs, reason = "internal module")]

mod credentials;
pub mod facts;
pub mod matchers;
pub(crate) mod query;
