//! End-to-end tests. Each one starts its own cluster and uses the operator as a user would.
//!
//! They share one binary so that several run in parallel, because they mostly wait for retention
//! windows, Leases and controllers. Tests start in alphabetical order.
//! Run a subset with `cargo test --test e2e deletion::lifecycle`.
#![cfg(feature = "sandbox")]

mod app;
mod backup;
mod bad_input;
mod deletion;
mod demo;
mod docs;
mod environments;
mod everyday;
mod faults;
mod gitops;
mod guard;
mod hooks;
mod install;
mod kinds;
mod mistakes;
#[cfg(target_os = "linux")]
mod movers;
mod notify;
mod plugin;
mod plugin_safety;
mod process;
mod real_node;
mod restore;
mod site;
mod support;
mod surroundings;
mod timeline_page;
mod writes;
// Go tools that other test binaries also use.
#[path = "../tools/mod.rs"]
mod tools;
