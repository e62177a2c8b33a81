//! Table tests for the alerts gate and its effect on a request.

use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::alerts::facts::sources;
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::Effect;
use crate::deletion::tests::fixtures::*;
use crate::kinds::{ConditionType, DeletionPolicySpec, EntityPhase};

/// A request for the Sites `a` and `b` at its last gate, with these extra alert settings.
fn gated(extra: Value) -> Gated {
    let mut gated = Gated::new(&["a", "b"]);
    gated.head.policy.alerts = Some(alerts(extra));
    policy(&mut gated.facts).alerts = gated.head.policy.alerts.clone();
    gated.approved_by(&["ann", "bob"]);
    gated.reserved(&["a", "b"], 990);
    respond(&mut gated, vec![watchdog(5)]);
    gated
}

fn alert(labels: Value, age: i64) -> Alert {
    let labels = serde_json::from_value(labels).unwrap();
    Alert { labels, started: at(0), updated: at(1000 - age), inhibited: false }
}

fn watchdog(age: i64) -> Alert {
    alert(json!({"alertname": "Watchdog", "severity": "none"}), age)
}

/// Sets a response at `at(1000)` from an Alertmanager that started at `at(0)`.
fn respond(gated: &mut Gated, all: Vec<Alert>) {
    respond_with(gated, list(all, at(1000), Some(at(1000))));
}

fn list(all: Vec<Alert>, queried: Time, responded: Option<Time>) -> AlertResponse {
    AlertResponse::Alerts { all, queried, responded, started: Ok(at(0)) }
}

fn respond_with(gated: &mut Gated, response: AlertResponse) {
    let source = gated.head.policy.alerts.as_ref().unwrap().alertmanager.clone();
    gated.facts.alerts = vec![(source, Arc::new(response))];
}

fn gate(gated: &Gated) -> (bool, Reason) {
    let verdict = gated.gate(ConditionType::AlertsClear);
    (verdict.is_open(), verdict.reason)
}

#[test]
fn a_healthy_alertmanager_without_alerts_opens_the_gate() {
    assert_eq!(gate(&gated(json!({}))), (true, Reason::AlertsClear));
}

/// Lists which alerts apply to a request for the Sites `a` and `b`.
#[test]
fn alerts_are_matched_by_namespace_by_site_and_by_the_matchers() {
    let critical = json!({"matchers": ["severity=\"critical\"", "team=~\"plat.*|db\""]});
    let ignored = json!({"ignore": ["Noise"]});
    for (policy, labels, counts) in [
        (json!({}), json!({"alertname": "Down", "namespace": "a"}), true),
        (json!({}), json!({"alertname": "Down", "namespace": "b", "pod": "x"}), true),
        (json!({}), json!({"alertname": "Down", "namespace": "ab"}), false),
        (json!({}), json!({"alertname": "Down", "site": "a"}), true),
        (json!({}), json!({"alertname": "Down", "site": "site-b"}), true),
        (json!({}), json!({"alertname": "Down", "site": "c"}), false),
        (json!({}), json!({"alertname": "Down"}), false),
        (json!({}), json!({"namespace": "a"}), true),
        (json!({}), json!({"alertname": "Watchdog", "namespace": "a"}), false),
        (json!({}), json!({"alertname": "InfoInhibitor", "namespace": "a"}), false),
        (ignored.clone(), json!({"alertname": "Noise", "namespace": "a"}), false),
        (ignored.clone(), json!({"alertname": "InfoInhibitor", "namespace": "a"}), true),
        (ignored, json!({"alertname": "Noises", "namespace": "a"}), true),
        (critical.clone(), json!({"severity": "critical", "team": "platform"}), true),
        (critical.clone(), json!({"severity": "critical", "team": "db"}), true),
        (critical.clone(), json!({"severity": "critical", "team": "dbs"}), false),
        (critical.clone(), json!({"severity": "critical"}), false),
        (critical, json!({"severity": "warning", "team": "db"}), false),
        (json!({"matchers": ["team!=x"]}), json!({"alertname": "Any"}), true),
        (json!({"matchers": ["team!~\"x|y\""]}), json!({"team": "y"}), false),
    ] {
        let mut gated = gated(policy.clone());
        respond(&mut gated, vec![watchdog(5), alert(labels.clone(), 10)]);
        let expected =
            if counts { (false, Reason::UnexpectedAlert) } else { (true, Reason::AlertsClear) };
        assert_eq!(gate(&gated), expected, "{policy} {labels}");
    }
}

