//! Table tests for the gates and the purge token.

use kube::ResourceExt;
use serde_json::json;

use super::*;
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::deletion::facts::purge_ledger::Ledger;
use crate::deletion::facts::{PriorPurge, SiteFacts};
use crate::deletion::gates::approvals::{approvals_required, count_approvals};
use crate::deletion::gates::backups::keep_until;
use crate::deletion::gates::input::window_end;
use crate::deletion::gates::token::{PurgeToken, finish, permit};
use crate::deletion::tests::fixtures::*;
use crate::hold::workload::Disk;
use crate::kinds::{
    ConditionStatus, Conditions, EntityPhase, Environment, Override, PlanEntity, Reason,
    RequestState, RetentionWindow, names,
};

const ALL: [ConditionType; 7] = [
    ConditionType::ScopeValid,
    ConditionType::WithinBlastRadius,
    ConditionType::GuardInPlace,
    ConditionType::Approved,
    ConditionType::BackedUp,
    ConditionType::RetentionElapsed,
    ConditionType::AlertsClear,
];

fn gated(n: usize) -> Gated {
    Gated::new(&(0..n).map(|i| format!("s{i:03}")).collect::<Vec<_>>())
}

fn token(gated: &Gated) -> Option<PurgeToken> {
    permit(&gated.input(), &gated.plan.entities[0])
}

fn overridden() -> Option<Override> {
    Some(Override { justification: "region closes".into() })
}

#[test]
fn issues_a_token_when_all_gates_are_open() {
    let gated = gated(2);
    for type_ in ALL {
        assert!(gated.gate(type_).is_open(), "{type_:?}: {}", gated.gate(type_).message);
    }
    assert_eq!(token(&gated).unwrap().entity_uid(), "su-s000");
}

