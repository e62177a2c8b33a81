//! The DeletionRequest controller: plan, gates, hold, purge, release and erasure.
//!
//! This is the only controller that deletes Sites, Apps and tenant namespaces, and it needs a token
//! from the gates to do so. Backup expiry and drills delete only their own objects. This controller
//! must not decide from a cache: every fact behind an irreversible step is read live.

mod act;
pub mod decide;
mod deleted_policies;
pub(crate) mod etcd_rollback;
pub mod facts;
mod gates;
mod ledger;
mod lost_hold;
pub(crate) mod metrics;
mod observe;
pub mod plan;
pub(crate) mod policy_controller;
pub(crate) mod scheduled;
#[cfg(test)]
mod tests;
mod unmanage;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::{Api, PartialObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;

use self::decide::decision::Effect;
use self::facts::request::{is_corrected, is_draft_status};
use self::metrics::{RequestMetrics, set_state_time};
use self::observe::Memory;
pub(crate) use self::observe::preview::preview;
use crate::cluster::runtime::history;
use crate::cluster::runtime::metrics::{Kind, RequestCounts};
use crate::cluster::{Context, Error, Result, Shutdown, chain, drive, write_status};
use crate::kinds::{Backup, ConditionStatus, Conditions, DeletionRequest, RequestState, names};
use crate::store::history::RequestRecord;
use crate::store::{Store, named_requests};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The requeue delay after a conflict.
const CONFLICT_DELAY: Duration = Duration::from_millis(200);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let requests: Api<DeserializeGuard<DeletionRequest>> = Api::all(ctx.client.clone());
    let backups: Api<PartialObjectMeta<Backup>> = Api::all(ctx.client.clone());
    let controller = Controller::new(requests, watcher::Config::default());
    let known = controller.store();
    let counted = known.clone();
    let ours = watcher::Config::default().labels(names::LABEL_REQUEST_UID);
    let controller = controller.watches_with(backups, (), ours, move |backup| {
        let uid = backup.labels().get(names::LABEL_REQUEST_UID).cloned();
        let request = known.find(|request| request.uid() == uid);
        request.map(|request| ObjectRef::new(&request.name_any()))
    });
    let controller = controller.reconcile_all_on(ctx.guard.changes());
    ctx.metrics.count_requests(move || count(&counted.state()));
    let context = ctx.clone();
    let memory = Arc::<Memory>::default();
    drive("deletion", controller, ctx, TIMEOUT, down, move |request| {
        reconcile(context.clone(), store.clone(), memory.clone(), request)
    })
    .await;
}

