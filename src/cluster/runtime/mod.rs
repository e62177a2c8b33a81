//! The controller runtime: the driver, the shared context, leader election, metrics and guard
//! checks.

pub mod background;
pub mod backup_index;
pub mod context;
pub mod controller;
pub mod error_condition;
pub mod event_record;
pub mod failures;
pub mod guard;
pub mod guard_state;
pub mod guard_watch;
pub mod history;
pub mod journal;
pub mod leader_election;
pub mod metric_set;
pub mod metrics;
pub mod own_lists;
pub mod permits;
mod recorders;
pub mod schedule;
pub mod shutdown;
pub mod tasks;
pub mod tenants;
