//! Tests that a purge requires a readable archive and keeps the backup from the start of the hold.

use kube::ResourceExt;
use serde_json::json;

use super::fixtures::{Gated, at, backup, condition, reason, step, terminate};
use super::simulator::{Crash, Simulator};
use crate::deletion::decide::decision::Effect;
use crate::deletion::facts::ArchiveState;
use crate::deletion::facts::backup::record_backups;
use crate::deletion::gates::token::permit;
use crate::kinds::{
    Backup, ConditionStatus, ConditionType, Conditions, EntityPhase, PlanEntity, Reason,
    RequestState,
};

fn until(sim: &mut Simulator, reached: impl Fn(&Simulator) -> bool) {
    for _ in 0..1000 {
        sim.advance(Crash::Never, 5);
        if reached(sim) {
            return;
        }
    }
    panic!("not reached: {:?}", sim.facts.request.status);
}

/// Returns a simulator in which the retention window of Site `a` has started.
fn held() -> Simulator {
    let mut sim = Simulator::new(&["a"]);
    until(&mut sim, |w| w.facts.request.status.as_ref().is_some_and(|s| s.retention.is_some()));
    sim
}

fn entity(sim: &Simulator) -> PlanEntity {
    sim.facts.request.status.clone().unwrap().plan.unwrap().entities.remove(0)
}

fn completed(sim: &mut Simulator) -> PlanEntity {
    until(sim, |w| w.state() == RequestState::Completed);
    entity(sim)
}

fn lose_archives(sim: &mut Simulator) {
    let verified = sim.facts.sites["a"].backups.iter().filter(|backup| backup.is_verified());
    let names: Vec<String> = verified.map(ResourceExt::name_any).collect();
    sim.lost.extend(names);
}

fn revoke(backup: &mut Backup) {
    let conditions = &mut backup.status.as_mut().unwrap().conditions;
    let (type_, fails) = (ConditionType::Verified, ConditionStatus::False);
    conditions.set(type_, fails, Reason::ArchiveInvalid, "gone", None, at(0));
}

#[test]
fn a_lost_archive_is_replaced_before_the_first_delete() {
    for already_marked in [false, true] {
        let mut sim = held();
        if already_marked {
            until(&mut sim, |w| w.phase("a") == EntityPhase::Purging);
        }
        assert!(sim.deletes.is_empty());
        lose_archives(&mut sim);
        let purged = completed(&mut sim);
        assert!(purged.backup.unwrap().name.ends_with("-2"));
        assert_eq!(purged.initial_backup, None, "the content is the same");
    }
}

#[test]
fn a_backup_that_loses_verified_is_replaced_during_the_hold() {
    let mut sim = held();
    revoke(&mut sim.facts.site_mut("a").backups[0]);
    let decision = sim.advance(Crash::Never, 1);
    assert_eq!(reason(&decision.status, ConditionType::BackedUp), "BackupUnreadable");
    assert_eq!((sim.state(), sim.facts.sites["a"].backups.len()), (RequestState::Held, 2));
    assert!(completed(&mut sim).backup.unwrap().name.ends_with("-2"));
}

#[test]
fn a_store_that_loses_every_archive_is_not_filled() {
    let mut sim = held();
    for _ in 0..600 {
        lose_archives(&mut sim);
        sim.advance(Crash::Never, 5);
    }
    let backups = sim.facts.sites["a"].backups.len();
    assert!((5..=13).contains(&backups), "{backups}");
    assert!(sim.deletes.is_empty());
}

#[test]
fn only_a_readable_archive_permits_the_purge() {
    for (archive, expected, permitted, creates) in [
        (ArchiveState::Readable, Reason::BackupsVerified, true, false),
        (ArchiveState::NotRead, Reason::BackupsVerified, false, false),
        (ArchiveState::Unavailable("timeout".into()), Reason::StoreUnavailable, false, false),
        (ArchiveState::Damaged("wrong key".into()), Reason::BackupUnreadable, false, true),
    ] {
        let mut gated = Gated::new(&["a"]);
        gated.live("a").archive = archive;
        assert_eq!(gated.gate(ConditionType::BackedUp).reason, expected);
        assert_eq!(permit(&gated.input(), &gated.plan.entities[0]).is_some(), permitted);
        let effects = step(&mut gated.into_facts(), at(1000)).effects;
        assert_eq!(effects.iter().any(|e| matches!(e, Effect::CreateBackup { .. })), creates);
    }
}

#[test]
fn a_purge_that_another_actor_began_stops_without_an_archive() {
    let mut sim = held();
    until(&mut sim, |w| w.phase("a") == EntityPhase::Purging);
    terminate(&mut sim.facts.site_mut("a").apps[0].metadata);
    let mut facts = sim.observe();
    assert!(step(&mut facts.clone(), sim.now()).effects.iter().any(Effect::deletes));
    facts.site_mut("a").archive = ArchiveState::Damaged("gone".into());
    let decision = step(&mut facts, sim.now());
    assert!(!decision.effects.iter().any(Effect::deletes));
    assert!(decision.status.conditions.is_true(ConditionType::Stalled));
}

#[test]
fn the_initial_backup_is_recorded_and_kept_as_long_as_the_final_one() {
    let mut sim = held();
    sim.content.insert("a".into(), "pruned".into());
    until(&mut sim, |w| entity(w).initial_backup.is_some());
    sim.policy().backup.keep_seconds = 90 * 86_400;
    sim.content.insert("a".into(), "pruned again".into());
    let purged = completed(&mut sim);
    let (initial, last) = (purged.initial_backup.unwrap(), purged.backup.unwrap());
    assert_eq!((&*initial.digest, &*last.digest), ("c1", "pruned again"));
    assert!(initial.keep_until_time >= Some(at(sim.time + 90 * 86_400)), "{initial:?}");
}

#[test]
fn the_initial_backup_is_the_oldest_usable_one() {
    let of = |n, digest: &str| backup("a", n, json!({ "status": { "digest": digest } }));
    let conditions = json!([condition("Verified", "False", "gone")]);
    let revoked = backup("a", 1, json!({ "status": { "digest": "x", "conditions": conditions } }));
    // The Backups that exist after `a-1` with the digest `x` was recorded.
    for (backups, expected) in [
        (vec![of(1, "x"), of(2, "y")], Some("a-1")),
        (vec![of(1, "x"), of(2, "x")], None),
        (vec![of(1, "x"), of(2, "x"), of(3, "y")], Some("a-2")),
        (vec![of(1, "x"), of(2, "y"), of(3, "x")], None),
        (vec![of(2, "y")], Some("a-1")),
        (vec![revoked.clone(), of(2, "y")], Some("a-1")),
        (vec![revoked, of(2, "y"), of(3, "z")], Some("a-2")),
    ] {
        let mut gated = Gated::new(&["a"]);
        let mut entity = gated.plan.entities[0].clone();
        for backups in [vec![of(1, "x")], backups] {
            gated.live("a").backups = backups;
            record_backups(gated.live("a"), &mut entity);
        }
        assert_eq!(entity.initial_backup.map(|initial| initial.name).as_deref(), expected);
    }
}
