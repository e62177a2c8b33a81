//! Tests leader election with several operator processes.

use std::time::{Duration, Instant};

use reprieve::sandbox::{Operator, Program};
use serde_json::json;

use super::{APP, Fixture, SITE, audit, metric, readyz, sample, until_ready};
use crate::support::user::{Snapshot, User, WAIT_TIMEOUT, expect, request};

/// The sandbox's Lease duration, plus one retry period and a margin for a busy machine.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(8 + 1 + 5);
/// The time within which a standby must take over a released Lease.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the holder of the Lease.
fn holder(fixture: &Fixture) -> String {
    let lease = fixture.admin.get("lease reprieve -n reprieve-system");
    lease["spec"]["holderIdentity"].as_str().unwrap_or_default().to_owned()
}

/// The operator releases the Lease even if it changed since the last read. This happens when a
/// signal interrupts a renewal before its response arrives.
pub async fn releases_a_lease_that_changed_since_the_last_read(fixture: &Fixture) {
    let rare_renewals = [
        "--leader-elect-lease-duration=600s",
        "--leader-elect-renew-deadline=590s",
        "--leader-elect-retry-period=290s",
    ];
    let mut operator =
        fixture.sandbox.start_operator(&rare_renewals).await.expect("the operator starts");
    until_ready(operator.listen(), 200, &["ok"], WAIT_TIMEOUT);
    assert_ne!(holder(fixture), "");
    let mut lease = fixture.admin.get("lease reprieve -n reprieve-system");
    lease["spec"]["renewTime"] = json!("2030-01-01T00:00:00.000000Z");
    let as_operator = User::new(&fixture.sandbox, fixture.sandbox.operator_kubeconfig());
    as_operator.with_input("replace -f -", &lease.to_string()).expect_ok();
    operator.process_mut().stop(WAIT_TIMEOUT).expect("the operator stops");
    assert_eq!(holder(fixture), "");
}

pub async fn second_operator_stands_by(fixture: &Fixture) -> (Operator, Operator) {
    let first = fixture.sandbox.start_operator(&[]).await.expect("the operator starts");
    until_ready(first.listen(), 200, &["ok"], WAIT_TIMEOUT);
    let leader = holder(fixture);
    let second = fixture.sandbox.start_operator(&[]).await.expect("the second operator starts");
    let (code, body) = readyz(&second);
    assert_eq!(code, 200, "{body}");
    assert!(body.starts_with("standby: "), "{body}");
    assert!(body.contains("reprieve-system/reprieve") && body.contains(&leader), "{body}");
    assert_eq!(metric(&first, "reprieve_lease_held"), Some(1.0));
    assert_eq!(metric(&second, "reprieve_lease_held"), Some(0.0));

    for (number, site) in [(1, "acme"), (2, "bolt")] {
        fixture.admin.set_up(&sample(SITE, site, number));
        fixture.admin.kubectl(&format!("wait --for=condition=Ready site {site}")).expect_ok();
        fixture.admin.set_up(&sample(APP, site, number));
    }
    fixture.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    let second_id = identity(&second);
    let writes = writes_by(fixture, &second_id, None);
    assert_eq!(writes, [""; 0], "the standby must not write");
    assert!(
        !writes_by(fixture, &leader, None).is_empty(),
        "the audit log must distinguish the two processes"
    );
    (first, second)
}

/// Returns the identity of an operator process from its latest startup log line.
fn identity(operator: &Operator) -> String {
    let log = std::fs::read_to_string(operator.process().log()).expect("a log");
    let started = log.lines().rev().filter(|line| line.contains("\"started\""));
    let line: serde_json::Value =
        serde_json::from_str(started.into_iter().next().expect("a startup log line"))
            .expect("JSON");
    line["identity"].as_str().expect("an identity").to_owned()
}

/// Returns the writes of an operator process after this time, except Lease updates and self-subject
/// reviews.
fn writes_by(fixture: &Fixture, identity: &str, after: Option<&str>) -> Vec<String> {
    audit(&fixture.sandbox)
        .iter()
        .filter(|e| e["userAgent"].as_str().is_some_and(|agent| agent.contains(identity)))
        .filter(|e| !["get", "list", "watch"].contains(&e["verb"].as_str().unwrap_or_default()))
        .filter(|e| {
            let resource = e["objectRef"]["resource"].as_str().unwrap_or_default();
            !resource.starts_with("selfsubject")
        })
        .filter(|e| {
            let at = e["requestReceivedTimestamp"].as_str().unwrap_or_default();
            after.is_none_or(|after| at > after)
        })
        // A standby is allowed to try to acquire the Lease.
        .filter(|e| e["objectRef"]["resource"] != "leases")
        .map(|e| format!("{} {}", e["verb"], e["requestURI"]))
        .collect()
}

/// Returns once this operator has written nothing for two seconds.
fn wait_until_idle(fixture: &Fixture, identity: &str) {
    let mut count = 0;
    while std::mem::replace(&mut count, writes_by(fixture, identity, None).len()) != count {
        std::thread::sleep(Duration::from_secs(2));
    }
}