/// Monitoring usually labels alerts with the Site, not with the App that is being deleted.
#[test]
fn alerts_for_a_site_apply_to_its_apps() {
    let mut facts = app_facts("a", json!({}));
    step(&mut facts, at(0));
    let plan = facts.request.status.as_ref().unwrap().plan.clone().unwrap();
    let gated = Gated { facts, plan, ..Gated::new(&["a"]) };
    let entity = &gated.plan.entities[0];
    assert_eq!(entity.kind, TargetKind::App);
    for (labels, counts) in [
        (json!({"site": "a"}), true),
        (json!({"site": "site-a"}), true),
        (json!({"site": "wiki"}), false),
        (json!({"site": "b"}), false),
        (json!({"namespace": "a"}), true),
        (json!({"namespace": "b"}), false),
    ] {
        assert_eq!(
            is_about(&alert(labels.clone(), 10), entity, &gated.input()),
            counts,
            "{labels}"
        );
    }
}

#[test]
fn our_own_alert_cancels_only_if_the_plan_did_not_show_the_outage() {
    for (outage, name, is_open) in [
        (None, "ReprieveTenantDown", false),
        (Some("Service shop was deleted"), "ReprieveTenantDown", true),
        (Some("Service shop was deleted"), "ShopErrors", false),
    ] {
        let mut gated = gated(json!({"matchers": ["severity=\"critical\""]}));
        gated.plan.entities[0].outage = outage.map(str::to_owned);
        let labels = json!({"alertname": name, "site": "a", "severity": "critical"});
        respond(&mut gated, vec![watchdog(1), alert(labels, 1)]);
        assert_eq!(gate(&gated).0, is_open, "{outage:?} {name}");
    }
}

#[test]
fn ignores_alerts_that_the_plan_expects() {
    let mut gated = gated(json!({}));
    gated.head.expected_alerts = vec!["SiteDown".into()];
    gated.approved_by(&["ann", "bob"]);
    let down = alert(json!({"alertname": "SiteDown", "namespace": "a"}), 10);
    respond(&mut gated, vec![watchdog(5), down]);
    assert_eq!(gate(&gated), (true, Reason::AlertsClear));
    // The approved plan applies, not the current spec.
    gated.head.expected_alerts.clear();
    gated.facts.request.spec.expected_alerts = vec!["SiteDown".into()];
    assert_eq!(gate(&gated), (false, Reason::UnexpectedAlert));
}

/// A missing or inconclusive response blocks the purge but never cancels the request.
#[test]
fn an_unhealthy_alertmanager_blocks_but_does_not_cancel() {
    let live = || vec![watchdog(5)];
    let (now, old) = (at(1000), at(900));
    for (i, (response, reason)) in [
        (AlertResponse::Down("connection refused".into()), Reason::AlertSourceDown),
        (AlertResponse::Invalid("EOF".into()), Reason::AlertSourceInvalid),
        (list(vec![], now, Some(now)), Reason::WatchdogMissing),
        (list(vec![watchdog(301)], now, Some(now)), Reason::WatchdogMissing),
        (list(vec![watchdog(-61)], now, Some(now)), Reason::WatchdogMissing),
        (list(live(), old, Some(old)), Reason::AlertSourceDown),
        (list(live(), now, Some(at(900))), Reason::AlertSourceInvalid),
        (list(live(), now, Some(at(1100))), Reason::AlertSourceInvalid),
    ]
    .into_iter()
    .enumerate()
    {
        let mut gated = gated(json!({}));
        respond_with(&mut gated, response);
        assert_eq!(gate(&gated), (false, reason), "row {i}");
        let decision = decide(&gated.into_facts(), now);
        assert_eq!(state(&decision), RequestState::Purging, "row {i}");
        // Edits that maintain the hold are allowed.
        let acts = |e: &Effect| !matches!(e, Effect::KeepLonger { .. } | Effect::Edit(_));
        assert!(!decision.effects.iter().any(acts), "row {i}: {:?}", decision.effects);
    }
}

