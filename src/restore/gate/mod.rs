//! The gate between the plan of a recovery and its first write. [`decide::judge`] looks at the state that would
//! result. An overwrite, a removal, a restart and the stop of a workload each need its [`decide::Permit`].

pub mod addresses;
pub mod decide;
pub mod facts;
pub mod harm;
pub mod observe;
#[cfg(test)]
mod tests;