/// Closes each gate in turn, and then removes each other requirement for a token.
#[test]
fn issues_no_token_if_any_requirement_is_missing() {
    type Change = fn(&mut Gated);
    let table: &[(Option<ConditionType>, Reason, Change)] = &[
        (Some(ALL[0]), Reason::PlanChanged, |g| g.live("s001").apps.clear()),
        (Some(ALL[0]), Reason::PlanChanged, |g| drop(g.facts.sites.remove("s001"))),
        (Some(ALL[0]), Reason::PlanChanged, |g| {
            g.live("s001").site.metadata.uid = Some("later".into());
        }),
        (Some(ALL[0]), Reason::PlanChanged, |g| {
            g.live("s000").namespaces.push(namespace("s000", "s000-new"));
        }),
        (Some(ALL[0]), Reason::PlanChanged, |g| {
            g.live("s000").site.spec.tenant.name = "another".into();
        }),
        // The cluster was rolled back, and the store's ledger records the earlier purge.
        (Some(ALL[0]), Reason::PurgedBefore, |g| {
            g.facts.prior_purge = PriorPurge::Yes("purged".into());
        }),
        (Some(ALL[4]), Reason::StoreUnavailable, |g| {
            g.facts.prior_purge = PriorPurge::Unknown("away".into());
        }),
        (Some(ALL[4]), Reason::ComparisonFailed, |g| {
            g.live("s000").read_error = Some("away".into());
        }),
        (Some(ALL[0]), Reason::EntityNotActive, |g| hold(g.live("s001"), "other", "Held")),
        (Some(ALL[0]), Reason::EntityNotActive, |g| {
            g.live("s001").site.spec.namespaces = Some(vec!["s001".into(), "more".into()]);
        }),
        (Some(ALL[0]), Reason::EntityNotActive, |g| {
            g.live("s001").namespaces[0].labels_mut().clear();
        }),
        (Some(ALL[1]), Reason::BlastRadiusExceeded, |g| {
            policy(&mut g.facts).blast_radius.hard_max_entities = 1;
        }),
        (Some(ALL[1]), Reason::OverrideRequired, |g| {
            policy(&mut g.facts).blast_radius.max_entities = 1;
        }),
        (Some(ALL[2]), Reason::GuardMissing, |g| g.facts.guard.problems.push("gone".into())),
        (Some(ALL[2]), Reason::GuardChanged, |g| g.facts.guard.fingerprint = "g2".into()),
        (Some(ALL[3]), Reason::AwaitingApprovals, |g| drop(g.approvals.pop())),
        (Some(ALL[3]), Reason::AwaitingApprovals, |g| {
            policy(&mut g.facts).quorum.approvals = 3;
        }),
        (Some(ALL[4]), Reason::BackingUp, |g| g.live("s001").backups.clear()),
        (Some(ALL[4]), Reason::BackupOutdated, |g| {
            g.live("s001").live_digest = Some("sha256:newer".into());
        }),
        (Some(ALL[4]), Reason::VolumeNotRetained, |g| reclaim(g.live("s001"), "Delete")),
        (Some(ALL[4]), Reason::VolumeNotRetained, |g| {
            let content = workload(
                "VolumeSnapshotContent",
                "s001",
                "snap",
                json!({ "deletionPolicy": "Delete" }),
            );
            g.live("s001").held.push(content);
        }),
        // The volume was lost during the hold, and there is no usable snapshot.
        (Some(ALL[1]), Reason::OverrideRequired, |g| {
            g.live("s001").claims[0].disk = Disk::Lost;
        }),
        (Some(ALL[1]), Reason::OverrideRequired, |g| {
            g.live("s001").claims[0].disk = Disk::Lost;
            g.live("s001").claims[0].snapshot = ClaimSnapshot::NotReady("s".into());
        }),
        (Some(ALL[4]), Reason::BackingUp, |g| {
            policy(&mut g.facts).backup.keep_seconds = 70 * 86_400;
        }),
        (Some(ALL[4]), Reason::DrillPending, |g| {
            policy(&mut g.facts).backup.drill_before_purge = true;
        }),
        (Some(ALL[4]), Reason::DrillFailed, |g| {
            policy(&mut g.facts).backup.drill_before_purge = true;
            drilled(g.live("s000"), ConditionStatus::True);
            drilled(g.live("s001"), ConditionStatus::False);
        }),
        (Some(ALL[4]), Reason::DrillOverdue, |g| {
            policy(&mut g.facts).backup.drilled_within_seconds = Some(3600);
            g.facts.last_drill = Some(g.now.plus_seconds(-3601));
        }),
        (Some(ALL[5]), Reason::WindowRunning, |g| g.now = at(159)),
        (Some(ALL[5]), Reason::WindowRunning, |g| {
            g.now = at(170);
            g.facts.api_time = at(159);
        }),
        (Some(ALL[5]), Reason::ClocksDisagree, |g| g.facts.api_time = at(939)),
        (Some(ALL[5]), Reason::WindowNotBegun, |g| g.retention = None),
        (Some(ALL[6]), Reason::NotConfigured, |g| {
            policy(&mut g.facts).environment = Environment::Production;
        }),
        (Some(ALL[6]), Reason::NotConfigured, |g| {
            g.head.policy.environment = Environment::Production;
            g.approved_by(&["ann", "bob"]);
        }),
        (Some(ALL[6]), Reason::AlertSourceDown, |g| {
            policy(&mut g.facts).alerts = Some(alerts(json!({})));
        }),
        (Some(ALL[1]), Reason::LedgerUnavailable, |g| {
            g.facts.rolling.ledger = Ledger::Unreadable("line 1".into());
        }),
        (Some(ALL[1]), Reason::RollingLimitReached, |g| {
            g.reserved(&["s001"], 990);
            policy(&mut g.facts).blast_radius.rolling.max_entities = 1;
        }),
        // These requirements are not gates, but the token needs them too.
        (None, Reason::WithinLimits, |g| g.reserved(&["s001"], 990)),
        (None, Reason::WithinLimits, |g| g.reserved(&["s000"], 800)),
        (None, Reason::WithinLimits, |g| g.facts.rolling.ledger = Ledger::Missing(None)),
        (None, Reason::Held, |g| g.live("s000").site.status = None),
        (None, Reason::Held, |g| g.live("s000").live_digest = None),
        (None, Reason::Held, |g| g.state = RequestState::Held),
    ];
    for (i, (type_, reason, change)) in table.iter().enumerate() {
        let mut gated = gated(2);
        change(&mut gated);
        if gated.now == at(159) {
            gated.facts.api_time = at(159);
        }
        assert_eq!(token(&gated), None, "row {i}, {type_:?} {reason}");
        if let Some(type_) = type_ {
            let verdict = gated.gate(*type_);
            assert_eq!((verdict.is_open(), verdict.reason), (false, *reason), "row {i}");
            let others = ALL.iter().filter(|t| *t != type_);
            if !matches!(reason, Reason::PlanChanged) {
                for other in others {
                    assert!(gated.gate(*other).is_open(), "row {i} closes {other:?} too");
                }
            }
        }
    }
}

