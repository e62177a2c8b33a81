//! The state of a watched Site that only the running operator has.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::kinds::{RestoreFailure, VerifiedSite};

/// What one Site remembers about its wave between attempts.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    /// When it was last found to need a turn.
    pub awaits_turn: Option<Instant>,
    /// Whether the Restore's status has the tenant.
    pub is_stored: bool,
    /// Whether its rollback has ended so that others may follow.
    pub has_passed: bool,
    pub written: Option<Instant>,
    pub troubled: BTreeMap<Duration, Instant>,
    /// The result of its recovery, which stands once the tenant has passed.
    pub ended: Option<Box<Ended>>,
    /// Why some of its values could not be put back.
    pub not_put_back: Vec<RestoreFailure>,
}

#[derive(Clone, Debug)]
pub struct Ended {
    pub result: Result<VerifiedSite, Vec<RestoreFailure>>,
    pub notices: Vec<RestoreFailure>,
}
