//! Tests the alerts gate (I4) and the rolling limit (I5) with a real cluster and a real
//! Alertmanager. The results are checked against the API server's audit log and the live objects.
//!
//! The scenarios of a test share one cluster and run in parallel, each with its own Sites, policy and
//! Alertmanager. The scenario for the limit kills the operator, so it runs alone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::support::alertmanager::{self, Alertmanager, Mode, Stub};
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{
    Snapshot, User, WAIT_TIMEOUT, condition, expect_condition, http, request,
};
use reprieve::sandbox::{Operator, Sandbox, audit};
use serde_json::{Value, json};

/// Maximum time from an alert to the cancellation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);

/// The users of the test cluster: an administrator, a requester and an approver.
#[derive(Clone)]
pub struct Stage {
    pub admin: User,
    pub alice: User,
    pub bob: User,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn alerts_and_the_rolling_limit_stop_purges() {
    let scenarios = [alerts_cancel_held_requests, unavailable_alertmanager_blocks_the_purge];
    let Some((sandbox, operator, stage)) = run_scenarios(scenarios).await else { return };
    many_requests_share_one_limit(&stage, &sandbox, operator).await;
    finish(sandbox);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn only_a_complete_view_of_the_alerts_allows_a_purge() {
    let scenarios = [
        missing_watchdog_blocks_the_purge,
        out_of_scope_alerts_are_ignored,
        an_alert_stops_the_purge_between_sites,
        restarted_alertmanager_blocks_the_purge,
        invalid_responses_block_the_purge,
    ];
    let Some((sandbox, _operator, _)) = run_scenarios(scenarios).await else { return };
    finish(sandbox);
}

/// Starts a cluster and runs the scenarios on it. An alert must cancel at least one request, and at
/// least one must complete.
async fn run_scenarios<const N: usize>(
    scenarios: [fn(&Stage); N],
) -> Option<(Sandbox, Operator, Stage)> {
    alertmanager::binary()?;
    let sandbox = new_sandbox().await?;
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let stage = Stage::new(&sandbox);
    let threads = scenarios.map(|scenario| {
        let stage = stage.clone();
        std::thread::spawn(move || scenario(&stage))
    });
    let (up, started) = ("reprieve_alert_source_up{url=\"http://", Instant::now());
    while !http(operator.listen(), "/metrics").is_some_and(|(_, text)| text.contains(up)) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "no {up} in /metrics");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for scenario in threads {
        scenario.join().expect("every scenario passes");
    }
    let metrics = http(operator.listen(), "/metrics").expect("metrics").1;
    for line in [
        "reprieve_requests_ended_total{state=\"Cancelled\",reason=\"CancelledByAlert\"}",
        "reprieve_requests{state=\"Completed\"}",
    ] {
        assert!(metrics.contains(line), "/metrics: expected {line}; seen: {metrics}");
    }
    Some((sandbox, operator, stage))
}

fn finish(sandbox: Sandbox) {
    assert!(
        crate::support::audit::expect_invariants(&sandbox) > 0,
        "expected a purge in the audit log"
    );
    sandbox.stop().expect("the sandbox stops");
}

impl Stage {
    /// Creates the users in a cluster where Reprieve is installed.
    pub fn new(sandbox: &Sandbox) -> Self {
        Self {
            admin: User::admin(sandbox),
            alice: User::with_role(sandbox, "alice", "reprieve-requester"),
            bob: User::with_role(sandbox, "bob", "reprieve-approver"),
        }
    }

