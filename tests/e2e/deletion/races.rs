//! Tests cancellations that race with the purge (I7), and policies that are weakened while a
//! request is open. The results are checked against the API server's audit log and the live
//! objects.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::deletion::alerts::Stage;
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{Snapshot, User, condition};
use chrono::{DateTime, Utc};
use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::await_condition;
use reprieve::kinds::{DeletionRequest, EntityPhase, RequestState};
use reprieve::sandbox::{AuditRecord, Sandbox, audit};
use serde_json::{Value, json};

/// Number of requests, and of Sites per request.
const REQUESTS: usize = 14;
const SITES: usize = 3;
/// Long enough for the last request to be held on a busy machine.
const REQUEST_TIMEOUT: Duration = reprieve::sandbox::WAIT_TIMEOUT.saturating_mul(2);
/// Increase in the delay between purge and cancellation from one request to the next.
const STEP: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn late_cancellations_and_weakened_policies_are_safe() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let stage = Stage::new(&sandbox);
    let carol = User::with_role(&sandbox, "carol", "reprieve-approver");
    let step = crate::support::user::steps();

    let held = hold_and_weaken_policies(&stage, &carol);
    step("held, then weakened the policies");
    race_cancellations(&stage, &sandbox).await;
    step("cancelled during the purges");
    for (name, site, end) in &held {
        let live = stage.admin.get(&format!("dreq {name}"));
        assert_eq!(live["status"]["state"], "Held", "{name}: {live}");
        assert_eq!(
            live["status"]["retention"]["endTime"], *end,
            "{name}: end of the retention window"
        );
        let window = condition(&live, "RetentionElapsed");
        assert!(window.starts_with("False WindowRunning"), "{name}: {window}");
        let sites = [site.clone()];
        stage.expect_intact(&sites);
        let patch = r#"{"spec":{"cancel":true}}"#;
        stage.alice.run(&["patch", "dreq", name, "--type=merge", "-p", patch], "").expect_ok();
        stage.alice.wait_for_state(name, "Cancelled");
        stage.until_active(&sites);
    }
    step("released");
    drop(operator);
    assert!(
        crate::support::audit::expect_invariants(&sandbox) > 0,
        "expected a purge in the audit log"
    );
    sandbox.stop().expect("the sandbox stops");
}

/// Holds three requests. Then it weakens the first one's policy, replaces the second one's with a
/// weaker policy of the same name, and moves the third one's Site to another policy. Returns each
/// request's name, Site and retention end time.
fn hold_and_weaken_policies(stage: &Stage, carol: &User) -> Vec<(String, String, Value)> {
    let long = json!({"retention": {"minimumSeconds": 3600, "defaultSeconds": 3600}});
    let production = json!({
        "environment": "Production", "quorum": {"approvals": 2, "overrideApprovals": 2},
        "alerts": {"alertmanager": {"url": "http://127.0.0.1:9"}},
        "retention": {"minimumSeconds": 86400, "defaultSeconds": 86400},
    });
    let soft = stage.prepare("soft", &long, 1).remove(0);
    let [strict, moved] = stage.prepare("strict", &production, 2).try_into().expect("two Sites");
    let mut held = vec![];
    for (name, site, window) in
        [("soft", soft, 3600), ("strict", strict, 86_400), ("moved", moved.clone(), 86_400)]
    {
        stage.hold(name, std::slice::from_ref(&site), &json!({"retentionSeconds": window}));
        if name != "soft" {
            carol.approve(name, "carol").expect_ok();
        }
        let live = stage.alice.wait_until(&format!("dreq {name}"), "a retention window", |live| {
            !live["status"]["retention"].is_null()
        });
        held.push((name.to_owned(), site, live["status"]["retention"]["endTime"].clone()));
    }
    let admin = &stage.admin;
    let weak = json!({"spec": {
        "retention": {"minimumSeconds": 10, "defaultSeconds": 10},
        "blastRadius": {"maxEntities": 50},
    }});
    let weak = weak.to_string();
    admin.run(&["patch", "dpol", "soft", "--type=merge", "-p", &weak], "").expect_ok();
    let patch = r#"{"spec":{"policyRef":{"name":"soft"}}}"#;
    admin.run(&["patch", "site", &moved, "--type=merge", "-p", patch], "").expect_ok();
    admin.kubectl("delete dpol strict").expect_ok();
    let development = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy",
        "metadata": {"name": "strict"}, "spec": {
            "environment": "Development", "quorum": {"approvals": 1},
            "retention": {"minimumSeconds": 10, "defaultSeconds": 10},
        },
    });
    admin.create(&development).expect_ok();
    held
}

