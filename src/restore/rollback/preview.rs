//! Plans the rollback that another Restore would start, without creating it.

use std::collections::BTreeMap;

use super::decide::decide;
use super::observe::observe;
use crate::cluster::Result;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ConditionType, Conditions, Reason, Restore, RestoreStatus, RollbackClaim};
use crate::restore::action::rules::Rules;
use crate::restore::serving::facts::key_of;
use crate::restore::site::context::RestoreContext;
use crate::restore::source;
use crate::restore::volume::facts::Options;

pub struct Preview {
    /// What would happen to each PVC, or why it would be refused.
    pub claims: BTreeMap<ObjectKey, Result<String, String>>,
    /// The objects whose state would go back.
    pub state: Vec<ObjectKey>,
    pub workloads: Vec<ObjectKey>,
}

/// Returns the status that a rollback would get first.
pub async fn first_status(
    context: &RestoreContext,
    mut rollback: Restore,
) -> Result<RestoreStatus> {
    let context = &RestoreContext {
        options: Options::of(&rollback),
        rules: Rules::of(&rollback.spec),
        ..context.clone()
    };
    // Only a time needs a backup. As a dry run, the choice is not recorded in the store.
    rollback.spec.dry_run = true;
    let choice = match rollback.spec.source.sites.iter().any(|it| it.at_time.is_some()) {
        true => {
            Box::pin(source::catalogue::load_choice(
                &context.cluster,
                &context.store,
                &rollback,
                None,
            ))
            .await
        }
        false => None,
    };
    let facts =
        observe(context, source::Facts { choice, ..source::Facts::of(rollback) }, vec![]).await?;
    Ok(decide(&facts, context.cluster.now()).status)
}

pub async fn preview(context: &RestoreContext, rollback: Restore) -> Result<Preview> {
    let status = first_status(context, rollback.clone()).await?;
    let describe = |wanted: &RollbackClaim| {
        let plan = status.rollback.as_ref()?;
        let planned = plan.volumes.iter().find(|it| it.claim == wanted.claim)?;
        let kept = planned.kept_volume.iter().map(|it| format!("its current volume {it} is kept"));
        let state =
            plan.state_objects().into_iter().map(|it| format!("the state in {it} goes back too"));
        let left =
            status.notices.iter().filter(|it| it.reason == Reason::ChangesNotUndone.as_str());
        let state = state.chain(left.map(|it| it.message.clone()));
        let state =
            state.chain(plan.saved_claims.iter().map(|it| format!("PVC {it} is saved first")));
        let gets = match &planned.volume {
            Some(volume) => format!("gets its volume {volume} back"),
            None => planned.data.as_ref()?.message.clone(),
        };
        Some(Vec::from_iter([gets].into_iter().chain(kept).chain(state)).join("; "))
    };
    let refusal = status
        .conditions
        .get(ConditionType::Succeeded)
        .map(|it| it.message.clone())
        .unwrap_or_default();
    let refusal_of = |claim: &str| {
        let own = status.notices.iter().find(|notice| notice.is_about(&ObjectKey::of_claim(claim)));
        own.map_or(&refusal, |notice| &notice.message).clone()
    };
    let claims = rollback.spec.rollback.iter().flat_map(|it| &it.claims);
    let claims = claims
        .map(|it| (ObjectKey::of_claim(&it.claim), describe(it).ok_or(refusal_of(&it.claim))));
    let state = status.rollback.iter().flat_map(|plan| plan.state_objects());
    let workloads = status.rollback.iter().flat_map(|plan| &plan.workloads);

    Ok(Preview {
        claims: claims.collect(),
        state: state.filter_map(|it| it.parse().ok()).collect(),
        workloads: workloads.filter_map(|it| key_of(it)).collect(),
    })
}
