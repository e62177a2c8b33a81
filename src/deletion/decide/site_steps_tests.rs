//! Tests a request from creation to completion, with closed gates, cancellations, crashes and
//! replaced Sites at each stage.

use super::*;
use crate::deletion::decide::decision::{Decision, Effect};
use crate::deletion::tests::fixtures::{
    app, at, claim, namespace, production, reclaim, site, terminate, workload,
};
use crate::deletion::tests::simulator::{Crash, Simulator};
use crate::hold::workload::Disk;
use crate::kinds::{ConditionType, Conditions, EntityPhase, RequestState};

fn deletes(decision: &Decision) -> usize {
    let destroys = |e: &&Effect| matches!(e, Effect::Purge(_, step) if step.is_delete());
    decision.effects.iter().filter(destroys).count()
}

/// Runs a new simulator until `stop` is true.
fn until(sites: &[&str], stop: impl Fn(&Simulator) -> bool) -> Simulator {
    let mut sim = Simulator::new(sites);
    for _ in 0..400 {
        if stop(&sim) {
            return sim;
        }
        sim.advance(Crash::Never, 5);
    }
    panic!("not reached; {:?}", sim.facts.request.status);
}

fn at_purge(sites: &[&str]) -> Simulator {
    until(sites, |w| w.state() == RequestState::Purging)
}

#[test]
fn completes_a_request_in_the_expected_order() {
    let mut sim = at_purge(&["a", "b"]);
    assert_eq!(sim.deletes, []);
    assert!(sim.time - sim.all_held.unwrap() >= 60);
    assert_eq!(sim.run(100), RequestState::Completed);
    assert!(sim.facts.sites.is_empty());
    let order: Vec<String> = sim
        .deletes
        .iter()
        .map(|(site, step)| format!("{site} {}", step.split('(').next().unwrap()))
        .collect();
    let one = ["DeleteApp", "FinishApp", "DeleteNamespace", "DeleteSite", "FinishSite"];
    let expected: Vec<String> =
        ["a", "b"].iter().flat_map(|s| one.iter().map(move |step| format!("{s} {step}"))).collect();
    assert_eq!(order, expected);
    let status = sim.facts.request.status.unwrap();
    assert_eq!(status.progress.unwrap().purged, 2);
    let entities = status.plan.unwrap().entities;
    assert!(entities.iter().all(|e| e.backup.is_some() && e.purged_time.is_some()));
}

#[test]
fn deletes_nothing_until_the_purging_phase_is_recorded() {
    // An operator that can never write the status marks the Site but deletes nothing.
    let mut sim = at_purge(&["a"]);
    for _ in 0..20 {
        assert_eq!(deletes(&sim.step(Crash::BeforeStatus)), 0);
        sim.run_other_controllers();
    }
    let mut sim = at_purge(&["a"]);
    for _ in 0..20 {
        let before = sim.phase("a");
        let decision = sim.step(Crash::Never);
        if before != EntityPhase::Purging {
            assert_eq!(deletes(&decision), 0, "{:?}", decision.effects);
        } else if deletes(&decision) > 0 {
            return;
        }
        sim.run_other_controllers();
    }
    panic!("nothing was deleted");
}

/// The Site changes after it is marked `Purging` but before the first DELETE. It must return to
/// `Held`, because the backup controller only backs it up again in that phase.
#[test]
fn backs_up_again_after_a_change_just_before_the_first_delete() {
    let mut sim = until(&["a"], |w| {
        w.state() == RequestState::Purging && w.phase("a") == EntityPhase::Purging
    });
    assert_eq!(sim.deletes, []);
    sim.content.insert("a".into(), "c2".into());
    sim.step(Crash::Never);
    assert_eq!(sim.phase("a"), EntityPhase::Held);
    assert_eq!(sim.facts.sites["a"].deletion().unwrap().phase, DeletionPhase::Held);
    assert_eq!(sim.run(100), RequestState::Completed);
}

