//! The subcommands of `reprieve`, except `sandbox` and `demo`.
//!
//! This module parses flags, prints output and starts the controllers. Decisions belong to the
//! controllers.

pub mod adopt;
pub mod alerts;
pub mod contacts;
pub mod files;
pub mod gateway;
pub mod generate;
pub mod history;
pub mod image;
pub mod install;
pub mod krew;
pub(crate) mod kubeconfig;
mod listen;
pub mod pages;
pub(crate) mod permissions;
pub mod probe;
pub mod proxy;
pub mod reference;
pub mod rules;
pub mod run;
pub mod sign;
mod store;
pub mod terminal;
pub(crate) mod text;
pub(crate) mod times;
pub mod verify_erasure;
pub(crate) mod version;
