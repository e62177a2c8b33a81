//! A sync that reverses every attempt to scale the workload down.

use super::*;

#[test]
fn the_volumes_are_replaced_anyway_and_the_sync_is_named() {
    let mut world = World::new();
    world.confirm();

    let mut messages = String::new();
    for _ in 0..30 {
        world.reconcile(usize::MAX);
        messages += &world.outcome();
        world.restart();
        world.run_controllers();

        let [data, log] = world.pod.as_ref().map(|_| world.data()).unwrap_or_default();
        assert_eq!(data, log, "the Pod runs on volumes from different times");
    }

    assert!(world.outcome().starts_with("RolledBack"), "{}", world.outcome());
    assert_eq!(world.data(), ["backup", "backup"]);
    assert_eq!(world.volumes.values().filter(|it| it["data"] == "current").count(), 2);
    assert!(messages.contains("kustomize-controller has") && messages.contains("flux suspend"));
}