/// Closes each gate in turn during the purge, before and after the `Purging` phase is recorded.
#[test]
fn any_closed_gate_prevents_deletion() {
    type Change = fn(&mut Simulator);
    let table: &[(&str, Change)] = &[
        ("scope: an extra App", |w| {
            w.facts.site_mut("a").apps.push(app("a", "new"));
        }),
        ("scope: an extra namespace", |w| {
            w.facts.site_mut("a").namespaces.push(namespace("a", "a-new"));
        }),
        ("scope: another tenant", |w| {
            w.facts.site_mut("a").site.spec.tenant.name = "other".into();
        }),
        ("limit", |w| {
            w.policy().blast_radius.hard_max_entities = 1;
        }),
        ("guard missing", |w| w.set_guard(false, 1)),
        ("guard changed", |w| w.set_guard(true, 2)),
        ("quorum", |w| w.policy().quorum.approvals = 3),
        ("window", |w| {
            w.policy().retention.minimum_seconds = 9000;
        }),
        ("clock ahead", |w| w.skew = 10 * 365 * 86_400),
        ("clock behind", |w| w.skew = -3600),
        ("backups missing", |w| {
            w.store_works = false;
            w.facts.sites.values_mut().for_each(|s| s.backups.clear());
        }),
        ("content changed", |w| {
            w.store_works = false;
            w.content.insert("a".into(), "c2".into());
        }),
        ("disk", |w| w.facts.site_mut("a").claims[0].disk = Disk::Lost),
        ("production", |w| *w.policy() = production()),
        ("policy deleted", |w| w.policies.clear()),
        ("cancel", Simulator::cancel),
        ("rejection", Simulator::reject),
    ];
    for recorded in [false, true] {
        let ready = until(&["a", "b"], |w| {
            w.state() == RequestState::Purging
                && (!recorded || w.phase("a") == EntityPhase::Purging)
        });
        let mut control = ready.clone();
        assert_eq!(control.run(100), RequestState::Completed);
        for (what, change) in table {
            let mut sim = ready.clone();
            change(&mut sim);
            for _ in 0..30 {
                let decision = sim.advance(Crash::Never, 5);
                assert_eq!(deletes(&decision), 0, "{what}, {:?}", decision.effects);
            }
            assert_eq!(sim.deletes, [], "{what}");
        }
    }
}

/// Cancels or rejects after each reconcile before the first DELETE, with and without a crash in the
/// next reconcile. Everything must be released and nothing deleted.
#[test]
fn ending_before_the_first_delete_reverts_everything() {
    for end in [Simulator::cancel, Simulator::reject] {
        for crash in
            [Crash::Never, Crash::BeforeEffect(0), Crash::BeforeEffect(1), Crash::BeforeStatus]
        {
            let mut reconciles = 0;
            loop {
                let mut n = 0;
                let mut sim = Simulator::new(&["a", "b"]);
                while n < reconciles && sim.deletes.is_empty() {
                    sim.advance(Crash::Never, 5);
                    n += 1;
                }
                if !sim.deletes.is_empty() {
                    assert!(reconciles > 15, "{reconciles}");
                    break;
                }
                end(&mut sim);
                sim.step(crash);
                let state = sim.run(50);
                assert!(matches!(state, RequestState::Cancelled | RequestState::Refused));
                assert_eq!(sim.deletes, [], "after {reconciles} reconciles");
                assert!(
                    sim.is_untouched("a") && sim.is_untouched("b"),
                    "after {reconciles} reconciles"
                );
                reconciles += 1;
            }
        }
    }
}

#[test]
fn deleting_a_request_releases_its_sites_first() {
    let mut sim = until(&["a", "b"], |w| w.all_held.is_some());
    terminate(&mut sim.facts.request.metadata);
    for _ in 0..20 {
        if sim.gone {
            break;
        }
        assert!(!sim.facts.request.finalizers().is_empty());
        sim.step(Crash::Never);
    }
    assert!(sim.gone && sim.is_untouched("a") && sim.is_untouched("b"));
    assert_eq!(sim.state(), RequestState::Cancelled);
}

#[test]
fn cancel_after_the_first_delete_finishes_that_entity_and_releases_the_others() {
    let mut sim = until(&["a", "b", "c"], |w| !w.deletes.is_empty());
    sim.cancel();
    assert_eq!(sim.run(100), RequestState::Cancelled);
    assert!(!sim.facts.sites.contains_key("a"), "finished");
    assert!(sim.is_untouched("b") && sim.is_untouched("c"));
    assert!(sim.deletes.iter().all(|(site, _)| site == "a"));
    let phases = ["a", "b", "c"].map(|s| sim.phase(s));
    assert_eq!(phases, [EntityPhase::Purged, EntityPhase::Released, EntityPhase::Released]);
}

