//! Turns existing namespaces into Sites, for the `adopt` command and for the adoption rules of
//! DeletionPolicies.

pub mod act;
pub mod auto;
mod candidate;
mod contact_updates;
pub mod contacts;
pub mod decide;
pub mod observe;
pub mod plan;
pub mod shadow;
