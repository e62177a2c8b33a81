//! The permission to destroy an entity. Only this file can make one. Pure.

use super::input::GateInput;
use super::rate_limit::Reservation;
use super::{GATES, rate_limit};
use crate::api::{DeletionPhase, EntityPhase, PlanEntity, RequestState};
use crate::deletion::facts::ArchiveState;
use crate::deletion::facts::backup::backup_is_current;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeToken {
    entity_uid: String,
}

impl PurgeToken {
    pub fn entity_uid(&self) -> &str {
        &self.entity_uid
    }
}

/// The permission to begin with an entity: every gate is open, the entity is planned and held by
/// this request, a wave has taken it, its backup shows what lives and was just read to its end,
/// and it has a place in the ledger of purges.
pub fn permit(input: &GateInput<'_>, entity: &PlanEntity) -> Option<PurgeToken> {
    (may_begin(input, entity) && rate_limit::is_reserved(input, entity))
        .then(|| PurgeToken { entity_uid: entity.uid.clone() })
}

/// The ledger of purges with a place for an entity that lacks nothing else: until that is written,
/// there is no permission.
pub(crate) fn reserve(input: &GateInput<'_>, entity: &PlanEntity) -> Option<Reservation> {
    may_begin(input, entity).then(|| rate_limit::reserve(input, entity)).flatten()
}

fn may_begin(input: &GateInput<'_>, entity: &PlanEntity) -> bool {
    let Some(live) = input.facts.live(entity) else { return false };
    let planned = input.plan.entities.iter().any(|e| e.uid == entity.uid);
    let held = live.deletion_by(&input.facts.request_uid()).is_some();
    let open = GATES.iter().all(|(_, gate)| gate(input).is_open());
    let taken = entity.wave.is_some();
    let current = backup_is_current(live) && live.site().archive == ArchiveState::Readable;
    input.state == RequestState::Purging && planned && held && taken && current && open
}

/// The permission to finish an entity whose first DELETE was sent: there is no way back, and half
/// a site helps nobody. The Site itself and the persisted plan must both say that this request had
/// begun with it.
pub fn finish(input: &GateInput<'_>, entity: &PlanEntity) -> Option<PurgeToken> {
    let live = input.facts.live(entity)?;
    let deletion = live.deletion_by(&input.facts.request_uid())?;
    let begun = deletion.phase == DeletionPhase::Purging && entity.phase == EntityPhase::Purging;
    (begun && input.state == RequestState::Purging && live.has_started(entity))
        .then(|| PurgeToken { entity_uid: entity.uid.clone() })
}
