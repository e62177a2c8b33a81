//! Recognizes the releases that need no quorum, because the guard is in the mode `Warn`. Pure.

use super::Facts;
use super::entity::LiveEntity;
use super::request::requester;
use crate::cluster::objects::activity::is_due_to_retire;
use crate::guard::Mode;
use crate::kinds::{RequestAction, names};

/// Whether one approval is enough. The guard accepts it from a requester who has the verb `weaken`.
pub(crate) fn is_release_without_quorum(facts: &Facts) -> bool {
    facts.guard.mode == Mode::Warn && facts.request.spec.action() == RequestAction::Release
}

/// Whether the operator has requested the release of this Site, of which nothing is left.
pub(crate) fn retires(facts: &Facts, live: LiveEntity<'_>) -> bool {
    is_release_without_quorum(facts)
        && requester(facts) == Some(names::OPERATOR_USER)
        && is_due_to_retire(&live.site().site)
        && !live.has_data()
}