#[test]
fn uses_the_operators_clock_if_the_response_has_no_date() {
    for (age, open) in [(300, true), (301, false)] {
        let mut gated = gated(json!({}));
        let all = vec![watchdog(age)];
        respond_with(&mut gated, list(all, at(1000), None));
        assert_eq!(gate(&gated).0, open, "{age}");
    }
    let mut gated = gated(json!({"watchdog": "Heartbeat"}));
    assert_eq!(gate(&gated), (false, Reason::WatchdogMissing));
    respond(&mut gated, vec![alert(json!({"alertname": "Heartbeat"}), 5)]);
    assert_eq!(gate(&gated), (true, Reason::AlertsClear));
}

/// Whether this effect reverts a held object of the Site, which is the first step of a release.
fn reverts(effect: &Effect, site: &str) -> bool {
    let own = format!("wu-{site}-");
    matches!(effect, Effect::Edit(edit) if edit.removes_record && edit.precondition.uid.starts_with(&own))
}

/// An alert cancels at any point from the hold to the last wave. A started purge is finished, and
/// the other entities are released.
#[test]
fn an_alert_cancels_all_purges_that_have_not_started() {
    let down = || vec![watchdog(5), alert(json!({"alertname": "Down", "namespace": "b"}), 1)];
    for state_before in [RequestState::Held, RequestState::Purging] {
        let mut gated = gated(json!({}));
        gated.state = state_before;
        respond(&mut gated, down());
        let mut facts = gated.into_facts();
        let decision = step(&mut facts, at(1000));
        assert_eq!(reason(&decision.status, ConditionType::Succeeded), "CancelledByAlert");
        let message = decision.status.message.unwrap();
        assert!(message.contains("Site b") && message.contains("alertname=\"Down\""), "{message}");
        let decision = step(&mut facts, at(1001));
        let released = |site: &str| decision.effects.iter().any(|e| reverts(e, site));
        assert!(released("a") && released("b"), "{:?}", decision.effects);
        // The cancellation continues after the alert has resolved.
        for live in facts.sites.values_mut() {
            live.site.status = None;
            live.held.clear();
            live.claims.clear();
        }
        facts.alerts.clear();
        let decision = step(&mut facts, at(1002));
        assert_eq!(state(&decision), RequestState::Cancelled);
        assert_eq!(reason(&decision.status, ConditionType::Succeeded), "CancelledByAlert");
    }
    // `a` is past its point of no return, so it is finished while `b` is released.
    let mut started = gated(json!({}));
    started.plan.entities[0].phase = EntityPhase::Purging;
    hold(started.live("a"), "ru", "Purging");
    started.live("a").apps.clear();
    respond(&mut started, down());
    let mut facts = started.into_facts();
    step(&mut facts, at(1000));
    let decision = step(&mut facts, at(1001));
    let purges = |e: &&Effect| matches!(e, Effect::Purge(token, _) if token.entity_uid() == "su-a");
    assert!(decision.effects.iter().any(|e| purges(&e)), "{:?}", decision.effects);
    assert!(decision.effects.iter().any(|e| reverts(e, "b")), "{:?}", decision.effects);
}

#[test]
fn an_alert_before_the_quorum_is_reported_but_does_not_cancel() {
    let mut gated = gated(json!({}));
    gated.state = RequestState::AwaitingApproval;
    gated.approvals.clear();
    respond(&mut gated, vec![alert(json!({"alertname": "Down", "namespace": "a"}), 1)]);
    let mut facts = gated.into_facts();
    let decision = step(&mut facts, at(1000));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    assert_eq!(reason(&decision.status, ConditionType::AlertsClear), "UnexpectedAlert");
    // Alertmanager is not required before the quorum.
    facts.alerts.clear();
    let decision = step(&mut facts, at(1001));
    assert_eq!(reason(&decision.status, ConditionType::AlertsClear), "WaitingForEarlierGate");
}

