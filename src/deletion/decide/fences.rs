//! Fences the PVCs of the Pods that a hold cannot stop in another way. Pure.

use kube::ResourceExt;

use super::decision::Effect;
use super::quarantine;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::pods::PodGroup;
use crate::deletion::gates::input::GateInput;
use crate::hold::fence::{Fence, Operation, Order};
use crate::hold::workload::HeldObject;

pub(super) fn raise(input: &GateInput<'_>, live: LiveEntity<'_>) -> Vec<Effect> {
    let groups = live.pods().into_iter().flatten().filter(|group| !is_stopping(input, live, group));
    let users: Vec<_> = groups.flat_map(|group| live.fenceable(group)).collect();

    let order = |namespace: String| {
        let here = || users.iter().filter(|(claim, _)| split_claim(claim).0 == namespace);
        here().next()?;
        Some(Effect::Fence(Order {
            operation: Operation::of(&input.facts.request),
            policy: live.site().site.spec.policy_ref.name.clone(),
            claims: here().map(|(claim, _)| split_claim(claim).1.to_owned()).collect(),
            pods: here().map(|(_, user)| (user.pod.name.clone(), user.clone())).collect(),
            namespace,
        }))
    };
    live.site().namespaces.iter().map(ResourceExt::name_any).filter_map(order).collect()
}

pub(super) fn lift(live: LiveEntity<'_>, request_uid: &str) -> Vec<Effect> {
    let fenced = live.site().namespaces.iter().filter(|it| Fence::of(it, request_uid).is_some());
    fenced.map(|it| Effect::LiftFence(it.name_any())).collect()
}

/// Whether a workload can start no Pod, so that scaling it down again would only fight its sync.
pub(super) fn is_fenced(live: LiveEntity<'_>, workload: &HeldObject, request_uid: &str) -> bool {
    live.site().namespaces.iter().any(|namespace| {
        let claims = Fence::claims_in(namespace, request_uid);
        claims.iter().any(|claim| workload.uses(&format!("{}/{claim}", namespace.name_any())))
    })
}

/// Whether the owner of these Pods is asked to stop them, and nobody has reversed that.
fn is_stopping(input: &GateInput<'_>, live: LiveEntity<'_>, group: &PodGroup) -> bool {
    let is_overdue = quarantine::is_overdue(input);
    if let Some(workload) = live.scalable_owner(group) {
        return match workload.is_scaled_down() {
            true => !is_overdue,
            false => workload.keeps_claims() && !workload.was_stopped(),
        };
    }

    let uid = input.facts.request_uid();
    let mut owners = live.pausable().into_iter().filter(|it| group.is_of(&it.precondition.uid));
    !is_overdue
        && owners.any(|it| it.missing_pause_in(&it.value).is_none() || !it.is_paused_by(&uid))
}