#[test]
fn a_lost_volume_with_a_snapshot_needs_no_override() {
    let mut gated = gated(2);
    gated.live("s001").claims[0].disk = Disk::Lost;
    assert_eq!(token(&gated), None);
    let snapshot = ClaimSnapshot::Ready { name: "s".into(), kept: true };
    gated.live("s001").claims[0].snapshot = snapshot;
    assert!(token(&gated).is_some());
}

fn drilled(site: &mut SiteFacts, holds: ConditionStatus) {
    let status = site.backups.last_mut().unwrap().status.as_mut().unwrap();
    let conditions = &mut status.conditions;
    conditions.set(ConditionType::Drilled, holds, Reason::Drilled, "message", None, at(0));
}

#[test]
fn issues_a_token_after_the_required_drills() {
    let mut gated = gated(2);
    policy(&mut gated.facts).backup.drill_before_purge = true;
    policy(&mut gated.facts).backup.drilled_within_seconds = Some(3600);
    gated.facts.last_drill = Some(gated.now.plus_seconds(-3600));
    for site in ["s000", "s001"] {
        assert_eq!(token(&gated), None, "before {site} was drilled");
        drilled(gated.live(site), ConditionStatus::True);
    }
    assert!(token(&gated).is_some());
}

#[test]
fn issues_no_token_for_an_unplanned_entity() {
    let gated = gated(1);
    let mut foreign = gated.plan.entities[0].clone();
    foreign.uid = "su-other".into();
    assert_eq!(permit(&gated.input(), &foreign), None);
}

#[test]
fn a_started_purge_finishes_despite_closed_gates() {
    let mut gated = gated(2);
    gated.plan.entities[0].phase = EntityPhase::Purging;
    hold(gated.live("s000"), "ru", "Purging");
    let entity = gated.plan.entities[0].clone();
    assert_eq!(finish(&gated.input(), &entity), None, "nothing was deleted yet");
    gated.live("s000").apps.clear();
    gated.facts.guard.problems.push("gone".into());
    assert_eq!(permit(&gated.input(), &entity), None);
    assert_eq!(finish(&gated.input(), &entity).unwrap().entity_uid(), "su-s000");

    // No token if the phase is not recorded, another request holds the Site, the Site is not marked
    // as purging, or a different Site has the same name.
    let planned = PlanEntity { phase: EntityPhase::Held, ..entity.clone() };
    assert_eq!(finish(&gated.input(), &planned), None);
    for (uid, phase) in [("other", "Purging"), ("ru", "Held")] {
        let mut gated = gated.clone();
        hold(gated.live("s000"), uid, phase);
        assert_eq!(finish(&gated.input(), &entity), None, "{uid} {phase}");
    }
    gated.live("s000").site.metadata.uid = Some("later".into());
    assert_eq!(finish(&gated.input(), &entity), None);
}

#[test]
fn enforces_entity_limits() {
    let justified = overridden;
    // Columns: entities, override, maxEntities, expected reason.
    let table = [
        (10, None, None, Reason::WithinLimits),
        (11, None, None, Reason::OverrideRequired),
        (11, None, Some(11), Reason::OverrideRequired),
        (11, justified(), Some(11), Reason::WithinLimits),
        (11, justified(), None, Reason::BlastRadiusExceeded),
        (12, justified(), Some(11), Reason::BlastRadiusExceeded),
        (100, justified(), Some(100), Reason::WithinLimits),
        (101, justified(), Some(1000), Reason::BlastRadiusExceeded),
        (5, None, Some(4), Reason::BlastRadiusExceeded),
        (4, None, Some(4), Reason::WithinLimits),
    ];
    for (n, justification, own, expected) in table {
        let mut gated = gated(n);
        gated.facts.request.spec.r#override = justification;
        gated.facts.request.spec.max_entities = own;
        let verdict = gated.gate(ConditionType::WithinBlastRadius);
        assert_eq!(verdict.reason, expected, "{n} {own:?}: {}", verdict.message);
        assert_eq!(verdict.is_open(), expected == Reason::WithinLimits);
    }
}

