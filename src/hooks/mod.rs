//! Hooks: Jobs that a Site runs before a backup, after a restore or during a drill.
//!
//! `decide` selects the next step, `job` builds the Job, and `act` runs one step at a time. This
//! module must not write a status. The calling controller persists each result before it requests
//! the next step.
//!
//! A hook runs at most once, even if the operator crashes. Its Job is created suspended, under a
//! name derived from the backup or restore. The Job is resumed only after its UID is recorded in a
//! status, and no other Job is created after that. A Job that was created but not recorded is found
//! again by its name.
#![allow(missing_docs, reason = "internal module")]

mod act;
pub mod decide;
pub mod dump;
pub mod job;
mod metrics;

pub use act::{Progress, RejectedHook, Run, check, step, upsert_record};
pub use decide::{Turn, describe_hook, turn};
pub use metrics::HookMetrics;

#[cfg(test)]
mod tests;
