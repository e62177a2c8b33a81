//! Rolls the volumes of several Sites back. The scheduler and the waves of a restore drive one rollback for each.
//!
//! That rollback is the Site's whole state, so a restarted operator finds it again by its name. It fills its volumes
//! while the tenant serves, and stops the tenant only in its turn.

mod attempt;
pub mod decide;
pub mod plan;
mod way_back;
