//! Holds a rollback of several Sites back until its whole plan has passed, and is confirmed.

use std::time::Duration;

use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};

use super::{MAX_ENTRIES, plan, store_nothing};
use crate::cluster::{Error, EventRecord, Result, write_status};
use crate::kinds::format::{counted, displayed};
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Reason, Restore, RestoreStatus, Time,
};
use crate::restore::decide::set_final_conditions;
use crate::restore::job::MAX_MESSAGE_BYTES;
use crate::restore::site::context::RestoreContext;
use crate::restore::source::{self, Facts};

/// An unconfirmed plan keeps backups from expiring.
const EXPIRY_SECONDS: i64 = 3600;

/// Returns nothing once the Restore may go on. The confirmed writes are then in the store.
pub async fn review(context: RestoreContext, facts: &Facts) -> Result<Option<Action>> {
    let RestoreContext { cluster, store, uid, created, .. } = &context;
    let restore = &facts.restore;
    let failed = |error| Error::other("record the confirmed plan", error);
    if source::scope(facts).is_err()
        || store.confirmed_writes::<serde_json::Value>(uid).await.map_err(failed)?.is_some()
    {
        return Ok(None);
    }

    let old = restore.status.clone().unwrap_or_default();
    let left = EXPIRY_SECONDS - cluster.now().seconds_since(*created);
    let mut status = match (restore.confirmation(), &old.report) {
        _ if restore.spec.cancel => {
            ended(old, Reason::CancelledByUser, "the Restore was cancelled", cluster.now())
        }
        (None, Some(_)) if left > 0 => {
            return Ok(Some(Action::requeue(Duration::from_secs(left as u64))));
        }
        (None, Some(_)) => {
            ended(old, Reason::RollbackRefused, "the plan was not confirmed", cluster.now())
        }
        (confirmation, _) => {
            let mut planning = context.clone();
            store_nothing(&mut planning);
            let (status, writes) = Box::pin(plan(&planning, facts)).await;

            let digest = status.report.as_ref().and_then(|it| it.digest.clone());
            match (digest, confirmation) {
                (None, _) => refused(status, cluster.now()),
                (Some(digest), None) => awaiting(status, restore, &digest, cluster.now()),
                (Some(digest), Some(given)) if digest != *given => {
                    let why = "the digest is not that of the current plan. Review the plan again";
                    ended(status, Reason::PlanChanged, why, cluster.now())
                }
                // The result must not inherit the plan's volumes and notices.
                _ => {
                    let api = Api::<Restore>::all(cluster.client.clone());
                    let status =
                        RestoreStatus { conditions: old.conditions, ..RestoreStatus::default() };
                    write_status(&api, restore, restore.status.as_ref(), &status, false).await?;
                    store.record_confirmed_writes(uid, &writes).await.map_err(failed)?;
                    return Ok(Some(Action::requeue(Duration::ZERO)));
                }
            }
        }
    };

    status.observed_generation = restore.metadata.generation;
    status
        .conditions
        .iter_mut()
        .for_each(|it| it.observed_generation = restore.metadata.generation);
    status.failures.truncate(MAX_ENTRIES);
    status.notices.truncate(MAX_ENTRIES);
    write_status(
        &Api::all(cluster.client.clone()),
        restore,
        restore.status.as_ref(),
        &status,
        false,
    )
    .await?;
    if let Some(stalled) = status.conditions.get(ConditionType::Stalled) {
        cluster
            .record_event(restore, &EventRecord::warning(Reason::RollbackRefused, &stalled.message))
            .await;
    }
    Ok(Some(Action::requeue(Duration::from_secs(1))))
}

fn refused(status: RestoreStatus, now: Time) -> RestoreStatus {
    let describe = |it: &crate::kinds::RestoreFailure| {
        let subject =
            if it.site.is_empty() { it.object.as_deref().unwrap_or_default() } else { &it.site };
        format!("{subject}: {}", it.in_words()).trim_start_matches(": ").to_owned()
    };
    let why = Vec::from_iter(status.failures.iter().take(2).map(describe)).join("; ");
    let why = format!("see status.failures; {}", displayed(&why, 4 * MAX_MESSAGE_BYTES));
    ended(status, Reason::RollbackRefused, &why, now)
}

fn ended(mut status: RestoreStatus, reason: Reason, why: &str, now: Time) -> RestoreStatus {
    let message = format!("nothing was changed: {why}");
    set_final_conditions(&mut status.conditions, false, reason, &message, None, now);
    RestoreStatus { completion_time: Some(now), volumes: vec![], ..status }
}

fn awaiting(
    mut status: RestoreStatus,
    restore: &Restore,
    digest: &str,
    now: Time,
) -> RestoreStatus {
    let message = format!(
        "the plan for {} is waiting for its confirmation; review status.report, then run: kubectl patch restore {} \
         --type=merge -p '{{\"spec\":{{\"rollback\":{{\"confirm\":\"{digest}\"}}}}}}'",
        counted(status.report.as_ref().map_or(0, |it| it.consent_count), "tenant"),
        restore.name_any(),
    );
    for (type_, value) in [
        (ConditionType::Reconciling, ConditionStatus::True),
        (ConditionType::Succeeded, ConditionStatus::Unknown),
        (ConditionType::Verified, ConditionStatus::Unknown),
    ] {
        status.conditions.set(type_, value, Reason::AwaitingConfirmation, &message, None, now);
    }
    status
}