/// A GitOps sync removes the rejection annotation during the release.
#[test]
fn a_release_continues_after_its_cause_disappears() {
    for reconciles in 1..8 {
        let mut sim = until(&["a", "b"], |w| w.all_held.is_some());
        sim.reject();
        for _ in 0..reconciles {
            sim.step(Crash::Never);
        }
        sim.facts.request.annotations_mut().remove("rejection.reprieve.dev/eve");
        sim.version += 1;
        assert_eq!(sim.run(300), RequestState::Refused, "after {reconciles} reconciles");
        assert!(sim.is_untouched("a") && sim.is_untouched("b"));
        let rejections = sim.facts.request.status.unwrap().rejections;
        assert_eq!(rejections[0].user, "eve");
    }
    // The live state matches the plan again after a change.
    let mut sim = until(&["a", "b"], |w| w.all_held.is_some());
    let apps = std::mem::take(&mut sim.facts.sites.get_mut("b").unwrap().apps);
    sim.step(Crash::Never);
    sim.facts.sites.get_mut("b").unwrap().apps = apps;
    assert_eq!(sim.run(300), RequestState::Cancelled);
    assert!(sim.is_untouched("a") && sim.is_untouched("b"));
}

/// Replaces the Site before the hold, during the hold and during the purge.
#[test]
fn never_changes_another_site_with_the_same_name() {
    let points: [fn(&Simulator) -> bool; 5] = [
        |w| w.state() == RequestState::AwaitingApproval,
        |w| w.state() == RequestState::Held,
        |w| w.all_held.is_some(),
        |w| w.state() == RequestState::Purging,
        |w| w.deletes.len() == 3,
    ];
    for (i, point) in points.into_iter().enumerate() {
        let mut sim = until(&["a", "b"], point);
        let mut later = site("a");
        later.site.metadata.uid = Some("later".into());
        later.claims = vec![claim("a", "data", "Delete")];
        sim.facts.sites.insert("a".into(), later.clone());
        sim.run(300);
        let left = &sim.facts.sites["a"];
        assert_eq!(left.site, later.site, "point {i}");
        assert_eq!((&left.apps, &left.namespaces), (&later.apps, &later.namespaces), "point {i}");
        assert!(sim.is_untouched("a"), "point {i}");
    }
}

/// Simulates `kill -9` before each effect and each status write, in every reconcile.
#[test]
#[ignore = "cargo test-all workflows"]
fn completes_after_a_crash_at_any_point() {
    for crash in [
        Crash::BeforeEffect(0),
        Crash::BeforeEffect(1),
        Crash::BeforeEffect(2),
        Crash::BeforeStatus,
    ] {
        for doomed in 0..60 {
            let mut sim = Simulator::new(&["a", "b"]);
            for reconcile in 0..400 {
                sim.advance(if reconcile == doomed { crash } else { Crash::Never }, 5);
                if sim.state().is_final() && sim.facts.request.finalizers().is_empty() {
                    break;
                }
            }
            assert_eq!(sim.state(), RequestState::Completed, "{crash:?} at {doomed}");
            assert!(sim.facts.sites.is_empty());
            let plan = sim.facts.request.status.unwrap().plan.unwrap();
            assert!(plan.entities.iter().all(|e| e.phase == EntityPhase::Purged));
        }
    }
}

/// A leader pauses before its first DELETE and resumes after a cancel. All of its preconditions
/// must have changed by then.
#[test]
fn an_old_leader_deletes_nothing_that_was_released() {
    let mut sim = at_purge(&["a"]);
    for _ in 0..30 {
        let facts = sim.observe();
        let decision = crate::deletion::decide::decide(&facts, sim.now());
        if deletes(&decision) > 0 {
            sim.cancel();
            assert_eq!(sim.run(30), RequestState::Cancelled);
            sim.apply(&facts, &decision, Crash::Never);
            assert_eq!(sim.deletes, []);
            assert!(sim.is_untouched("a"));
            return;
        }
        sim.apply(&facts, &decision, Crash::Never);
        sim.run_other_controllers();
    }
    panic!("no decision contained a DELETE");
}

#[test]
fn a_stalled_purge_names_the_blocking_object() {
    type Change = fn(&mut Simulator);
    let table: &[(Change, &str)] = &[
        (|w| w.facts.site_mut("a").namespaces.push(namespace("a", "a-new")), "namespace a-new"),
        (|w| w.facts.site_mut("a").namespaces[0].labels_mut().clear(), "namespace a "),
        (
            |w| {
                let mut new = app("a", "wiki");
                new.metadata.uid = Some("later".into());
                w.facts.site_mut("a").apps.push(new);
            },
            "App wiki",
        ),
    ];
    for (change, object) in table {
        // The App is deleted, but the namespace still exists.
        let mut sim = until(&["a"], |w| w.deletes.len() == 2);
        change(&mut sim);
        let decision = sim.step(Crash::Never);
        assert_eq!(deletes(&decision), 0, "{object}");
        let stalled = decision.status.conditions.iter().find(|c| c.type_ == "Stalled");
        let stalled = stalled.unwrap_or_else(|| panic!("not stalled: {object}"));
        assert!(stalled.message.contains(object), "{}", stalled.message);
    }
}