pub async fn standby_takes_over_promptly_after_a_graceful_shutdown(
    first: &mut Operator,
    second: &Operator,
) {
    let start = Instant::now();
    first.process_mut().terminate().expect("the operator receives SIGTERM");
    let status = first.process_mut().wait(Duration::from_secs(5)).await;
    let status = status.expect("the operator exits within 5 s");
    eprintln!("graceful shutdown: {:?}", start.elapsed());
    assert_eq!(status.code(), Some(0), "expected exit code 0; seen: {status}");
    let took = until_ready(second.listen(), 200, &["ok"], HANDOVER_TIMEOUT);
    eprintln!(
        "takeover after a graceful shutdown: {took:?}, including the shutdown: {:?}",
        start.elapsed()
    );
}

pub async fn standby_takes_over_from_a_killed_leader(first: &mut Operator, second: &mut Operator) {
    first.process_mut().restart().expect("the operator restarts");
    first.wait_until_ready().await.expect("the operator becomes ready");
    assert!(readyz(first).1.starts_with("standby: "), "{:?}", readyz(first));
    second.process_mut().kill().expect("the operator is killed");
    let took = until_ready(first.listen(), 200, &["ok"], TAKEOVER_TIMEOUT);
    eprintln!("takeover after kill -9: {took:?}");
    second.process_mut().restart().expect("the operator restarts");
    second.wait_until_ready().await.expect("the operator becomes ready");
    assert!(readyz(second).1.starts_with("standby: "), "{:?}", readyz(second));
}

/// Pauses the leader while a request is held. Another operator takes over, and the request is
/// cancelled. The old leader resumes after the retention window and must not purge.
pub async fn paused_leader_does_not_write_after_resuming(
    fixture: &Fixture,
    next: Operator,
    mut old: Operator,
) -> Operator {
    let before = Snapshot::take(&fixture.sandbox, "bolt").await;
    let mut deletion = request("paused", "Site", &["site-2".to_owned()]);
    // The retention window must outlast the takeover.
    deletion["spec"]["retentionSeconds"] = json!(30);
    fixture.alice.create(&deletion).expect_ok();
    fixture.alice.wait_for_state("paused", "AwaitingApproval");
    fixture.approve("paused");
    let live = fixture.alice.wait_until("dreq paused", "a retention window", |live| {
        live["status"]["retention"]["endTime"].is_string()
    });
    let end = live["status"]["retention"]["endTime"].as_str().expect("an end time").to_owned();
    let identity = identity(&old);
    // A request that has passed the fence cannot be recalled, and an Event follows each status write.
    wait_until_idle(fixture, &identity);
    old.process_mut().pause().expect("the operator is paused");
    let took = until_ready(next.listen(), 200, &["ok"], TAKEOVER_TIMEOUT);
    eprintln!("takeover after a pause: {took:?}");
    let patch = r#"{"spec":{"cancel":true}}"#;
    fixture.alice.run(&["patch", "dreq", "paused", "--type=merge", "-p", patch], "").expect_ok();
    fixture.alice.wait_for_state("paused", "Cancelled");
    // Wait for the end of the retention window that the old leader last saw.
    let now = || chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Micros, true);
    while now() < end {
        std::thread::sleep(Duration::from_millis(100));
    }
    let resumed = now();
    old.process_mut().resume().expect("the operator resumes");
    until_ready(old.listen(), 200, &["standby: ", &holder(fixture)], WAIT_TIMEOUT);
    // An operator that still acted as the leader would reconcile the request within this time.
    std::thread::sleep(Duration::from_secs(2));
    let log = old.process().log_tail(20);
    let reports_loss =
        |line: &str| line.contains("lost") && line.contains("reprieve-system/reprieve");
    assert!(log.lines().any(reports_loss), "{log}");
    let writes = writes_by(fixture, &identity, Some(&resumed));
    assert_eq!(writes, [""; 0], "the old leader must not write after {resumed}");
    assert_eq!(metric(&old, "reprieve_lease_held"), Some(0.0));
    let live = fixture.alice.get("dreq paused");
    expect("state of dreq paused", "Cancelled", &live["status"]["state"], &live);
    let now = Snapshot::take(&fixture.sandbox, "bolt").await;
    before.expect_untouched(&now, "after a pause of the leader");
    next
}

/// The operator exits promptly while its Lease renewal and other requests hang.
pub async fn exits_promptly_while_the_api_server_hangs(
    fixture: &mut Fixture,
    leader: &mut Operator,
) {
    // Trigger a reconcile.
    let touch = json!({"spec": {"priority": 7}}).to_string();
    fixture.admin.run(&["patch", "site", "bolt", "--type=merge", "-p", &touch], "").expect_ok();
    let server = fixture.sandbox.process(Program::ApiServer).expect("an API server");
    server.pause().expect("the API server is paused");
    // Wait long enough for requests to hang, but not long enough to lose the Lease.
    std::thread::sleep(Duration::from_secs(2));
    let start = Instant::now();
    leader.process_mut().terminate().expect("the operator receives SIGTERM");
    let status = leader.process_mut().wait(Duration::from_secs(5)).await;
    let took = start.elapsed();
    fixture
        .sandbox
        .process(Program::ApiServer)
        .expect("an API server")
        .resume()
        .expect("the API server resumes");
    let status = status.expect("the operator exits within 5 s");
    eprintln!("shutdown while the API server hangs: {took:?}");
    assert_eq!(status.code(), Some(0), "expected exit code 0; seen: {status}");
}
