//! Rolls the volumes of an existing Site back to a backup.
//!
//! The PVC of a volume cannot be changed, so a rollback deletes the PVC and creates it again. It does
//! so only while the volume is retained, no Pod uses it, and a fence keeps new Pods away.
//! The plan and the stage are in the Restore's
//! status before anything is changed, so a restarted operator continues or reverts.

mod act;
mod admission;
mod backup;
mod decide;
mod facts;
mod observe;
mod outcome;
mod plan;
mod precautions;
mod preview;
mod proposal;
mod replace;
mod rivals;
pub mod state;
mod stop;
mod stranded;
#[cfg(test)]
mod tests;
mod units;

use std::collections::BTreeSet;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::runtime::reflector::Store;
use kube::{Api, ResourceExt};

use super::ending::Ending;
use super::site::context::RestoreContext;
use super::tenants::Verdicts;
use super::{members, source};
use crate::cluster::{Result, set_finalizer, write_status};
use crate::kinds::{ConditionType, Conditions, Reason, Restore, names};

pub use self::plan::check_finalizers;
pub use precautions::{method_for, save_others};
pub use preview::{first_status, preview};

const ERROR_RETRY: Duration = Duration::from_secs(2);

pub async fn reconcile(
    context: &RestoreContext,
    mut source: source::Facts,
    restores: &Store<DeserializeGuard<Restore>>,
) -> Result<Action> {
    let ctx = &context.cluster;
    let api: Api<Restore> = Api::all(ctx.client.clone());
    if source.restore.has_ended() {
        set_finalizer(&api, &source.restore, false).await?;
        return Ok(Action::await_change());
    }
    // Read these first, so that the PVCs show everything that an ended rollback has done.
    let all = restores.state();
    // The cancellation of an undo or a restore applies to its rollback, unless only the earlier volumes fit the password.
    let must_finish =
        source.restore.annotations().contains_key(names::ANNOTATION_PASSWORD_RESTORED);
    let is_owner = |it: &&Restore| {
        source.restore.owner_references().iter().any(|of| it.metadata.uid.as_ref() == Some(&of.uid))
    };
    let is_held = source.restore.spec.rollback.as_ref().is_some_and(|it| it.prepare_only);
    let is_stopped = |owner: &Restore| owner.spec.cancel || is_held && owner.has_ended();
    source.restore.spec.cancel |=
        !must_finish && all.iter().flat_map(|it| &it.0).filter(is_owner).any(is_stopped);

    let running = all.iter().flat_map(|it| &it.0).filter(|it| rivals::running(it).is_some());
    let rollbacks = running.cloned().collect();
    let facts = observe::observe(context, source, rollbacks).await?;
    let mut decision = decide::decide(&facts, ctx.now());
    for effect in std::mem::take(&mut decision.effects) {
        match act::perform(context, &facts, &effect).await {
            Ok(()) => {}
            Err(error) if error.is_conflict() => {
                return Ok(Action::requeue(Duration::from_millis(100)));
            }
            Err(error) => {
                decision = decide::blocked(&facts, &error.to_string(), ERROR_RETRY, ctx.now());
                // A rollback that gives up leaves the rest to housekeeping.
                for effect in &decision.effects {
                    _ = act::perform(context, &facts, effect).await;
                }
                break;
            }
        }
    }
    if decision.status.completion_time.is_some()
        && decision.status.start_time.is_some()
        && let Some(plan) = facts.plan()
    {
        let sites = BTreeSet::from([plan.site.clone()]);
        let verdicts = Verdicts::read(ctx, &facts.restore, &sites, plan.stage_time).await?;
        let has_succeeded = decision.status.conditions.is_true(ConditionType::Succeeded);
        match verdicts.ending(&plan.site, &decision.status.failures) {
            Ending::Waiting(_) if has_succeeded => return Ok(Action::requeue(ERROR_RETRY)),
            Ending::Failed(failures) if has_succeeded => {
                decision.fail(Reason::TenantDown, failures, ctx.now())
            }
            _ => {}
        }

        // A restore judges the members after all of its steps.
        let is_judged = plan.revert_cause.is_none() && !facts.is_part_of_undo();
        let site = facts.site.as_ref().filter(|_| is_judged);
        if let Some((site, start)) = site.zip(decision.status.start_time) {
            let mut failures =
                Box::pin(members::to_rebuild(ctx, site, start, members::Recovery::Rollback))
                    .await?;
            if facts.restore.spec.accept_data_loss {
                decision.status.notices.append(&mut failures);
            }
            if let Some(first) = failures.first() {
                let reason = if first.asks_for_a_check() {
                    Reason::SavedSeparately
                } else {
                    Reason::ReplicasMayDiverge
                };
                failures.append(&mut decision.status.failures);
                decision.fail(reason, failures, ctx.now());
            }
        }
    }
    write_status(&api, &facts.restore, facts.restore.status.as_ref(), &decision.status, false)
        .await?;
    if let Some(event) = &decision.event {
        ctx.record_event(&facts.restore, event).await;
        if let Some(site) = facts.site.as_ref().filter(|_| decision.status.start_time.is_some()) {
            ctx.record_event(site, event).await;
        }
    }
    Ok(Action::requeue(decision.requeue))
}