#[test]
fn retains_a_late_volume_before_resuming_the_purge() {
    type Change = fn(&mut SiteFacts);
    let table: &[Change] = &[
        |site| reclaim(site, "Delete"),
        |site| {
            let spec = serde_json::json!({ "deletionPolicy": "Delete" });
            site.held.push(workload("VolumeSnapshotContent", "a", "snap", spec));
        },
    ];
    for change in table {
        let mut sim = until(&["a"], |w| w.deletes.len() == 2);
        change(sim.facts.sites.get_mut("a").unwrap());
        let decision = sim.step(Crash::Never);
        assert!(matches!(decision.effects.as_slice(), [Effect::Edit(_)]), "{:?}", decision.effects);
        assert_eq!(sim.run(100), RequestState::Completed);
    }
}

#[test]
fn does_not_continue_a_deletion_by_another_actor() {
    let mut sim = until(&["a", "b"], |w| w.all_held.is_some());
    terminate(&mut sim.facts.site_mut("a").site.metadata);
    for _ in 0..60 {
        assert_eq!(deletes(&sim.advance(Crash::Never, 5)), 0);
    }
    sim.cancel();
    assert_eq!(sim.run(50), RequestState::Cancelled);
    assert!(sim.is_untouched("b"));
}

#[test]
fn backs_up_changed_content_again_before_the_purge() {
    let mut sim = at_purge(&["a"]);
    sim.content.insert("a".into(), "c2".into());
    assert_eq!(sim.run(100), RequestState::Completed);
    let plan = sim.facts.request.status.unwrap().plan.unwrap();
    let backup = plan.entities[0].backup.clone().unwrap();
    assert_eq!(backup.digest, "c2");
    assert!(backup.name.ends_with("-2"), "{}", backup.name);
}

#[test]
fn extends_a_backup_that_would_expire_too_early() {
    let mut sim = at_purge(&["a"]);
    sim.policy().backup.keep_seconds = 90 * 86_400;
    let decision = sim.step(Crash::Never);
    assert!(decision.effects.iter().any(|e| matches!(e, Effect::KeepLonger { .. })));
    assert_eq!(deletes(&decision), 0);
    assert_eq!(sim.run(100), RequestState::Completed);
}

#[test]
fn the_hold_stays_in_force_during_a_later_backup() {
    let mut sim =
        until(&["a"], |it| it.facts.request.status.iter().any(|it| it.retention.is_some()));
    sim.store_works = false;
    let backups = &mut sim.facts.site_mut("a").backups;
    let mut running = backups[0].clone();
    running.metadata.name = Some("a-final-2".to_owned());
    running.status = None;
    backups.push(running);
    sim.scale("a", 2);

    sim.run(3);
    assert!(
        !sim.facts.request.status.as_ref().unwrap().conditions.is_true(ConditionType::BackedUp)
    );
    assert_eq!(sim.facts.site_mut("a").held[0].value["spec"]["replicas"], 0);
}

#[test]
fn the_window_starts_when_all_sites_are_backed_up_and_the_clocks_agree() {
    let mut sim = until(&["a", "b"], |w| w.state() == RequestState::Held);
    sim.store_works = false;
    sim.run(20);
    assert_eq!(sim.all_held, None);
    let retention = |w: &Simulator| w.facts.request.status.as_ref().unwrap().retention.clone();
    assert_eq!(retention(&sim), None);
    sim.store_works = true;
    // With a clock three days behind, a window that started now would end as soon as the clock is
    // fixed.
    sim.skew = -3 * 86_400;
    sim.run(20);
    assert!(sim.all_held.is_some());
    assert_eq!(retention(&sim), None);
    sim.skew = 0;
    let before = sim.time;
    sim.run(5);
    let window = retention(&sim).unwrap();
    assert!(window.start_time >= at(before));
    assert_eq!(window.end_time.seconds_since(window.start_time), 60);
    assert_eq!(sim.deletes, []);
}