/// Both the planned and the current policy must be clear, so only stricter changes take effect.
#[test]
fn a_policy_change_cannot_hide_an_alert() {
    type Change = fn(&mut DeletionPolicySpec);
    let table: &[(Change, bool)] = &[
        (|p| p.alerts = None, false),
        (|p| p.alerts.as_mut().unwrap().ignore.push("Down".into()), false),
        (|p| p.alerts.as_mut().unwrap().alertmanager.url = "http://other".into(), false),
        (|p| p.alerts.as_mut().unwrap().matchers.push("severity=x".into()), true),
    ];
    for (i, (change, stricter)) in table.iter().enumerate() {
        // The planned policy still applies if the current one is weaker.
        let mut now_weaker = gated(json!({}));
        let about_a = if *stricter {
            alert(json!({"alertname": "Down", "severity": "x"}), 1)
        } else {
            alert(json!({"alertname": "Down", "namespace": "a"}), 1)
        };
        respond(&mut now_weaker, vec![watchdog(5), about_a]);
        let mut now_stricter = now_weaker.clone();
        change(policy(&mut now_weaker.facts));
        assert_eq!(gate(&now_weaker), (false, Reason::UnexpectedAlert), "row {i}");
        change(&mut now_stricter.head.policy);
        now_stricter.approved_by(&["ann", "bob"]);
        assert_eq!(gate(&now_stricter), (false, Reason::UnexpectedAlert), "row {i}");
    }
    // A newly configured Alertmanager must respond too.
    let mut gated = gated(json!({}));
    policy(&mut gated.facts).alerts.as_mut().unwrap().alertmanager.url = "http://other".into();
    assert_eq!(gate(&gated), (false, Reason::AlertSourceDown));
    let both = [gated.head.policy.alerts.as_ref(), policy(&mut gated.facts).alerts.as_ref()];
    let urls: Vec<String> = sources(both.into_iter()).into_iter().map(|s| s.url).collect();
    assert_eq!(urls, ["http://am:9093", "http://other"]);
}

#[test]
fn production_without_alertmanager_closes_the_gate_and_gives_the_fix() {
    let mut gated = Gated::new(&["a"]);
    policy(&mut gated.facts).environment = Environment::Production;
    for (uid, expected) in [(Some("u"), "set "), (None, "create ")] {
        let live = gated.facts.policies.get_mut("default").expect("a policy");
        live.uid = uid.map(str::to_owned);
        let verdict = gated.gate(ConditionType::AlertsClear);
        assert_eq!((verdict.is_open(), verdict.reason), (false, Reason::NotConfigured));
        for fact in [expected, "spec.alerts", "DeletionPolicy default"] {
            assert!(verdict.message.contains(fact), "{verdict:?}");
        }
    }
    gated.head.policy.environment = Environment::Production;
    let verdict = gated.gate(ConditionType::AlertsClear);
    assert!(verdict.message.contains("recreate"), "{verdict:?}");
}

/// An invalid matcher closes the gate, but does not hide an alert about a planned entity.
#[test]
fn an_invalid_matcher_closes_the_gate() {
    for field in ["matchers", "scope", "watchdogMatchers"] {
        let mut gated = gated(json!({}));
        let invalid = alerts(json!({ (field): ["a=b", "a=~("] }));
        policy(&mut gated.facts).alerts = Some(invalid);
        let verdict = gated.gate(ConditionType::AlertsClear);
        assert_eq!((verdict.is_open(), verdict.reason), (false, Reason::InvalidMatcher));
        let expected = format!("\"a=~(\" in spec.alerts.{field}");
        assert!(verdict.message.contains(&expected), "{}", verdict.message);
        respond(&mut gated, vec![watchdog(5), alert(json!({"namespace": "a"}), 1)]);
        assert_eq!(gate(&gated), (false, Reason::UnexpectedAlert), "{field}");
    }
}

/// Several clusters share one Alertmanager, and each has its own Watchdog.
#[test]
fn ignores_alerts_and_watchdogs_of_other_clusters() {
    let own = json!({"scope": ["cluster=production"], "matchers": ["severity=critical"]});
    let of = |cluster: &str, mut labels: Value| {
        labels["cluster"] = json!(cluster);
        alert(labels, 5)
    };
    let heartbeat = json!({"alertname": "Watchdog", "prometheus": "tenants"});
    for (cluster, expected) in
        [("production", (false, Reason::UnexpectedAlert)), ("staging", (true, Reason::AlertsClear))]
    {
        for labels in
            [json!({"namespace": "a"}), json!({"site": "a"}), json!({"severity": "critical"})]
        {
            let mut gated = gated(own.clone());
            let all = vec![of("production", heartbeat.clone()), of(cluster, labels.clone())];
            respond(&mut gated, all);
            assert_eq!(gate(&gated), expected, "{cluster} {labels}");
        }
    }
    let mut with = gated(own.clone());
    respond(&mut with, vec![of("staging", heartbeat.clone()), watchdog(5)]);
    let verdict = with.gate(ConditionType::AlertsClear);
    assert_eq!((verdict.is_open(), verdict.reason), (false, Reason::WatchdogMissing));
    assert!(verdict.message.contains("cluster=production"), "{}", verdict.message);
    // With several Watchdogs in one cluster, only the configured one is accepted.
    let mut one = gated(json!({"watchdogMatchers": ["prometheus=tenants"]}));
    assert_eq!(gate(&one), (false, Reason::WatchdogMissing));
    respond(&mut one, vec![watchdog(5), alert(heartbeat, 5)]);
    assert_eq!(gate(&one), (true, Reason::AlertsClear));
}

