//! Tests reused approvals and requests:
//!
//! - An approval of an earlier plan or of another request is invalid.
//! - A completed request does nothing when a pipeline applies it again.
//! - Deleting a request in any state keeps every entity whose purge has not started.
//!
//! The results are checked against the live objects and the API server's audit log.

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use chrono::{DateTime, TimeDelta, Utc};
use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::{Sandbox, audit};
use serde_json::{Value, json};

use crate::deletion::alerts::Stage;
use crate::support::user::{Snapshot, condition, request};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn approvals_and_requests_cannot_be_replayed() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let stage = Stage::new(&sandbox);
    let waves = json!({"waves": {"first": 1, "maxPercent": 1, "pauseSeconds": 3600}});
    let sites = stage.prepare("again", &waves, 5);
    let [one, two, three, four, five] = &sites[..] else { panic!("expected five Sites") };
    let pair = stage.prepare("pair", &json!({"quorum": {"approvals": 2}}), 1);
    let late =
        stage.prepare("late", &json!({"quorum": {"approvals": 1, "expiresAfterSeconds": 60}}), 1);
    start_expiring_request(&stage, &late[0]);
    let lost = stage.prepare("lost", &json!({}), 2);
    delete_policy(&stage, &lost);
    stale_approvals_are_invalid(&stage, &pair[0]);
    reapply_completed_request(&stage, &sandbox, two).await;
    recreate_policy(&stage, &lost);
    delete_open_requests(&stage, &sandbox, &[one, three, four, five]).await;
    delete_finished_requests(&stage, &sandbox, &late[0]).await;
    let records = sandbox.audit().read().expect("the audit log");
    let deleted: Vec<&str> = audit::deletes(&records)
        .filter(|r| r.user.name == OPERATOR_USER && r.resource == "sites")
        .map(|r| r.name.as_str())
        .collect();
    assert_eq!(deleted, [two, &lost[1], three], "deleted Sites, in order");
    drop(operator);
    assert!(
        crate::support::audit::expect_invariants(&sandbox) > 0,
        "expected a purge in the audit log"
    );
    sandbox.stop().expect("the sandbox stops");
}

fn digest(live: &Value) -> String {
    live["status"]["plan"]["digest"].as_str().expect("a digest").to_owned()
}

/// Asserts that the guard rejects Bob's approval of a digest that is not the plan's.
fn cannot_approve(stage: &Stage, request: &str, digest: &str) {
    let current = self::digest(&stage.alice.get(&format!("dreq {request}")));
    let annotation = format!("approval.reprieve.dev/bob={digest} bob");
    let output = stage.bob.run(&["annotate", "--overwrite", "dreq", request, &annotation], "");
    let names_digests = output.err.contains(digest) && output.err.contains(&current);
    assert!(!output.ok && names_digests, "approval of {digest}: {}{}", output.out, output.err);
}

/// Approvals of another request for the same Site, or of an outdated plan, are invalid.
fn stale_approvals_are_invalid(stage: &Stage, site: &str) {
    let ids = [format!("id-{site}")];
    stage.alice.create(&request("first", "Site", &ids)).expect_ok();
    let first = digest(&stage.alice.wait_for_state("first", "AwaitingApproval"));
    stage.alice.kubectl("delete dreq first").expect_ok();
    stage.alice.create(&request("second", "Site", &ids)).expect_ok();
    let before = digest(&stage.alice.wait_for_state("second", "AwaitingApproval"));
    assert_ne!(first, before, "the digest should depend on the request");
    cannot_approve(stage, "second", &first);
    stage.bob.approve("second", "bob").expect_ok();
    let one = |live: &Value| live["status"]["approvals"].as_array().is_some_and(|a| a.len() == 1);
    stage.alice.wait_until("dreq second", "one of two approvals", one);
    // Change the plan after the approval.
    let tenant = r#"{"spec":{"tenant":{"name":"Somebody else"}}}"#;
    stage.admin.run(&["patch", "site", site, "--type=merge", "-p", tenant], "").expect_ok();
    let live = stage.alice.wait_until("dreq second", "a new plan", |live| {
        live["status"]["plan"]["digest"].as_str().is_some_and(|digest| digest != before)
    });
    assert!(
        live["status"]["approvals"].is_null(),
        "expected no valid approval: {}",
        live["status"]
    );
    let message = condition(&live, "Approved");
    assert!(message.contains("bob") && message.contains(&before), "{message}");
    assert_eq!(live["status"]["state"], "AwaitingApproval", "{}", live["status"]);
    stage.alice.kubectl("delete dreq second").expect_ok();
}

