//! The tokens that permit a purge, a release or an erasure. Only this module can create one. Pure.

use super::input::GateInput;
use super::rate_limit::Reservation;
use super::{GATES, gates_of, rate_limit};
use crate::deletion::facts::ArchiveState;
use crate::deletion::facts::backup::backup_is_current;
use crate::kinds::{DeletionPhase, EntityPhase, PlanEntity, RequestAction, RequestState};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeToken {
    entity_uid: String,
}

impl PurgeToken {
    pub fn entity_uid(&self) -> &str {
        &self.entity_uid
    }
}

/// Permits the start of a purge. Every gate must be open. The entity must be planned, held by this
/// request, assigned to a wave and entered in the rolling limit's ledger. Its backup must match the
/// live state and must have just been read in full.
pub fn permit(input: &GateInput<'_>, entity: &PlanEntity) -> Option<PurgeToken> {
    (may_begin(input, entity) && rate_limit::is_reserved(input, entity))
        .then(|| PurgeToken { entity_uid: entity.uid.clone() })
}

/// Returns the ledger update for an entity that meets all other requirements. [`permit`] succeeds
/// only after the update is written.
pub(crate) fn reserve(input: &GateInput<'_>, entity: &PlanEntity) -> Option<Reservation> {
    (may_begin(input, entity) || may_erase(input))
        .then(|| rate_limit::reserve(input, entity))
        .flatten()
}

fn may_begin(input: &GateInput<'_>, entity: &PlanEntity) -> bool {
    let Some(live) = input.facts.live(entity) else { return false };
    let planned = input.plan.entities.iter().any(|e| e.uid == entity.uid);
    let held = live.deletion_by(&input.facts.request_uid()).is_some();
    let open = GATES.iter().all(|(_, gate)| gate(input).is_open());
    let in_wave = entity.wave.is_some();
    let current = backup_is_current(live) && live.site().archive == ArchiveState::Readable;
    let purges = input.state == RequestState::Purging && input.facts.request.spec.deletes();
    purges && planned && held && in_wave && current && open
}

/// Permits the completion of a purge whose first DELETE was sent, because a partly deleted entity
/// cannot be released. Both the entity and the stored plan must show that this request started the
/// purge.
pub fn finish(input: &GateInput<'_>, entity: &PlanEntity) -> Option<PurgeToken> {
    let live = input.facts.live(entity)?;
    let deletion = live.deletion_by(&input.facts.request_uid())?;
    let started = deletion.phase == DeletionPhase::Purging && entity.phase == EntityPhase::Purging;
    let may_continue = input.state == RequestState::Purging && live.hold_on_purge().is_none();
    (started && may_continue && live.has_started(entity))
        .then(|| PurgeToken { entity_uid: entity.uid.clone() })
}

/// Permits the steps that release one Site from Reprieve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseToken(());

/// Permits the order to erase the backups of one purged Site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraseToken(());

/// A Site enters the phase `Held` of a release only while all gates are open. From then on, only a
/// legal hold stops its release.
pub(crate) fn permit_release(input: &GateInput<'_>, entity: &PlanEntity) -> Option<ReleaseToken> {
    let releases = input.facts.request.spec.action() == RequestAction::Release;
    let is_free = input.facts.live(entity)?.legal_hold().is_none();
    (releases && is_free && entity.phase == EntityPhase::Held).then_some(ReleaseToken(()))
}

pub(crate) fn permit_erasure(input: &GateInput<'_>, entity: &PlanEntity) -> Option<EraseToken> {
    (may_erase(input) && rate_limit::is_reserved(input, entity)).then_some(EraseToken(()))
}

fn may_erase(input: &GateInput<'_>) -> bool {
    let action = input.facts.request.spec.action();
    action == RequestAction::Erase
        && input.state == RequestState::Purging
        && gates_of(action).all(|(_, gate)| gate(input).is_open())
}