#[test]
fn only_inhibited_info_alerts_can_be_ignored() {
    let labels =
        |severity: &str| json!({"alertname": "Slow", "namespace": "a", "severity": severity});
    for (ignore, severity, inhibited, counts) in [
        (true, "info", true, false),
        (true, "none", true, false),
        (true, "info", false, true),
        (true, "warning", true, true),
        (true, "", true, true),
        (false, "info", true, true),
    ] {
        let mut gated = gated(json!({ "ignoreInhibitedInfo": ignore }));
        let slow = Alert { inhibited, ..alert(labels(severity), 1) };
        respond(&mut gated, vec![watchdog(5), slow]);
        assert_eq!(gate(&gated).0, !counts, "{ignore} {severity} {inhibited}");
    }
}

/// After a restart, an empty alert list is not trusted yet, but a firing alert still applies. A
/// held request waits.
#[test]
fn a_restarted_alertmanager_blocks_temporarily_but_does_not_cancel() {
    let with = |extra: &Value, started: Result<Time, String>| {
        let mut gated = gated(extra.clone());
        let all = vec![watchdog(5)];
        let (queried, responded) = (at(1000), Some(at(1000)));
        respond_with(&mut gated, AlertResponse::Alerts { all, queried, responded, started });
        gated
    };
    let unknown = || Err("403 Forbidden".to_owned());
    let (default, own) = (json!({}), |seconds: i64| json!({ "minUptimeSeconds": seconds }));
    for (extra, started, expected) in [
        (&default, Ok(at(700)), Reason::AlertsClear),
        (&default, Ok(at(701)), Reason::AlertSourceRestarted),
        (&default, Ok(at(1010)), Reason::AlertSourceRestarted),
        (&default, unknown(), Reason::AlertSourceInvalid),
        (&own(900), Ok(at(700)), Reason::AlertSourceRestarted),
        (&own(0), Ok(at(1000)), Reason::AlertsClear),
        (&own(0), unknown(), Reason::AlertsClear),
    ] {
        let gated = with(extra, started);
        let what = format!("{extra} {:?}", gated.facts.alerts);
        assert_eq!(gate(&gated), (expected == Reason::AlertsClear, expected), "{what}");
        for state_before in [RequestState::Held, RequestState::Purging] {
            let mut facts = Gated { state: state_before, ..gated.clone() }.into_facts();
            let decision = step(&mut facts, at(1000));
            assert!(!decision.status.state.unwrap().is_final(), "{what}");
            let succeeded = reason(&decision.status, ConditionType::Succeeded);
            assert_ne!(succeeded, "CancelledByAlert", "{what}");
        }
    }
    let mut restarted = with(&default, Ok(at(900)));
    let message = restarted.gate(ConditionType::AlertsClear).message;
    assert!(message.contains(&at(1200).to_string()), "{message}");
    let started = Ok(at(900));
    let all = vec![alert(json!({"alertname": "Down", "namespace": "a"}), 1)];
    let response =
        AlertResponse::Alerts { all, queried: at(1000), responded: Some(at(1000)), started };
    respond_with(&mut restarted, response);
    assert_eq!(gate(&restarted), (false, Reason::UnexpectedAlert));
}

#[test]
fn truncates_long_labels() {
    let long = alert(json!({"alertname": "Down", "x": "ü".repeat(400)}), 0);
    let message = describe(&long);
    assert!(message.len() <= LABELS_SHOWN + 8 && message.ends_with("…}"), "{message}");
}