/// A pipeline reapplies a completed request: while it exists, after the Site is restored, and after
/// the request is deleted.
async fn reapply_completed_request(stage: &Stage, sandbox: &Sandbox, site: &str) {
    let ids = [format!("id-{site}")];
    let manifest = request("done", "Site", &ids);
    let apply = |what: &str| {
        let applied = stage.alice.with_input("apply -f -", &manifest.to_string());
        assert!(applied.ok, "{what}: {}", applied.err);
    };
    apply("first apply");
    let first = digest(&stage.alice.wait_for_state("done", "AwaitingApproval"));
    stage.bob.approve("done", "bob").expect_ok();
    let done = stage.alice.wait_for_state("done", "Completed");
    apply("apply after completion");
    assert_eq!(
        stage.admin.get("dreq done")["status"],
        done["status"],
        "the status should not change"
    );

    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "again"},
        "spec": {"source": {"deletionRequestRef": {"name": "done"}}},
    });
    stage.admin.create(&restore).expect_ok();
    stage.admin.kubectl("wait --for=condition=Succeeded rst/again").expect_ok();
    stage.until_active(&[site.to_owned()]);
    let before = Snapshot::take(sandbox, site).await;
    apply("apply after the restore");
    let still = stage.admin.get("dreq done");
    assert_eq!(still["status"]["completionTime"], done["status"]["completionTime"]);

    // Applying a deleted request creates a new one, without approvals.
    stage.admin.kubectl("delete dreq done").expect_ok();
    apply("apply after deleting the request");
    let live = stage.alice.wait_for_state("done", "AwaitingApproval");
    assert_ne!(digest(&live), first);
    cannot_approve(stage, "done", &first);
    stage.alice.kubectl("delete dreq done").expect_ok();
    before.expect_untouched(&Snapshot::take(sandbox, site).await, "T17");
}

/// Deletes a policy while two of its requests are held.
fn delete_policy(stage: &Stage, sites: &[String]) {
    for (request, site) in ["lost-cancel", "lost-wait"].into_iter().zip(sites) {
        stage.hold(request, std::slice::from_ref(site), &json!({}));
    }
    for request in ["lost-cancel", "lost-wait"] {
        stage.alice.wait_until(&format!("dreq {request}"), "a retention window", |live| {
            !live["status"]["retention"].is_null()
        });
    }
    stage.admin.kubectl("delete dpol lost").expect_ok();
}

/// Nothing is purged while the policy is missing, even after the planned retention windows. One
/// request is cancelled, and the other resumes when the policy is recreated. That is safe: the
/// approved values in the plan still apply, so the new policy can only be stricter.
fn recreate_policy(stage: &Stage, sites: &[String]) {
    for request in ["lost-cancel", "lost-wait"] {
        let live = stage.alice.wait_until(
            &format!("dreq {request}"),
            "PolicyNotFound after the retention window",
            |live| {
                let end =
                    live["status"]["retention"]["endTime"].as_str().and_then(|t| t.parse().ok());
                end.is_some_and(|end: DateTime<Utc>| Utc::now() > end + TimeDelta::seconds(2))
                    && condition(live, "WithinBlastRadius").starts_with("False PolicyNotFound")
            },
        );
        let message = condition(&live, "WithinBlastRadius");
        let cancel = format!("kubectl patch dreq {request}");
        assert!(message.contains("DeletionPolicy lost") && message.contains(&cancel), "{message}");
        assert_eq!(
            condition(&live, "AlertsClear"),
            message,
            "both gates should report the missing policy"
        );
        assert_eq!(live["status"]["state"], "Held", "{}", live["status"]);
    }
    stage.expect_intact(sites);
    let cancel = r#"{"spec":{"cancel":true}}"#;
    let patch = ["patch", "dreq", "lost-cancel", "--type=merge", "-p", cancel];
    stage.alice.run(&patch, "").expect_ok();
    stage.alice.wait_for_state("lost-cancel", "Cancelled");
    stage.admin.wait_until(&format!("site {}", sites[0]), "released", |live| {
        live["status"]["deletion"].is_null()
    });
    let again = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy", "metadata": {"name": "lost"},
        "spec": {
            "environment": "Development", "retention": {"minimumSeconds": 10, "defaultSeconds": 10},
            "quorum": {"approvals": 1},
            "blastRadius": {"rolling": {"maxEntities": 1000, "maxPercent": 100}},
        },
    });
    stage.admin.create(&again).expect_ok();
    stage.alice.wait_for_state("lost-wait", "Completed");
    stage.until_active(&sites[..1]);
    stage.expect_intact(&sites[..1]);
}

