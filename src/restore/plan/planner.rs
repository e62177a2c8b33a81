//! The inputs of one Site's plan.

use super::reads::{Observed, Reads};
use crate::kinds::{ObjectSelector, Restore};
use crate::restore::action::rules::Rules;
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::restore::site::attempt::Overwritten;

#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub rules: &'a Rules,
    pub include: &'a [ObjectSelector],
    pub job: &'a Job,
    pub plan: &'a Plan,
    pub observed: &'a Observed,
    /// What the earlier attempts have overwritten.
    pub written: &'a Overwritten,
    /// The rollbacks that have ended.
    pub swaps: &'a [Restore],
    pub reads: &'a dyn Reads,
}
