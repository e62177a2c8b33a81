//! Tests that span planning, gates and decisions, with the fixtures and the simulator that all
//! deletion unit tests share.

mod action_tests;
mod backup_tests;
mod cancel_tests;
mod final_snapshot_tests;
pub mod fixtures;
mod guard_bypass_tests;
mod ids_tests;
mod move_tests;
mod production_tests;
mod properties_tests;
mod random_tests;
pub mod simulator;
mod simulator_checks;
mod stored_data_tests;