/// Creates a request that will expire without approvals.
fn start_expiring_request(stage: &Stage, site: &str) {
    stage.alice.create(&request("late", "Site", &[format!("id-{site}")])).expect_ok();
    stage.alice.wait_for_state("late", "AwaitingApproval");
}

/// Deleting an expired, refused or cancelled request removes it immediately and affects nothing
/// else.
async fn delete_finished_requests(stage: &Stage, sandbox: &Sandbox, site: &String) {
    let before = Snapshot::take(sandbox, site).await;
    let delete = |name: &str| {
        // A release would take more than one reconcile.
        let started = std::time::Instant::now();
        stage.alice.kubectl(&format!("delete dreq {name}")).expect_ok();
        eprintln!("         {name} deleted in {:?}", started.elapsed());
        stage.admin.kubectl(&format!("get dreq {name}")).expect_error(&["(NotFound)"]);
        let live = stage.admin.get(&format!("site {site}"));
        assert_eq!(live["status"]["state"], "Active", "{name}: {}", live["status"]);
        assert!(live["status"]["deletion"].is_null(), "{name}: {}", live["status"]);
    };
    let live = stage.alice.wait_for_state("late", "Expired");
    assert!(condition(&live, "Succeeded").starts_with("False Expired"), "{}", live["status"]);
    delete("late");

    let wrong = [format!("id-{site}"), "id-of-nothing".to_owned()];
    stage.alice.create(&request("refused", "Site", &wrong)).expect_ok();
    stage.alice.wait_for_state("refused", "Refused");
    delete("refused");

    stage.hold("undone", std::slice::from_ref(site), &json!({"retentionSeconds": 600}));
    stage.alice.wait_until("dreq undone", "a retention window", |live| {
        !live["status"]["retention"].is_null()
    });
    let cancel = r#"{"spec":{"cancel":true}}"#;
    stage.alice.run(&["patch", "dreq", "undone", "--type=merge", "-p", cancel], "").expect_ok();
    stage.alice.wait_for_state("undone", "Cancelled");
    stage.until_active(std::slice::from_ref(site));
    delete("undone");
    before
        .expect_untouched(&Snapshot::take(sandbox, site).await, "after deleting finished requests");
}

/// Deletes a request while it awaits approval, while it is held, and during its purge.
async fn delete_open_requests(stage: &Stage, sandbox: &Sandbox, sites: &[&String; 4]) {
    let [waiting, purged, kept, held] = sites.map(Clone::clone);
    let mut before = vec![];
    for site in [&waiting, &kept, &held] {
        before.push(Snapshot::take(sandbox, site).await);
    }
    let delete = |name: &str| {
        stage.alice.kubectl(&format!("delete dreq {name}")).expect_ok();
        assert!(!stage.admin.kubectl(&format!("get dreq {name}")).ok, "{name} should be deleted");
    };
    stage.alice.create(&request("waits", "Site", &[format!("id-{waiting}")])).expect_ok();
    stage.alice.wait_for_state("waits", "AwaitingApproval");
    delete("waits");

    stage.hold("held", std::slice::from_ref(&held), &json!({"retentionSeconds": 600}));
    stage.alice.wait_until("dreq held", "a retention window", |live| {
        !live["status"]["retention"].is_null()
    });
    delete("held");

    stage.hold("goes", &[purged.clone(), kept.clone()], &json!({}));
    let live = stage.alice.wait_until("dreq goes", "the first purged Site", |live| {
        live["status"]["progress"]["purged"] == 1
    });
    assert_eq!(live["status"]["state"], "Purging", "{}", live["status"]);
    delete("goes");

    let released = [waiting, kept, held];
    stage.until_active(&released);
    for (site, before) in released.iter().zip(before) {
        before.expect_untouched(&Snapshot::take(sandbox, site).await, "T18");
    }
    assert!(
        !stage.admin.kubectl(&format!("get site {purged}")).ok,
        "the purged Site should stay deleted"
    );
}