#[test]
fn refuses_an_unneeded_override_only_in_the_first_plan() {
    let table = [
        (10, RequestState::Planning, Reason::OverrideNotNeeded),
        (11, RequestState::Planning, Reason::WithinLimits),
        // The requester cannot foresee what a later plan needs.
        (10, RequestState::AwaitingApproval, Reason::WithinLimits),
        (10, RequestState::Purging, Reason::WithinLimits),
    ];
    for (n, state, expected) in table {
        let mut gated = gated(n);
        gated.state = state;
        gated.facts.request.spec.r#override = overridden();
        gated.facts.request.spec.max_entities = Some(11);
        let verdict = gated.gate(ConditionType::WithinBlastRadius);
        assert_eq!(verdict.reason, expected, "{n} {state:?}: {}", verdict.message);
    }
}

#[test]
fn the_requested_retention_must_be_within_the_policy_bounds() {
    for (seconds, open) in [(9, false), (10, true), (1000, true), (1001, false), (-1, false)] {
        let mut gated = gated(1);
        gated.head.retention_seconds = seconds;
        let verdict = gated.gate(ConditionType::WithinBlastRadius);
        assert_eq!(verdict.is_open(), open, "{seconds}: {}", verdict.message);
    }
}

#[test]
fn a_policy_that_became_weaker_changes_nothing() {
    let mut gated = gated(2);
    for type_ in ALL {
        let before = gated.gate(type_);
        let now = policy(&mut gated.facts);
        now.quorum.approvals = 1;
        now.retention.minimum_seconds = 1;
        now.blast_radius.max_entities = 1000;
        now.blast_radius.hard_max_entities = 1000;
        now.backup.keep_seconds = 1;
        assert_eq!(gated.gate(type_), before);
    }
    gated.approvals.pop();
    assert!(!gated.gate(ConditionType::Approved).is_open());
    let now = gated.input();
    assert_eq!(approvals_required(&now), 2);
    assert_eq!(keep_until(&now), at(1000 + 2_592_000));
}

#[test]
fn a_deleted_policy_closes_gates_and_adds_the_built_in_limits() {
    let mut gated = gated(1);
    gated.facts.policies.clear();
    let limits = gated.gate(ConditionType::WithinBlastRadius);
    assert_eq!(limits.reason, Reason::PolicyNotFound);
    assert!(limits.message.contains("DeletionPolicy default"), "{}", limits.message);
    let alerts = gated.gate(ConditionType::AlertsClear);
    assert_eq!((alerts.is_open(), alerts.reason), (false, Reason::PolicyNotFound));
    assert_eq!(alerts.message, limits.message, "both gates report the deleted policy");
    gated.now = at(100 + 86_399);
    gated.facts.api_time = gated.now;
    assert_eq!(gated.gate(ConditionType::RetentionElapsed).reason, Reason::WindowRunning);
}

/// Columns: requester, override, approvers, required approvals, whether the quorum is reached.
type Vote<'a> = (Option<&'a str>, bool, &'a [&'a str], i64, bool);

#[test]
fn counts_distinct_people_other_than_the_requester() {
    let robot = "system:serviceaccount:ci:robot";
    let table: &[Vote<'_>] = &[
        (Some("rita"), false, &["ann", "bob"], 2, true),
        (Some("rita"), false, &["ann"], 2, false),
        (Some("rita"), false, &[], 2, false),
        (Some("rita"), false, &["ann", "ann", "ann"], 2, false),
        (Some("rita"), false, &["ann", "rita"], 2, false),
        (Some("rita"), false, &["ann", robot], 2, false),
        (Some("rita"), false, &["ann", ""], 2, false),
        (Some("rita"), true, &["ann", "bob"], 3, false),
        (Some("rita"), true, &["ann", "bob", "eve"], 3, true),
        (None, false, &["ann", "bob"], 3, false),
        (None, false, &["ann", "bob", "eve"], 3, true),
        (Some(""), false, &["ann", "bob"], 3, false),
        (Some(robot), false, &["ann", "bob"], 3, false),
        (Some(robot), false, &["ann", "bob", "eve"], 3, true),
        (Some(robot), true, &["ann", "bob", "eve"], 4, false),
    ];
    for (requester, with_override, people, required, enough) in table {
        let mut gated = gated(1);
        match requester {
            Some(user) => annotate(&mut gated.facts, names::ANNOTATION_REQUESTED_BY, *user),
            None => gated.facts.request.annotations_mut().clear(),
        }
        gated.facts.request.spec.r#override = if *with_override { overridden() } else { None };
        gated.approved_by(people);
        let what = format!("{requester:?} {with_override} {people:?}");
        assert_eq!(approvals_required(&gated.input()), *required, "{what}");
        assert_eq!(gated.gate(ConditionType::Approved).is_open(), *enough, "{what}");
    }
}

