//! Runs two rollbacks of the same PVC, in every order of their reads and writes and of Kubernetes' controllers.

use std::collections::{BTreeSet, HashSet};

use super::*;
use crate::restore::rollback::decide::Decision;

#[derive(Clone)]
struct State {
    world: World,
    /// What each rollback has decided and not written yet.
    pending: [Option<Decision>; 2],
}

impl State {
    fn swap(&mut self) {
        std::mem::swap(&mut self.world.restore, self.world.other.as_mut().unwrap());
        self.pending.reverse();
    }

    /// Lets the first rollback read and decide, or send one write. Its user confirms whatever plan it has.
    fn step(&mut self) {
        let world = &mut self.world;
        match self.pending[0].take() {
            None if world.restore.has_ended() => {}
            None => self.pending[0] = Some(decide(&world.facts(), world.now)),
            Some(Decision { mut status, effects, .. }) if effects.is_empty() => {
                world.restore.spec.rollback.as_mut().unwrap().confirm =
                    status.rollback.as_ref().map(|it| it.digest.clone());
                // Other progress messages would only multiply the states.
                status.conditions.retain(|_| status.completion_time.is_some());
                world.restore.status = Some(status);
            }
            Some(mut decision) => {
                self.pending[0] = world.perform(decision.effects.remove(0)).then_some(decision);
            }
        }
    }

    fn key(&self) -> String {
        let World { restore, other, site, set, claims, volumes, pod, namespace, .. } = &self.world;
        let plan = |status: &crate::kinds::RestoreStatus| {
            status.rollback.as_ref().map(|it| {
                (it.stage, it.digest.clone(), it.follows.clone(), status.conditions.len())
            })
        };
        let stored = [restore, other.as_ref().unwrap()]
            .map(|it| (it.has_ended(), it.status.as_ref().map(plan)));
        let pending =
            self.pending.each_ref().map(|it| it.as_ref().map(|it| (plan(&it.status), &it.effects)));
        format!(
            "{stored:?}{pending:?}{}",
            json!([site, set, claims, volumes, pod.is_some(), namespace])
        )
    }
}

#[test]
fn two_rollbacks_lose_no_volume_in_any_order_of_their_steps() {
    let mut world = World::new();
    world.is_broken = true;
    world.restore.spec.rollback =
        serde_json::from_value(json!({"claims": [{"claim": CLAIMS[0]}]})).unwrap();
    let other = world.other.insert(world.restore.clone());
    (other.metadata.name, other.metadata.uid) = (Some("s".into()), Some("other".into()));
    let (mut open, mut seen) = (vec![State { world, pending: [None, None] }], HashSet::new());
    let mut outcomes = BTreeSet::new();
    while let Some(state) = open.pop() {
        let world = &state.world;
        let stages = [&world.restore, world.other.as_ref().unwrap()]
            .map(|it| Some(it.status.as_ref()?.rollback.as_ref()?.stage));
        let acts = |it: &Option<_>| {
            matches!(
                it,
                Some(RollbackStage::Replacing | RollbackStage::Reverting | RollbackStage::Starting)
            )
        };
        assert!(!stages.iter().all(acts), "both rollbacks act: {stages:?}");
        let reasons = [&world.restore, world.other.as_ref().unwrap()].map(|it| {
            let status = it.status.as_ref().filter(|_| it.has_ended())?;
            Some(status.conditions.get(ConditionType::Succeeded)?.reason.to_string())
        });
        if stages == [Some(RollbackStage::Finished), Some(RollbackStage::Starting)] {
            outcomes.extend(reasons[0].clone());
        }
        // Both can fail only if one has planned with a new PVC, which was bound after the other had made way.
        let plans = [&world.restore, world.other.as_ref().unwrap()]
            .map(|it| it.status.as_ref()?.rollback.as_ref());
        let was_unbound = plans.iter().flatten().any(|it| it.volumes[0].kept_volume.is_none());
        assert!(
            reasons.contains(&None) || was_unbound,
            "each rollback has made way for the other: {reasons:?}"
        );
        let [mut first, mut second, mut controllers] = [(); 3].map(|()| state.clone());
        first.step();
        second.swap();
        second.step();
        second.swap();
        controllers.world.run_controllers();
        let lost = world.volumes.keys().find(|name| !controllers.world.volumes.contains_key(*name));
        assert_eq!(lost, None, "a volume was destroyed in the stages {stages:?}");
        open.extend([first, second, controllers].into_iter().filter(|it| seen.insert(it.key())));
    }
    // The second rollback has both displaced a waiting one, and kept out a new one.
    assert_eq!(outcomes, ["RollbackRefused", "WaitingForReady"].map(str::to_owned).into());
    eprintln!("{} states", seen.len());
}
