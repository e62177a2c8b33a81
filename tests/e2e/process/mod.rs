//! Tests the operator process: leader election, shutdown, startup checks and the permissions of its
//! ServiceAccount.
//!
//! The steps share one cluster, because it takes seconds to start. They attribute requests through
//! the API server's audit log, in which each operator process has a distinct user agent.

mod lease;
mod permissions;
mod ready;

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::metric;
use crate::support::user::{APP, SITE, User, grant, http, sample};
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::Value;

/// The sandbox and its users.
struct Fixture {
    sandbox: Sandbox,
    admin: User,
    /// The requester. The approvers are bob and carol.
    alice: User,
    bob: User,
    carol: User,
}

impl Fixture {
    fn approve(&self, name: &str) {
        self.bob.approve(name, "bob").expect_ok();
        self.carol.approve(name, "carol").expect_ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn operator_handles_failover_startup_errors_and_shutdown() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let alice = User::with_role(&sandbox, "alice", "reprieve-requester");
    let mut fixture = Fixture {
        admin: User::admin(&sandbox),
        alice,
        bob: User::with_role(&sandbox, "bob", "reprieve-approver"),
        carol: User::with_role(&sandbox, "carol", "reprieve-approver"),
        sandbox,
    };
    lease::releases_a_lease_that_changed_since_the_last_read(&fixture).await;
    ready::reports_missing_permissions(&fixture).await;
    ready::reports_mismatched_crds(&fixture);
    ready::waits_for_the_guard(&fixture);
    let (mut first, mut second) = lease::second_operator_stands_by(&fixture).await;
    lease::standby_takes_over_promptly_after_a_graceful_shutdown(&mut first, &second).await;
    lease::standby_takes_over_from_a_killed_leader(&mut first, &mut second).await;
    let mut leader =
        lease::paused_leader_does_not_write_after_resuming(&fixture, second, first).await;
    ready::unparsable_object_does_not_block_others(&fixture, &leader);
    permissions::run_remaining_operations(&fixture);
    permissions::other_requests_are_denied(&fixture);
    lease::exits_promptly_while_the_api_server_hangs(&mut fixture, &mut leader).await;
    permissions::every_permission_was_used(&fixture);
    assert!(
        crate::support::audit::expect_invariants(&fixture.sandbox) > 0,
        "the audit log must contain a purge"
    );
    fixture.sandbox.stop().expect("the sandbox stops");
}

/// Returns the status code and body of `/readyz`.
fn readyz(operator: &Operator) -> (u16, String) {
    http(operator.listen(), "/readyz").unwrap_or_default()
}

/// Waits until `/readyz` returns this code and one line with all these fragments. Returns the
/// elapsed time.
#[track_caller]
fn until_ready(listen: SocketAddr, code: u16, fragments: &[&str], limit: Duration) -> Duration {
    let start = Instant::now();
    loop {
        let seen = http(listen, "/readyz");
        let is_expected = |(c, body): &(u16, String)| {
            *c == code && fragments.iter().all(|w| body.contains(w)) && body.lines().count() == 1
        };
        if seen.as_ref().is_some_and(is_expected) {
            return start.elapsed();
        }
        let late = start.elapsed() > limit;
        assert!(
            !late,
            "/readyz: expected {code} and {fragments:?} within {limit:?}; seen: {seen:?}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the audit events for responses to the operator's ServiceAccount.
fn audit(sandbox: &Sandbox) -> Vec<Value> {
    let text = fs::read_to_string(sandbox.audit_log()).expect("an audit log");
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter(|e| e["user"]["username"] == names::OPERATOR_USER)
        .filter(|e| e["stage"] == "ResponseComplete" || e["stage"] == "ResponseStarted")
        .collect()
}