    /// Creates a policy with the `extra` fields and `sites` Sites that use it, and waits until they
    /// are ready.
    pub fn prepare(&self, policy: &str, extra: &Value, sites: usize) -> Vec<String> {
        let mut spec = json!({
            "environment": "Development", "retention": {"minimumSeconds": 10, "defaultSeconds": 10},
            "quorum": {"approvals": 1},
            "blastRadius": {"rolling": {"maxEntities": 1000, "maxPercent": 100}},
        });
        for (key, value) in extra.as_object().expect("fields") {
            spec[key] = value.clone();
        }
        let kind = |kind: &str, name: &str, spec: Value| {
            json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": kind,
                "metadata": {"name": name}, "spec": spec})
        };
        self.admin.create(&kind("DeletionPolicy", policy, spec)).expect_ok();
        let names: Vec<String> = (1..=sites).map(|n| format!("{policy}-{n}")).collect();
        for name in &names {
            let spec = json!({"id": format!("id-{name}"), "tenant": {"name": name},
                "policyRef": {"name": policy}});
            self.admin.create(&kind("Site", name, spec)).expect_ok();
        }
        for name in &names {
            let wait = format!("wait --for=condition=Ready site {name}");
            self.admin.kubectl(&wait).expect_ok();
            let map = format!("create configmap precious -n {name} --from-literal=of={name}");
            self.admin.kubectl(&map).expect_ok();
        }
        names
    }

    /// Requests the deletion of `sites` as Alice, with the `extra` spec fields, and approves it as
    /// Bob.
    pub fn hold(&self, name: &str, sites: &[String], extra: &Value) {
        let ids: Vec<String> = sites.iter().map(|site| format!("id-{site}")).collect();
        let mut request = request(name, "Site", &ids);
        for (key, value) in extra.as_object().expect("fields") {
            request["spec"][key] = value.clone();
        }
        self.alice.create(&request).expect_ok();
        self.alice.wait_for_state(name, "AwaitingApproval");
        self.bob.approve(name, "bob").expect_ok();
    }

    /// Waits until the request's `AlertsClear` condition contains `text`.
    fn until_alerts(&self, name: &str, text: &str) -> Value {
        self.alice.wait_until(&format!("dreq {name}"), text, |live| {
            condition(live, "AlertsClear").contains(text)
        })
    }

    /// Waits until the request's retention window has elapsed.
    fn until_retention_elapsed(&self, name: &str) {
        self.alice.wait_until(&format!("dreq {name}"), "the end of the retention window", |live| {
            condition(live, "RetentionElapsed").starts_with("True")
        });
    }

    /// Asserts that the Sites and their objects still exist. They may be held.
    pub fn expect_intact(&self, sites: &[String]) {
        for site in sites {
            let live = self.admin.get(&format!("site {site}"));
            assert!(live["metadata"]["deletionTimestamp"].is_null(), "{site}: {live}");
            self.admin.kubectl(&format!("get configmap precious -n {site}")).expect_ok();
        }
    }

    pub fn until_active(&self, sites: &[String]) {
        for site in sites {
            self.admin.wait_until(&format!("site {site}"), "Active", |live| {
                live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
            });
        }
    }
}

/// Policy fields for an Alertmanager that is trusted without a minimum uptime.
fn alertmanager_policy(url: &str) -> Value {
    json!({"alerts": {"alertmanager": {"url": url, "timeoutSeconds": 3}, "minUptimeSeconds": 0}})
}

fn site_down_alert(site: &str) -> Value {
    json!({"alertname": "SiteDown", "namespace": site, "severity": "warning"})
}

/// Without a firing Watchdog, the purge is blocked. An expected alert does not cancel the request.
fn missing_watchdog_blocks_the_purge(stage: &Stage) {
    let am = Alertmanager::start().expect("Alertmanager is available");
    let sites = stage.prepare("watch", &alertmanager_policy(&am.url()), 1);
    let watchdog = json!({"alertname": "Watchdog"});
    am.fire_for(&watchdog, Duration::from_secs(3));
    stage.hold("watch", &sites, &json!({"expectedAlerts": ["SiteDown"]}));
    am.fire(&site_down_alert(&sites[0]));
    stage.until_retention_elapsed("watch");
    let live = stage.until_alerts("watch", "False WatchdogMissing");
    expect_condition(&live, "AlertsClear", &[" Watchdog "]);
    stage.expect_intact(&sites);
    am.fire_watchdog();
    let started = Instant::now();
    stage.alice.wait_for_state("watch", "Completed");
    eprintln!("Watchdog restored: purged after {:.1} s", started.elapsed().as_secs_f64());
}

