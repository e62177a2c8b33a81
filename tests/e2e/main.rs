//! What users and operators of clusters see, each file on a cluster of its own. They are one test
//! binary so that several run side by side: much of their time they wait for windows, leases and
//! controllers. They begin in the order of their names, so a long one is best not among the last.
//! One of them: `cargo test --test e2e road`.
#![cfg(feature = "sandbox")]

// A real Alertmanager.
mod alertmanager;
mod alerts;
mod app;
mod app_deletion;
mod archive;
mod asked;
// The checker of the invariants.
mod audit;
mod backup;
mod bad_input;
mod cancels;
// The checks that run after every ended Restore or request.
mod checks;
mod comes_back;
mod damaged;
mod deletion_waves;
mod demo;
mod disks;
mod drill;
mod dry_run;
mod faults;
mod gitops;
mod guard;
mod hold;
mod hooks;
mod install;
mod kinds;
mod later;
mod lists;
mod losses;
// The commands of the documentation.
mod manual;
mod manual_pages;
mod many_backups;
mod mass;
mod matchers;
mod mistakes;
mod notify;
mod odd_cluster;
mod past_guard;
mod people;
mod plugin;
mod plugin_safety;
mod process;
mod purge_safety;
mod races;
mod replay;
mod restore;
mod road;
mod roundtrip;
// A server of S3.
mod s3;
mod schedule;
mod site;
mod snapshots;
mod sources;
mod store;
mod store_owner;
mod told;
mod writes;
// Programs that are built once with Go; shared with other tests.
#[path = "../tools/mod.rs"]
mod tools;
// What a user has: kubectl, a kubeconfig, and eyes.
mod user;
