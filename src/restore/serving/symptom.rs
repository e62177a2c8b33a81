//! The kinds of trouble that a tenant's objects can show. Pure.

use super::links::PodNeed;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reach, TenantAlert};

/// What is wrong, as far as that says which change can have caused it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// A start, a rollout, or the effect of another problem.
    Passing,
    /// This workload is scaled to zero.
    Stopped(ObjectKey),
    Missing(PodNeed),
    /// The API server admits no Pod.
    Refused {
        /// Whether it names a quota or a limit.
        by_limit: bool,
    },
    NoImage,
    Unscheduled,
    /// A Pod crashes or stays unready.
    Failing,
    /// A Service selects no ready Pod, and no failure explains that.
    NoPods,
    BrokenLink {
        service: ObjectKey,
    },
    /// The tenant has no such object any more.
    Lost(Reach),
    Alert(TenantAlert),
}