/// Firing, silenced and inhibited alerts all cancel a held request. A dry run reports an alert that
/// is already firing.
fn alerts_cancel_held_requests(stage: &Stage) {
    let am = Alertmanager::start().expect("Alertmanager is available");
    am.fire_watchdog();
    let mut extra = alertmanager_policy(&am.url());
    extra["alerts"]["matchers"] = json!(["team=~\"plat.+\""]);
    let sites = stage.prepare("held", &extra, 4);
    let long = json!({"retentionSeconds": 600});
    let mut names = vec![];
    for (n, site) in sites.iter().enumerate() {
        let name = format!("held-{n}");
        stage.hold(&name, std::slice::from_ref(site), &long);
        let held = |live: &Value| condition(live, "AlertsClear").starts_with("True AlertsClear");
        stage.alice.wait_until(&format!("dreq {name}"), "held", |live| {
            live["status"]["state"] == "Held"
                && !live["status"]["retention"].is_null()
                && held(live)
        });
        names.push(name);
    }
    let cancelled = |n: usize, what: &str, since: Instant, fragments: &[&str]| {
        let name = &names[n];
        let live = stage.alice.wait_until(&format!("dreq {name}"), "Cancelled", |live| {
            live["status"]["state"] == "Cancelled"
        });
        let elapsed = since.elapsed();
        eprintln!("{what}: cancelled and released after {:.1} s", elapsed.as_secs_f64());
        assert!(
            elapsed < CANCEL_TIMEOUT,
            "{what}: expected within {CANCEL_TIMEOUT:?}; seen: {elapsed:?}"
        );
        expect_condition(&live, "Succeeded", &[&["False CancelledByAlert"], fragments].concat());
        stage.until_active(&sites[n..=n]);
        stage.expect_intact(&sites[n..=n]);
    };
    am.silence(&sites[0]);
    let since = Instant::now();
    am.fire(&site_down_alert(&sites[0]));
    assert_eq!(am.states(&sites[0]), ["suppressed"], "the alert should be silenced");
    cancelled(0, "silenced", since, &["SiteDown", &format!("Site {}", sites[0])]);

    am.fire(&json!({"alertname": "ClusterDown", "severity": "critical"}));
    let since = Instant::now();
    am.fire(&site_down_alert(&sites[1]));
    cancelled(1, "inhibited", since, &["namespace=", &sites[1]]);
    let started = Instant::now();
    while am.states(&sites[1]) != ["suppressed"] {
        assert!(
            started.elapsed() < CANCEL_TIMEOUT,
            "the alert should be inhibited: {:?}",
            am.states(&sites[1])
        );
        std::thread::sleep(Duration::from_millis(200));
    }

    let since = Instant::now();
    am.fire(&json!({"alertname": "Slow", "site": format!("id-{}", sites[2])}));
    cancelled(2, "matched by the site label", since, &["Slow"]);

    let since = Instant::now();
    am.fire(&json!({"alertname": "StoreFull", "team": "platform"}));
    cancelled(3, "matched by the policy's matchers", since, &["StoreFull", "matchers"]);

    // The dry run reports an alert that is already firing.
    let ids = [format!("id-{}", sites[3])];
    stage.alice.create(&request("held-told", "Site", &ids)).expect_ok();
    stage.until_alerts("held-told", "False UnexpectedAlert");
    stage.alice.kubectl("delete dreq held-told").expect_ok();
}

/// Alerts from another cluster on the same Alertmanager are ignored, and so are inhibited info
/// alerts.
fn out_of_scope_alerts_are_ignored(stage: &Stage) {
    let am = Alertmanager::start().expect("Alertmanager is available");
    let mut extra = alertmanager_policy(&am.url());
    extra["alerts"]["scope"] = json!(["{cluster=\"production\"}"]);
    extra["alerts"]["ignoreInhibitedInfo"] = json!(true);
    let sites = stage.prepare("scoped", &extra, 2);
    let alert = |cluster: &str, name: &str, severity: &str, namespace: &str| json!({"alertname": name, "cluster": cluster, "severity": severity, "namespace": namespace});
    // Alertmanager applies inhibition rules in the order in which the alerts arrive.
    for namespace in [sites[0].as_str(), "elsewhere"] {
        am.fire(&alert("production", "InfoInhibitor", "none", namespace));
        am.fire(&alert("production", "CPUThrottlingHigh", "info", namespace));
    }
    let started = Instant::now();
    while am.states("elsewhere").iter().filter(|state| *state == "suppressed").count() != 1 {
        assert!(started.elapsed() < CANCEL_TIMEOUT, "not inhibited: {:?}", am.states("elsewhere"));
        std::thread::sleep(Duration::from_millis(200));
    }
    am.fire(&alert("staging", "SiteDown", "critical", &sites[0]));
    am.fire(&json!({"alertname": "Watchdog", "cluster": "staging"}));
    let long = json!({"retentionSeconds": 600});
    stage.hold("scoped-0", &sites[..1], &long);
    stage.hold("scoped-1", &sites[1..], &long);
    // The other cluster's Watchdog is not accepted.
    let live = stage.until_alerts("scoped-0", "False WatchdogMissing");
    expect_condition(&live, "AlertsClear", &["{cluster="]);
    am.fire(&json!({"alertname": "Watchdog", "cluster": "production"}));
    for name in ["scoped-0", "scoped-1"] {
        let live = stage.until_alerts(name, "True AlertsClear");
        assert_eq!(live["status"]["state"], "Held", "{name}");
    }
    am.fire(&alert("production", "SiteDown", "warning", &sites[0]));
    let live = stage.alice.wait_for_state("scoped-0", "Cancelled");
    expect_condition(&live, "Succeeded", &["False CancelledByAlert", "cluster=\"production\""]);
    // A silenced info alert still cancels, unlike an inhibited one.
    am.silence(&sites[1]);
    am.fire(&alert("production", "CPUThrottlingHigh", "info", &sites[1]));
    assert_eq!(am.states(&sites[1]), ["suppressed"], "the alert should be silenced");
    let live = stage.alice.wait_for_state("scoped-1", "Cancelled");
    expect_condition(&live, "Succeeded", &["False CancelledByAlert", "CPUThrottlingHigh"]);
    stage.until_active(&sites);
    stage.expect_intact(&sites);
}