async fn reconcile(
    ctx: Context,
    store: Store,
    memory: Arc<Memory>,
    request: Arc<DeletionRequest>,
) -> Result<Action> {
    let Some(facts) = observe::observe(&ctx, &store, &memory, &request.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let mut decision = decide::decide(&facts, ctx.now());
    if !record(&ctx, &store, &facts.request).await? {
        decision.requeue.get_or_insert(history::RETRY);
    }
    let done = match act::act(&ctx, &store, &facts, &decision.effects).await {
        Ok(done) if done.outdated => return Ok(Action::requeue(CONFLICT_DELAY)),
        Ok(done) => {
            for effect in decision.effects.iter().filter(|effect| effect.deletes()) {
                if let Effect::Purge(token, _) = effect {
                    memory.record_delete(token.entity_uid());
                }
            }
            done
        }
        Err(error) if is_conflict(&error) => return Ok(requeue_after_conflict(&request, &error)),
        Err(error) if is_refusal(&error) => {
            tracing::warn!(request = request.name_any(), "{error}");
            decision = decide::failed(&facts, decision, chain(&error), ctx.now());
            act::Done::default()
        }
        Err(error) => return Err(error),
    };
    if decision.effects.contains(&Effect::RemoveFinalizer) {
        // Skip the status update, because the request may already be deleted.
        return Ok(Action::requeue(Duration::ZERO));
    }
    decide::report_refused_writes(&facts, &mut decision, &done.refused, ctx.now());
    let old = facts.request.status.as_ref();
    set_state_time(old, &mut decision.status, ctx.now());
    let api: Api<DeletionRequest> = Api::all(ctx.client.clone());
    // Use a strict precondition. A status that was computed for an older version of the request,
    // for example before a cancel, must not be written.
    let live = done.request.as_ref().unwrap_or(&facts.request);
    match write_status(&api, live, old, &decision.status, true).await {
        Err(error) if is_conflict(&error) => return Ok(requeue_after_conflict(&request, &error)),
        written => drop(written?),
    }
    // The other cluster waits for the record of a handover.
    if facts.request.spec.r#move && old != Some(&decision.status) {
        ctx.requests_changed.notify_one();
    }
    // A draft is counted from its confirmation.
    let is_inert = facts.request.spec.draft || decision.status.is_from_elsewhere();
    let confirmed = old.is_some_and(is_draft_status) && !is_draft_status(&decision.status);
    if (old.is_none() && !is_inert) || confirmed {
        let target = &facts.request.spec.target;
        let kind = Kind { kind: target.kind.to_string() };
        let count = u64::try_from(target.ids.len()).unwrap_or(u64::MAX);
        ctx.metrics.requested_entities.get_or_create(&kind).inc_by(count);
    }
    if !is_inert {
        ctx.metrics.of::<RequestMetrics>().record_status_change(old, &decision.status);
    }
    for event in &decision.events {
        ctx.record_event(&facts.request, event).await;
    }
    Ok(decision.requeue.map_or_else(Action::await_change, Action::requeue))
}

/// Writes the records of a request to the store. Returns false if that must be tried again.
async fn record(ctx: &Context, store: &Store, request: &DeletionRequest) -> Result<bool> {
    // The status of a corrected request describes another spec.
    if request.is_inert() || is_corrected(request) {
        return Ok(true);
    }

    let record = RequestRecord::of(request);
    if request.has_ended()
        && !ctx.history.record(&record.key(), store.record_request(&record)).await
    {
        return Ok(false);
    }

    let Some(state) = named_requests::state_to_record(request) else { return Ok(true) };
    let write = store.record_name(request, state, ctx.cluster_id().await?);
    Ok(ctx.history.record(&format!("{} {state:?}", record.key()), write).await)
}

fn is_conflict(error: &Error) -> bool {
    error.status().is_some_and(|status| status.code == 409)
}

fn requeue_after_conflict(request: &DeletionRequest, error: &Error) -> Action {
    tracing::debug!(request = request.name_any(), %error, "requeueing after a conflict");
    Action::requeue(CONFLICT_DELAY)
}

/// Whether a failed write needs a user's attention: an admission policy or webhook refused it, or
/// the store is unavailable. Other errors may be transient.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Other { .. } => true,
        _ => error.status().is_some_and(|status| {
            let refused = (400..500).contains(&status.code) && !matches!(status.code, 404 | 429);
            refused || status.message.contains("webhook")
        }),
    }
}

fn count(requests: &[Arc<DeserializeGuard<DeletionRequest>>]) -> RequestCounts {
    let mut counts = RequestCounts::default();
    let readable = requests.iter().filter_map(|request| request.0.as_ref().ok());
    for request in readable.filter(|request| !request.is_inert()) {
        let status = request.status.clone().unwrap_or_default();
        let state = status.state.unwrap_or(RequestState::Planning);
        *counts.states.entry(format!("{state:?}")).or_default() += 1;
        if state.is_final() {
            continue;
        }
        for (type_, _) in gates::GATES {
            if let Some(gate) = status.conditions.get(type_)
                && gate.status != ConditionStatus::True
            {
                let key = (type_.as_str().to_owned(), gate.reason.clone());
                *counts.gates.entry(key).or_default() += 1;
            }
        }
    }
    counts
}