/// Some clouds let one person choose several user names.
#[test]
fn only_approvers_who_match_the_pattern_count() {
    let role = |name: &str| format!("arn:aws:sts::1:assumed-role/{name}");
    let people = [role("Approver/ann"), role("Approver/bob"), role("Admin/ann2")];
    let people = people.each_ref().map(String::as_str);
    let pattern = Some("arn:aws:sts::1:assumed-role/Approver/.+|carol".to_owned());
    for (planned, now, names, enough) in [
        (None, None, &people[1..], true),
        // The stricter of the planned and the current policy applies, and the whole name must
        // match.
        (pattern.clone(), None, &people[1..], false),
        (None, pattern.clone(), &people[1..], false),
        (pattern.clone(), Some(".*/ann".to_owned()), &people[..2], false),
        (pattern.clone(), pattern.clone(), &people[..2], true),
        (pattern.clone(), None, &[people[0], "carol"][..], true),
        (pattern, None, &[people[0], "caroline"][..], false),
        (Some("ann|(".to_owned()), None, &["ann", "bob"][..], false),
    ] {
        let mut gated = gated(1);
        gated.head.policy.quorum.approver_pattern = planned.clone();
        policy(&mut gated.facts).quorum.approver_pattern = now.clone();
        gated.approved_by(names);
        let what = format!("{planned:?} {now:?} {names:?}");
        assert_eq!(gated.gate(ConditionType::Approved).is_open(), enough, "{what}");
        // The status keeps the recorded approvals either way, and explains which are ignored.
        let (approvals, remarks) = count_approvals(&gated.input());
        assert_eq!(approvals, gated.approvals, "{what}");
        assert_eq!(remarks.is_empty(), enough, "{what}: {remarks}");
    }
}

#[test]
fn ignores_approvals_of_another_or_an_empty_digest() {
    let mut gated = gated(1);
    gated.approvals[1].digest = "sha256:other".into();
    assert!(!gated.gate(ConditionType::Approved).is_open());
    gated.plan.digest = None;
    for approval in &mut gated.approvals {
        approval.digest = String::new();
    }
    assert!(!gated.gate(ConditionType::Approved).is_open());
}

#[test]
fn the_approval_message_has_the_count_and_the_command() {
    let mut gated = gated(1);
    gated.approvals.clear();
    let verdict = gated.gate(ConditionType::Approved);
    let digest = gated.plan.digest.unwrap();
    assert!(verdict.message.contains("0 of 2 approvals"), "{}", verdict.message);
    assert!(
        verdict
            .message
            .contains(&format!("approval.reprieve.dev/$USER=\"{digest} $(kubectl auth whoami"))
    );
}

#[test]
fn retention_must_elapse_on_both_clocks() {
    let window = |seconds| RetentionWindow { start_time: at(100), end_time: at(seconds) };
    // Columns: operator's clock, API server's clock, end of the window, expected reason.
    let table = [
        (160, 160, 160, Reason::WindowPassed),
        (159, 160, 160, Reason::WindowRunning),
        (160, 159, 160, Reason::WindowRunning),
        (220, 160, 160, Reason::WindowPassed),
        (221, 160, 160, Reason::ClocksDisagree),
        (160, 220, 160, Reason::WindowPassed),
        (160, 221, 160, Reason::ClocksDisagree),
        (99_999, 120, 160, Reason::ClocksDisagree),
        (120, 99_999, 160, Reason::ClocksDisagree),
        (10 * 365 * 86_400, 120, 160, Reason::ClocksDisagree),
        (160, -10 * 365 * 86_400, 160, Reason::ClocksDisagree),
        (109, 109, 105, Reason::WindowRunning),
        (110, 110, 105, Reason::WindowPassed),
    ];
    for (own, api, end, expected) in table {
        let mut gated = gated(1);
        (gated.now, gated.facts.api_time) = (at(own), at(api));
        gated.retention = Some(window(end));
        let verdict = gated.gate(ConditionType::RetentionElapsed);
        assert_eq!(verdict.reason, expected, "{own} {api} {end}: {}", verdict.message);
    }
}