/// I4: Sites whose purge has not started when the alert fires are kept.
fn an_alert_stops_the_purge_between_sites(stage: &Stage) {
    const SITES: usize = 5;
    let am = Alertmanager::start().expect("Alertmanager is available");
    am.fire_watchdog();
    let sites = stage.prepare("wave", &alertmanager_policy(&am.url()), SITES);
    stage.hold("wave", &sites, &json!({}));
    stage.alice.wait_until("dreq wave", "one purged Site", |live| {
        live["status"]["progress"]["purged"].as_i64().unwrap_or(0) >= 1
    });
    let since = Instant::now();
    am.fire(&site_down_alert(&sites[SITES - 1]));
    let live = stage.alice.wait_for_state("wave", "Cancelled");
    let elapsed = since.elapsed();
    assert!(elapsed < CANCEL_TIMEOUT, "expected within {CANCEL_TIMEOUT:?}; seen: {elapsed:?}");
    expect_condition(&live, "Succeeded", &["False CancelledByAlert", "SiteDown"]);
    let progress = &live["status"]["progress"];
    let purged = usize::try_from(progress["purged"].as_i64().unwrap_or(0)).expect("a number");
    eprintln!(
        "between Sites: {purged} of {SITES} purged, cancelled after {:.1} s",
        elapsed.as_secs_f64()
    );
    assert!((1..SITES).contains(&purged), "{progress}");
    let remaining: Vec<String> = sites
        .iter()
        .filter(|s| stage.admin.kubectl(&format!("get site {s}")).ok)
        .cloned()
        .collect();
    assert_eq!(remaining.len() + purged, SITES, "{remaining:?} {progress}");
    stage.expect_intact(&remaining);
    stage.until_active(&remaining);
}

/// The purge is blocked while Alertmanager is paused, killed, or back without a Watchdog.
fn unavailable_alertmanager_blocks_the_purge(stage: &Stage) {
    let mut am = Alertmanager::start().expect("Alertmanager is available");
    am.fire_watchdog();
    let sites = stage.prepare("down", &alertmanager_policy(&am.url()), 2);
    am.pause();
    // The dry run does not wait for Alertmanager.
    let since = Instant::now();
    stage.hold("down", &sites[..1], &json!({}));
    eprintln!("Alertmanager paused: held after {:.1} s", since.elapsed().as_secs_f64());
    stage.until_retention_elapsed("down");
    let live = stage.until_alerts("down", "False AlertSourceDown");
    expect_condition(&live, "AlertsClear", &["3s"]);
    stage.expect_intact(&sites);
    am.kill();
    stage.until_alerts("down", "Connection refused");
    am.restart();
    stage.until_alerts("down", "False WatchdogMissing");
    stage.expect_intact(&sites);
    am.fire_watchdog();
    let since = Instant::now();
    stage.alice.wait_for_state("down", "Completed");
    eprintln!("Alertmanager restored: purged after {:.1} s", since.elapsed().as_secs_f64());
    stage.expect_intact(&sites[1..]);
}

