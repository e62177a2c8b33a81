//! Rollbacks that the cluster does not let finish.

use super::*;
use crate::restore::rollback::decide::blocked;

#[test]
fn a_cancel_ends_a_rollback_whose_writes_fail_from_any_point_on() {
    for (allowed, has_state) in (0..30).flat_map(|it| [(it, false), (it, true)]) {
        let (mut world, mut writes) = (World { has_state, ..World::new() }, 0);
        world.confirm();
        for _ in 0..60 {
            if world.restore.has_ended() {
                break;
            }
            let (facts, now) = (world.facts(), world.now);
            let mut decision = decide(&facts, now);
            for effect in std::mem::take(&mut decision.effects) {
                writes += 1;
                if writes > allowed {
                    decision = blocked(&facts, "denied", Default::default(), now);
                    world.restore.spec.cancel = true;
                    break;
                }
                world.perform(effect);
            }
            (world.restore.status, world.now) = (Some(decision.status), now.plus_seconds(10));
            world.run_controllers();
            let [data, log] = world.pod.as_ref().map(|_| world.data()).unwrap_or_default();
            assert!(data == log && data != "empty", "the Pod runs on {data} and {log}");
        }
        // No Pod may start until state that may have been overwritten is back.
        let is_overwritten = world.facts().plan().unwrap().state.iter().any(|it| it.overwritten);
        assert!(
            world.restore.has_ended() || is_overwritten && world.has_fence(),
            "after {allowed} writes: {}",
            world.outcome()
        );
        assert_eq!(world.volumes.values().filter(|it| it["data"] == "current").count(), 2);
    }
}

#[test]
fn the_workload_keeps_running_while_a_snapshot_holds_its_pvc() {
    let mut world = World::new();
    world.claims.get_mut(CLAIMS[1]).unwrap()["metadata"]["finalizers"] =
        json!(["snapshot.storage.kubernetes.io/pvc-as-source-protection"]);
    world.confirm();
    for _ in 0..10 {
        world.reconcile(usize::MAX);
    }
    assert!(world.outcome().contains("waiting for a snapshot"), "{}", world.outcome());
    assert_eq!(world.set["spec"]["replicas"], 1);
}
