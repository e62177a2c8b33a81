//! The custom resources of Reprieve, for Rust programs.
//!
//! These are the operator's own types, so they can change in any release. Use the version of the crate
//! that your cluster runs.

#[doc(inline)]
pub use crate::kinds::*;