/// A restarted Alertmanager may not have all alerts yet, so the purge waits for the minimum uptime.
fn restarted_alertmanager_blocks_the_purge(stage: &Stage) {
    const UPTIME: Duration = Duration::from_secs(60);
    let mut am = Alertmanager::start().expect("Alertmanager is available");
    let mut extra = alertmanager_policy(&am.url());
    extra["alerts"]["minUptimeSeconds"] = json!(UPTIME.as_secs());
    let sites = stage.prepare("young", &extra, 1);
    am.restart();
    let restarted = Instant::now();
    am.fire_watchdog();
    stage.hold("young", &sites, &json!({}));
    let live = stage.until_alerts("young", "False AlertSourceRestarted");
    expect_condition(&live, "AlertsClear", &["until 20"]);
    stage.until_retention_elapsed("young");
    let live = stage.alice.get("dreq young");
    if restarted.elapsed() < UPTIME {
        let state = live["status"]["state"].as_str().unwrap_or_default();
        assert!(["Held", "Purging"].contains(&state), "{state}");
        stage.expect_intact(&sites);
    }
    stage.alice.wait_for_state("young", "Completed");
    let elapsed = restarted.elapsed();
    eprintln!("Alertmanager restarted: purged after {:.1} s", elapsed.as_secs_f64());
    assert!(elapsed >= UPTIME, "expected at least {UPTIME:?}; seen: {elapsed:?}");
}

/// Slow, malformed, truncated, oversized, redirected, failed and stale responses all block the
/// purge.
fn invalid_responses_block_the_purge(stage: &Stage) {
    let raw = |status, headers: &str, body: &str| Mode::Raw {
        status,
        headers: headers.to_owned(),
        body: body.to_owned(),
    };
    let stub = Stub::start(Mode::healthy());
    let mut extra = alertmanager_policy(&stub.url());
    extra["alerts"]["alertmanager"]["secretRef"] = json!({"name": "token"});
    let sites = stage.prepare("stub", &extra, 1);
    stage.hold("stub", &sites, &json!({}));
    stage.until_alerts("stub", "Secret token");
    let secret = |kind: &str, headers: &str| {
        stage
            .admin
            .kubectl("delete secret token -n reprieve-system --ignore-not-found")
            .expect_ok();
        let (kind, headers) =
            (format!("--type={kind}"), format!("--from-literal=headers={headers}"));
        let args = ["create", "secret", "generic", "token", "-n", "reprieve-system"];
        let data = [kind.as_str(), "--from-literal=token=t", &headers];
        stage.admin.run(&[&args[..], &data[..]].concat(), "").expect_ok();
    };
    // A Secret of any other type is never sent.
    secret("Opaque", "X-Scope-OrgID: tenant-1");
    stage.until_alerts("stub", "type reprieve.dev/alertmanager");
    secret("reprieve.dev/alertmanager", "X-Scope-OrgID");
    stage.until_alerts("stub", "reprieve-system/token: line 1");
    stub.set(raw("302 Found", "Location: http://127.0.0.1:1/\r\n", ""));
    secret("reprieve.dev/alertmanager", "X-Scope-OrgID: tenant-1");
    stage.until_alerts("stub", "redirect");
    let sent = stub.last_request().to_lowercase();
    for header in ["authorization: bearer t\r\n", "x-scope-orgid: tenant-1\r\n"] {
        assert!(sent.contains(header), "expected {header:?}; seen: {sent}");
    }
    let truncated = "Content-Length: 500\r\n";
    let old = "Content-Length: 2\r\nDate: Tue, 05 Apr 2022 07:38:00 GMT\r\n";
    for (mode, text) in [
        (raw("503 Service Unavailable", "", ""), "False AlertSourceDown"),
        (raw("200 OK", truncated, "[{\"labels\""), "interrupted"),
        (Mode::body("[{\"labels\""), "alert list"),
        (Mode::body("<html>sign in</html>"), "alert list"),
        (Mode::Slow, "3s"),
        (Mode::Huge, "16 MiB"),
        (raw("200 OK", old, "[]"), "clock"),
        (Mode::body("[]"), "False WatchdogMissing"),
    ] {
        stub.set(mode);
        let live = stage.until_alerts("stub", text);
        let state = live["status"]["state"].as_str().unwrap_or_default();
        assert!(["Held", "Purging"].contains(&state), "{text}: {state}");
        stage.expect_intact(&sites);
    }
    stage.until_retention_elapsed("stub");
    stage.expect_intact(&sites);
    stub.set(Mode::healthy());
    stage.alice.wait_for_state("stub", "Completed");
}

