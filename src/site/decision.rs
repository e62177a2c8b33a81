//! The result of a decision about a Site, and the states that pause reconciling: held, being
//! purged, being restored or being recreated. Pure functions.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::{Value, json};

use super::recreate::decide::unexpected_delete_pause;
use crate::cluster::{EntityRef, EventRecord};
use crate::hold::workload::Edit;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionPhase, DeletionRequest, RESTORE_STOPPED,
    Reason, Site, SiteRestore, SiteState, SiteStatus, TargetKind, Time, names,
};

/// Requeue interval for a Site that waits for a user or another controller.
pub(super) const WAIT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub effects: Vec<Effect>,
    /// The desired status. Only this controller's fields differ from the observed status.
    pub status: SiteStatus,
    pub events: Vec<EventRecord>,
    /// When to reconcile again if nothing changes. `None` waits for a change.
    pub requeue: Option<Duration>,
}

/// The reason why a Site does not match its spec.
pub(super) struct Problem {
    pub(super) reason: Reason,
    pub(super) message: String,
}

/// One write. No effect deletes or overwrites a tenant's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Add the finalizer, which keeps the Site if a delete bypasses the guard.
    AddFinalizer,
    RemoveFinalizer,
    CreateNamespace(String),
    AdoptNamespace(String),
    CreateAccount(String),
    BindAccount(String),
    /// Retain the volume of a PVC that is being deleted.
    RetainVolume(Edit),
}

/// The reason why reconciling is paused for a Site and its Apps.
pub(super) struct Paused {
    pub(super) state: SiteState,
    pub(super) reason: Reason,
    pub(super) message: String,
}

impl Paused {
    pub(super) fn decision(
        self,
        mut status: SiteStatus,
        generation: Option<i64>,
        now: Time,
    ) -> Decision {
        status.state = Some(self.state);
        let conditions = &mut status.conditions;
        let not_ready = ConditionStatus::False;
        conditions.set(ConditionType::Ready, not_ready, self.reason, self.message, generation, now);
        conditions.unset(ConditionType::Reconciling);
        conditions.unset(ConditionType::Stalled);
        Decision { effects: vec![], status, events: vec![], requeue: Some(WAIT_INTERVAL) }
    }
}

pub(super) fn why_paused(site: &Site) -> Option<Paused> {
    let status = site.status.as_ref();
    if let Some(deletion) = status.and_then(|s| s.deletion.as_ref()) {
        let request = &deletion.request_ref.name;
        let (state, message) = match (deletion.phase, deletion.retention_end_time) {
            (DeletionPhase::Purging, _) => {
                (SiteState::Purging, format!("being purged by DeletionRequest {request}"))
            }
            (DeletionPhase::Releasing, _) => (
                SiteState::PendingDeletion,
                format!("being released from Reprieve by DeletionRequest {request}"),
            ),
            (DeletionPhase::Held, Some(end)) => (
                SiteState::PendingDeletion,
                format!(
                    "held by DeletionRequest {request} until {end}; to keep the Site: {}",
                    DeletionRequest::how_to_cancel(request)
                ),
            ),
            (DeletionPhase::Held, None) => (
                SiteState::PendingDeletion,
                format!("held by DeletionRequest {request}; the retention window has not started"),
            ),
        };
        return Some(Paused { state, reason: Reason::PendingDeletion, message });
    }
    let reported = status.and_then(|s| s.unexpected_delete.as_ref());
    if let Some((reason, message)) = unexpected_delete_pause(TargetKind::Site, site, reported) {
        let recreating = reason == Reason::Recreating;
        let state = if recreating { SiteState::Restoring } else { SiteState::PendingDeletion };
        return Some(Paused { state, reason, message });
    }
    let restore = site.annotations().get(names::ANNOTATION_RESTORE);
    restore.map(|restore| restoring(restore, status.and_then(|s| s.restore.as_ref())))
}

fn restoring(restore: &str, progress: Option<&SiteRestore>) -> Paused {
    let stopped = progress.is_some_and(|progress| progress.stage == RESTORE_STOPPED);
    let (state, reason) = match stopped {
        true => (SiteState::AwaitingRestore, Reason::RestoreStopped),
        false => (SiteState::Restoring, Reason::Restoring),
    };
    let message = progress
        .map_or_else(|| format!("being restored by Restore {restore}"), SiteRestore::in_words);
    Paused { state, reason, message }
}

/// Returns an error message if other Sites or Apps have the same ID.
pub(super) fn duplicate_id(id: &str, own: &str, holders: &[EntityRef]) -> Option<String> {
    let others = holders.iter().filter(|holder| holder.uid != own);
    let others = first_few(others.map(EntityRef::describe).collect(), 3)?;
    Some(format!("ID {id:?} is also used by {others}; IDs must be unique across Sites and Apps"))
}

/// Joins the first `limit` items and counts the rest. Returns `None` for an empty list.
pub(super) fn first_few(mut all: Vec<String>, limit: usize) -> Option<String> {
    let more = all.len().saturating_sub(limit);
    all.truncate(limit);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!all.is_empty()).then(|| format!("{}{more}", all.join(", ")))
}

/// Returns a shell command that creates a Restore with this spec.
pub(super) fn restore_command(site: &str, spec: &Value) -> String {
    let restore = json!({
        "apiVersion": names::API_VERSION,
        "kind": "Restore",
        "metadata": { "generateName": format!("{site}-") },
        "spec": spec,
    });
    // An apostrophe in an ID would end the quotes.
    format!("echo '{}' | kubectl create -f -", restore.to_string().replace('\'', r"\u0027"))
}
