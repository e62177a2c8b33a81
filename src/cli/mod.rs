//! The commands of `reprieve`, all but the sandbox's.
//!
//! This room shows and starts; it must not decide.

pub mod adopt;
pub mod contacts;
pub mod files;
pub mod generate;
pub mod image;
pub mod install;
pub mod krew;
pub(crate) mod kubeconfig;
pub mod pages;
pub mod probe;
pub mod reference;
pub mod rules;
pub mod run;
pub mod sign;
pub mod terminal;