/// Concurrent requests never exceed the rolling limit, even if the operator is killed and another
/// replica takes over.
async fn many_requests_share_one_limit(stage: &Stage, sandbox: &Sandbox, mut first: Operator) {
    const REQUESTS: usize = 6;
    const LIMIT: usize = 3;
    // The purges of the earlier scenarios are still within the limit's one-day window.
    let before = stage.admin.get("configmap reprieve-purges -n reprieve-system");
    let before = before["data"]["entries"].as_str().unwrap_or_default().lines().count();
    assert!(before > 0, "expected the earlier purges in the ledger; seen: {before}");
    let limit =
        json!({"blastRadius": {"rolling": {"maxEntities": before + LIMIT, "maxPercent": 100}}});
    let sites = stage.prepare("many", &limit, 2 * REQUESTS);
    let mut snapshots = vec![];
    for site in &sites {
        snapshots.push(Snapshot::take(sandbox, site).await);
    }
    let second = sandbox.start_operator(&[]).await.expect("start a second operator");
    for (n, pair) in sites.chunks(2).enumerate() {
        stage.hold(&format!("many-{n}"), pair, &json!({}));
    }
    stage.admin.wait_until("configmap reprieve-purges -n reprieve-system", "a new entry", |live| {
        live["data"]["entries"].as_str().unwrap_or_default().lines().count() > before
    });
    first.process_mut().kill().expect("kill the operator");
    let full = format!("{} of {} Sites", before + LIMIT, before + LIMIT);
    for n in 0..REQUESTS {
        let name = format!("many-{n}");
        let live = stage.alice.wait_until(
            &format!("dreq {name}"),
            "the rolling limit or completion",
            |live| {
                condition(live, "WithinBlastRadius").starts_with("False RollingLimitReached")
                    || live["status"]["state"] == "Completed"
            },
        );
        if live["status"]["state"] != "Completed" {
            expect_condition(&live, "WithinBlastRadius", &[&full, "many-", "at 20"]);
        }
    }
    // Check the audit log and the live objects.
    let records = sandbox.audit().read().expect("the audit log");
    let deleted: BTreeSet<String> = audit::deletes(&records)
        .filter(|r| r.resource == "sites" && r.is_carried_out() && r.name.starts_with("many-"))
        .map(|r| r.name.clone())
        .collect();
    assert_eq!(deleted.len(), LIMIT, "expected {LIMIT} Sites deleted; seen: {deleted:?}");
    for (site, snapshot) in sites.iter().zip(snapshots).filter(|(s, _)| !deleted.contains(*s)) {
        let now = Snapshot::take(sandbox, site).await;
        snapshot.expect_untouched(&now, "after the limit was reached");
    }
    let ledger = stage.admin.get("configmap reprieve-purges -n reprieve-system");
    let entries = ledger["data"]["entries"].as_str().unwrap_or_default();
    let uids: BTreeSet<&str> = entries.lines().filter_map(|l| l.split(' ').nth(2)).collect();
    assert_eq!(
        (entries.lines().count(), uids.len()),
        (before + LIMIT, before + LIMIT),
        "{entries}"
    );
    // The limit cannot be reset by deleting or editing the ledger.
    let args = "delete configmap reprieve-purges -n reprieve-system";
    stage.admin.kubectl(args).expect_denied(&["kubectl get configmap reprieve-purges"]);
    let args = "patch configmap reprieve-purges -n reprieve-system --type=merge -p {\"data\":null}";
    stage.admin.kubectl(args).expect_denied(&["blastRadius.rolling"]);
    for n in 0..REQUESTS {
        let name = format!("many-{n}");
        if stage.alice.get(&format!("dreq {name}"))["status"]["state"] != "Completed" {
            let patch = r#"{"spec":{"cancel":true}}"#;
            stage.alice.run(&["patch", "dreq", &name, "--type=merge", "-p", patch], "").expect_ok();
            stage.alice.wait_for_state(&name, "Cancelled");
        }
    }
    drop(second);
}