/// After a cancellation, each Site is either unchanged or completely purged. At most one more purge
/// starts, because it was already decided.
async fn race_cancellations(stage: &Stage, sandbox: &Sandbox) {
    let sites = stage.prepare("race", &json!({}), REQUESTS * SITES);
    let mut before = BTreeMap::new();
    for site in &sites {
        before.insert(site.clone(), Snapshot::take(sandbox, site).await);
    }
    let mut races = vec![];
    for (n, group) in sites.chunks(SITES).enumerate() {
        let name = format!("race-{n}");
        stage.hold(&name, group, &json!({}));
        // Time every second cancellation from the first purged Site, so that a slow machine still
        // produces both outcomes.
        let (since, after) = match n % 2 {
            0 => (Since::Purging, STEP * u32::try_from(n).expect("a small number")),
            _ => (Since::FirstPurged, STEP * u32::try_from(n).expect("a small number") / 10),
        };
        races.push(tokio::spawn(race(sandbox.admin(), name, since, after)));
    }
    let mut ended = vec![];
    for race in races {
        ended.push(race.await.expect("the race finishes"));
    }
    let records = sandbox.audit().read().expect("the audit log");
    let (mut intact, mut purged) = (0, 0);
    for (request, group) in ended.iter().zip(sites.chunks(SITES)) {
        let name = request.metadata.name.clone().unwrap_or_default();
        let plan = request.status.as_ref().and_then(|s| s.plan.as_ref()).expect("a plan");
        let cancelled = cancel_time(&records, &name);
        let mut late = vec![];
        for site in group {
            let planned =
                plan.entities.iter().find(|e| e.name == *site).expect("the Site is in the plan");
            let first = first_delete(&records, site);
            late.extend(first.filter(|first| *first > cancelled).map(|_| site));
            let exists = stage.admin.kubectl(&format!("get site {site}")).ok;
            assert_eq!(
                exists,
                first.is_none(),
                "{name}: {site} should exist unless it had a DELETE"
            );
            if exists {
                intact += 1;
                stage.until_active(std::slice::from_ref(site));
                let now = Snapshot::take(sandbox, site).await;
                before[site].expect_untouched(&now, "I7: cancelled during the purge");
            } else {
                purged += 1;
                assert_eq!(planned.phase, EntityPhase::Purged, "{name}: {site}");
            }
        }
        assert!(
            late.len() <= 1,
            "{name}: the purge of {late:?} started after the cancellation at {cancelled}"
        );
    }
    eprintln!("         {purged} Sites purged, {intact} unchanged");
    assert!(
        purged > 0 && intact > 0,
        "expected both outcomes of the race: {purged} purged, {intact} unchanged"
    );
}

/// The event from which the delay of a cancellation is measured.
#[derive(Clone, Copy)]
enum Since {
    /// The request enters `Purging`.
    Purging,
    /// The request reports its first purged Site.
    FirstPurged,
}

/// Cancels the request `after` the event `since`, and returns the request once it has ended.
async fn race(
    client: kube::Client,
    name: String,
    since: Since,
    after: Duration,
) -> DeletionRequest {
    let api: Api<DeletionRequest> = Api::all(client);
    let state = |live: &DeletionRequest| live.status.as_ref().and_then(|s| s.state);
    let is_final = |live: &DeletionRequest| state(live).is_some_and(RequestState::is_final);
    let until = async |what: &str, predicate: &(dyn Fn(&DeletionRequest) -> bool + Sync)| {
        let is_reached = |live: Option<&DeletionRequest>| live.is_some_and(predicate);
        let reached = await_condition(api.clone(), &name, is_reached);
        let Ok(live) = tokio::time::timeout(REQUEST_TIMEOUT, reached).await else {
            let seen = api.get(&name).await.expect("the request").status.and_then(|s| s.message);
            panic!("{name}: expected {what}; seen: {seen:?}");
        };
        live.expect("watch the request").expect("the request exists")
    };
    until("a purge", &|live| {
        let plan = live.status.as_ref().and_then(|s| s.plan.as_ref());
        let mut entities = plan.into_iter().flat_map(|plan| &plan.entities);
        let begun = match since {
            Since::Purging => state(live) == Some(RequestState::Purging),
            Since::FirstPurged => entities.any(|entity| entity.phase == EntityPhase::Purged),
        };
        begun || is_final(live)
    })
    .await;
    tokio::time::sleep(after).await;
    let patch = Patch::Merge(json!({"spec": {"cancel": true}}));
    api.patch(&name, &PatchParams::default(), &patch).await.expect("cancel the request");
    until("a final state", &is_final).await
}

/// Returns when the API server received the request's cancellation.
fn cancel_time(records: &[AuditRecord], name: &str) -> DateTime<Utc> {
    let is_match = |r: &&AuditRecord| {
        r.resource == "deletionrequests"
            && r.verb == "patch"
            && r.name == name
            && r.request["spec"]["cancel"] == true
            && r.is_carried_out()
    };
    records.iter().find(is_match).expect("the cancellation in the audit log").time
}

/// Returns the time of the operator's first DELETE in a Site.
fn first_delete(records: &[AuditRecord], site: &str) -> Option<DateTime<Utc>> {
    let is_match = |r: &&AuditRecord| {
        let named = ["sites", "namespaces"].contains(&r.resource.as_str()) && r.name == site;
        r.user.name == reprieve::kinds::names::OPERATOR_USER && (named || r.namespace == site)
    };
    audit::deletes(records).filter(is_match).map(|r| r.time).min()
}