#[test]
fn a_higher_minimum_extends_the_window_without_overflow() {
    let mut gated = gated(1);
    let window = gated.retention.clone().unwrap();
    policy(&mut gated.facts).retention.minimum_seconds = 901;
    assert_eq!(window_end(&gated.input(), &window), at(1001));
    assert_eq!(gated.gate(ConditionType::RetentionElapsed).reason, Reason::WindowRunning);
    policy(&mut gated.facts).retention.minimum_seconds = i64::MAX;
    assert!(window_end(&gated.input(), &window) > at(i64::from(i32::MAX)));
    assert_eq!(gated.gate(ConditionType::RetentionElapsed).reason, Reason::WindowRunning);
    policy(&mut gated.facts).backup.keep_seconds = i64::MAX;
    assert!(!gated.gate(ConditionType::BackedUp).is_open());
}

#[test]
fn requires_a_verified_backup_that_is_kept_long_enough() {
    let unverified = json!({ "status": { "conditions": [condition("Succeeded", "True", "")] } });
    let failed = json!({ "status": { "conditions": [condition("Verified", "False", "bit rot")] } });
    let of_another = json!({ "spec": { "siteRef": { "uid": "former" } } });
    let nowhere = json!({ "status": { "location": null } });
    let no_digest = json!({ "status": { "digest": null } });
    let no_expiry = json!({ "spec": { "keepUntilTime": null } });
    let enough = at(1000 + 2_592_000);
    let short = json!({ "spec": { "keepUntilTime": at(1000 + 2_592_000 - 1) } });
    let exact = json!({ "spec": { "keepUntilTime": enough } });
    let table = [
        (unverified, Reason::BackingUp, "progress"),
        (failed, Reason::BackupFailed, "bit rot"),
        (of_another, Reason::BackingUp, "Site s000"),
        (nowhere, Reason::BackingUp, "progress"),
        (no_digest, Reason::BackingUp, "progress"),
        (no_expiry, Reason::BackingUp, "expiry"),
        (short, Reason::BackingUp, "expiry"),
        (exact, Reason::BackupsVerified, "verified"),
    ];
    for (extra, reason, keyword) in table {
        let mut gated = gated(1);
        let what = extra.to_string();
        gated.live("s000").backups = vec![backup("s000", 1, extra)];
        let verdict = gated.gate(ConditionType::BackedUp);
        assert_eq!(verdict.reason, reason, "{what}: {}", verdict.message);
        assert!(verdict.message.contains(keyword), "{what}: {}", verdict.message);
        assert_eq!(token(&gated).is_some(), reason == Reason::BackupsVerified);
    }
}

#[test]
fn uses_the_newest_backup() {
    let mut gated = gated(1);
    let newer = backup("s000", 2, json!({ "status": { "conditions": [] } }));
    gated.live("s000").backups.push(newer);
    assert!(!gated.gate(ConditionType::BackedUp).is_open());
}

#[test]
fn production_never_purges_without_alertmanager() {
    let mut gated = gated(1);
    *policy(&mut gated.facts) = production();
    gated.head.policy = production();
    gated.approved_by(&["ann", "bob", "eve", "dan"]);
    gated.now = at(100 * 86_400);
    gated.facts.api_time = gated.now;
    assert!(!gated.gate(ConditionType::AlertsClear).is_open());
    assert_eq!(token(&gated), None);
}

#[test]
fn the_original_requester_cannot_approve_after_changing_the_annotation() {
    let mut g = gated(1);
    assert_eq!(g.head.requested_by.as_deref(), Some("rita"));
    // While the guard is disabled, Rita sets Mallory as the requester and approves her own request.
    annotate(&mut g.facts, names::ANNOTATION_REQUESTED_BY, "mallory");
    g.approved_by(&["ann", "rita"]);
    assert_eq!(g.gate(ConditionType::Approved).reason, Reason::AwaitingApprovals);
    g.approved_by(&["ann", "mallory"]);
    assert_eq!(g.gate(ConditionType::Approved).reason, Reason::AwaitingApprovals);
    g.approved_by(&["ann", "bob"]);
    assert_eq!(g.gate(ConditionType::Approved).reason, Reason::QuorumReached);
    // A new plan keeps the original requester.
    let before = g.plan.head.clone();
    g.facts.request.status.as_mut().unwrap().state = Some(RequestState::AwaitingApproval);
    let again = step(&mut g.facts, at(1));
    assert_eq!(again.status.plan.unwrap().head.unwrap().requested_by, before.unwrap().requested_by);
}
