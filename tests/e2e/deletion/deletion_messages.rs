//! Tests what a deletion reports: the affected tenant, the side effects, what blocks the purge, and
//! who approved it. Also has the checks of events and metrics that `lifecycle` uses.

use std::time::{Duration, Instant};

use reprieve::kinds::names;
use reprieve::sandbox::Operator;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::user::{User, WAIT_TIMEOUT, condition, expect_condition, http, request};

/// The events of a completed request for the Sites acme and bolt, in order. Each has a reason and
/// a fragment of its note.
const STEPS: [(&str, &str); 12] = [
    ("Planned", "2 Sites"),
    ("Approved", "bob"),
    ("Approved", "carol"),
    ("QuorumReached", "bob, carol"),
    ("BackupsVerified", ""),
    ("Held", "until 20"),
    ("WindowPassed", ""),
    ("WaveBegun", "wave 1 with 1 Site"),
    ("Purged", "Site acme"),
    ("WaveBegun", "wave 2 with 1 Site"),
    ("Purged", "Site bolt"),
    ("Purged", "2 Sites"),
];

/// Asserts that each step has an event, in chronological order, and that `kubectl describe` shows
/// it.
pub fn expect_step_events(admin: &User, request: &str) {
    let uid = admin.get(&format!("dreq {request}"))["metadata"]["uid"].clone();
    // The last event is written after the final status.
    let all = admin.wait_until("events.events.k8s.io -A", "the final event", |all| {
        let mut all = all["items"].as_array().into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (reason, fragment) = STEPS[11];
        all.any(|e| {
            e["regarding"]["uid"] == uid
                && e["reason"] == reason
                && text(&e["note"]).contains(fragment)
        })
    });
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = all["items"].as_array().into_iter().flatten();
    let mut emitted: Vec<(String, String, String)> = all
        .filter(|e| e["regarding"]["uid"] == uid)
        .map(|e| (text(&e["eventTime"]), text(&e["reason"]), text(&e["note"])))
        .collect();
    emitted.sort();
    let mut rest = emitted.iter();
    for (reason, words) in STEPS {
        let found = rest.any(|(_, r, note)| r == reason && note.contains(words));
        assert!(found, "expected {reason} {words:?} in this order; seen: {emitted:#?}");
    }
    let described = admin.kubectl(&format!("describe dreq {request}"));
    let (_, events) = described.expect_ok().split_once("Events:").expect("events");
    for (reason, words) in STEPS {
        let shown = events.lines().any(|line| line.contains(reason) && line.contains(words));
        assert!(shown, "kubectl describe: expected {reason} {words:?}; seen: {events}");
    }
}

/// Checks the metrics after the requests in `lifecycle`: two refused, one deleted, one cancelled
/// and one completed.
pub fn expect_metric_values(operator: &Operator) {
    let text = until_metrics(
        operator,
        &[
            "reprieve_approvals_total{what=\"approval\"} 4",
            "reprieve_approvals_total{what=\"rejection\"} 0",
            "reprieve_request_state_seconds_count{state=\"AwaitingApproval\"} 3",
            "reprieve_request_state_seconds_count{state=\"Held\"} 2",
            "reprieve_request_state_seconds_count{state=\"Purging\"} 1",
            "reprieve_requests_ended_total{state=\"Refused\",reason=\"EntityTypeMismatch\"} 2",
            "reprieve_requests_ended_total{state=\"Cancelled\",reason=\"RequestDeleted\"} 1",
            "reprieve_requests_ended_total{state=\"Cancelled\",reason=\"CancelledByUser\"} 1",
            "reprieve_requests_ended_total{state=\"Completed\",reason=\"Purged\"} 1",
            "reprieve_purged_total{kind=\"Site\"} 2",
        ],
    );
    // The total is at least the completed request's retention window, and at most the duration of
    // the test.
    let held = "reprieve_request_state_seconds_sum{state=\"Held\"} ";
    let held = text.lines().find_map(|l| l.strip_prefix(held)?.parse::<f64>().ok());
    assert!(held.is_some_and(|s| (10.0..600.0).contains(&s)), "seconds Held: {held:?}");
    // No request is open.
    let gates = text.lines().find(|l| l.starts_with("reprieve_closed_gates{"));
    assert_eq!(gates, None, "closed gates");
}

/// Waits until `/metrics` contains all of these lines, and returns its text.
pub fn until_metrics(operator: &Operator, lines: &[&str]) -> String {
    let started = Instant::now();
    loop {
        let (_, text) = http(operator.listen(), "/metrics").expect("metrics");
        let missing: Vec<_> = lines.iter().filter(|l| !text.lines().any(|t| t == **l)).collect();
        if missing.is_empty() {
            return text;
        }
        // A metric is updated after the write that it counts.
        let late = started.elapsed() > WAIT_TIMEOUT;
        assert!(!late, "/metrics: expected {missing:?}; seen: {text}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The name, ID and tenant of each Site.
const TENANTS: [(&str, &str, &str); 6] = [
    ("north", "9912140633506421", "North Wind Ltd"),
    ("south", "9912140633506420", "South Gate Ltd"),
    ("west", "0815", "West Side Ltd"),
    ("centre", "815", "Centre Court Ltd"),
    ("checks", "site-checks", "Example\r\nLtd"),
    ("acme", "site-acme", "Acme Corp"),
];
const BINDING: &str = "reprieve-delete-namespaces";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn messages_name_tenants_side_effects_and_blockers() {
    let Some(stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    build(&stage);
    let digest = plan_warns_about_finalizers(&stage);
    step("held a Site whose topic has a finalizer");
    ids_mangled_by_a_spreadsheet(&stage);
    webhook_backend_requires_an_override(&stage);
    step("refused bad IDs and named the tenants");
    reinstall_guard_during_purge(&stage);
    stalled_purge_suggests_a_command(&stage, &digest);
    step("purged with the suggested command");
    assert!(
        crate::support::audit::expect_invariants(&stage.sandbox) > 0,
        "expected a purge in the audit log"
    );
    stage.sandbox.stop().expect("the sandbox stops");
}

/// Creates the Sites. In acme, the operator that removes the topic's finalizer runs in the same
/// Site as the topic.
fn build(stage: &TestCluster) {
    let sites = TENANTS.map(|(name, id, tenant)| {
        json!({
            "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": name},
            "spec": {"id": id, "tenant": {"name": tenant}},
        })
    });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "kafkatopics.kafka.strimzi.io"},
        "spec": {
            "group": "kafka.strimzi.io", "scope": "Namespaced",
            "names": {"plural": "kafkatopics", "singular": "kafkatopic", "kind": "KafkaTopic"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": true,
            }}}],
        },
    });
    let items = [&sites[..], &[definition]].concat();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    stage.admin.with_input("create -f -", &list.to_string()).expect_ok();
    stage.admin.kubectl("wait --for=condition=Established crd --all").expect_ok();
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    let operator = "create deployment topic-operator -n acme --image=example.invalid/operator:1";
    stage.admin.kubectl(operator).expect_ok();
    let topic = json!({
        "apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaTopic", "spec": {"partitions": 12},
        "metadata": {"name": "orders", "namespace": "acme", "finalizers": ["strimzi.io/topic-operator"]},
    });
    stage.admin.wait_until("kafkatopics -A", "served", |all| all["items"].is_array());
    stage.admin.create(&topic).expect_ok();
}

/// Returns the approved digest.
fn plan_warns_about_finalizers(stage: &TestCluster) -> String {
    let live = stage.request_deletion("acme-gone", "Site", &["site-acme"], 10);
    let entity = &live["status"]["plan"]["entities"][0];
    assert_eq!(entity["finalizers"], json!(["KafkaTopic/acme/orders: strimzi.io/topic-operator"]));
    assert!(entity["objects"].as_i64() >= Some(7), "object count: {entity}");
    let words = [
        "False AwaitingApprovals: Acme Corp (acme)",
        "10 seconds",
        "KafkaTopic/acme/orders",
        "0 of 2",
    ];
    expect_condition(&live, "Approved", &words);
    stage.approve("acme-gone");
    live["status"]["plan"]["digest"].as_str().expect("a digest").to_owned()
}

fn ids_mangled_by_a_spreadsheet(stage: &TestCluster) {
    for (name, id, tenant) in [
        ("rounded", "9912140633506420", "South Gate Ltd (south)"),
        ("no-zero", "815", "Centre Court Ltd (centre)"),
    ] {
        let live = stage.request_deletion(name, "Site", &[id], 259);
        let digest = live["status"]["plan"]["digest"].as_str().expect("a digest").to_owned();
        let shown = stage.bob.kubectl(&format!("get dreq {name}"));
        let window = "4 minutes 19 seconds";
        assert!(
            shown.expect_ok().contains(tenant) && shown.expect_ok().contains(window),
            "{shown:?}"
        );
        // Approvers read the tenant and the retention window before the command.
        let message = condition(&live, "Approved");
        let position =
            |text: &str| message.find(text).unwrap_or_else(|| panic!("{text}: {message}"));
        let summary = position(tenant).max(position(window));
        assert!(summary < position("kubectl annotate") && summary < position(&digest));
        let planned =
            stage.admin.wait_until("events.events.k8s.io -A", "the Planned event", |all| {
                note_of(all, name, "Planned").is_some()
            });
        let note = note_of(&planned, name, "Planned").expect("an event");
        for fact in ["1 Site", "1 namespace", "0 Apps", "5 objects", tenant, window, &digest] {
            assert!(note.contains(fact), "expected {fact:?}; seen: {note}");
        }
        stage.request_cancel(name);
    }
    for (name, id, words) in
        [("names", "north", "\"9912140633506421\""), ("scientific", "9.91214E+15", "spreadsheet")]
    {
        let live = stage.request_deletion(name, "Site", &[id], 10);
        expect_condition(&live, "ScopeValid", &["False UnknownId", "1 of 1", words]);
    }
    for id in ["0815\r", " 0815", "08 15"] {
        let output = stage.alice.create(&request("csv", "Site", &[id.to_owned()]));
        output.expect_error(&["spec.target.ids[0]", "ASCII"]);
    }
}

fn note_of(events: &Value, request: &str, reason: &str) -> Option<String> {
    let mut all = events["items"].as_array().into_iter().flatten();
    let found = all.find(|e| e["regarding"]["name"] == request && e["reason"] == reason)?;
    found["note"].as_str().map(str::to_owned)
}

/// A webhook backend in the Site requires an override. The webhook matches a kind that does not
/// exist, so the API server never calls it.
fn webhook_backend_requires_an_override(stage: &TestCluster) {
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "label-check"},
        "webhooks": [{
            "name": "label-check.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "failurePolicy": "Fail",
            "clientConfig": {"service": {"name": "label-check", "namespace": "checks", "port": 443}},
            "rules": [{"apiGroups": ["nothing.example.com"], "apiVersions": ["v1"],
                "operations": ["CREATE"], "resources": ["nothings"]}],
        }],
    });
    stage.admin.create(&webhook).expect_ok();
    stage.admin.create(&kind_with_conversion()).expect_ok();
    let live = stage.request_deletion("checks-gone", "Site", &["site-checks"], 10);
    let words = [
        "False OverrideRequired: Site checks",
        "CREATE nothings.nothing.example.com",
        "ValidatingWebhookConfiguration/label-check",
        "spec.override.justification",
    ];
    expect_condition(&live, "WithinBlastRadius", &words);
    expect_condition(&live, "Approved", &["False AwaitingApprovals", "refused"]);
    let approved = condition(&live, "Approved");
    assert!(!approved.contains("kubectl"), "a refused request suggests no approval: {approved}");

    let mut known = request("checks-known", "Site", &["site-checks".to_owned()]);
    known["spec"]["override"] = json!({"justification": "nobody uses that kind any more"});
    stage.alice.create(&known).expect_ok();
    let live = stage.alice.wait_for_state("checks-known", "AwaitingApproval");
    let served = json!([{
        "name": "ValidatingWebhookConfiguration/label-check", "refused": true,
        "requests": "CREATE nothings.nothing.example.com",
    }, {
        "name": "CustomResourceDefinition/zones.example.com", "refused": true,
        "requests": "requests for zones.example.com that need a version conversion",
    }]);
    assert_eq!(live["status"]["plan"]["entities"][0]["serves"], served);
    // The condition stays on one line, even if the tenant's name contains line breaks.
    let words = ["\"Example\\r\\nLtd\" (checks)", "CREATE nothings", "0 of 3"];
    expect_condition(&live, "Approved", &words);
    stage.request_cancel("checks-known");
    stage.admin.kubectl("delete validatingwebhookconfiguration label-check").expect_ok();
    stage.admin.kubectl("delete crd zones.example.com").expect_ok();
}

/// The kind has no objects, so the API server never calls its conversion webhook.
fn kind_with_conversion() -> Value {
    let versions = ["v1", "v2"].map(|name| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({"name": name, "served": true, "storage": name == "v1", "schema": schema})
    });
    let webhook = json!({
        "conversionReviewVersions": ["v1"],
        "clientConfig": {"service": {"name": "convert", "namespace": "checks"}},
    });

    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "zones.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"kind": "Zone", "plural": "zones"},
            "versions": versions, "conversion": {"strategy": "Webhook", "webhook": webhook},
        },
    })
}

/// Reinstalls a policy binding during the purge, as every upgrade does.
fn reinstall_guard_during_purge(stage: &TestCluster) {
    stage.admin.wait_until("namespace acme", "terminating", |live| {
        !live["metadata"]["deletionTimestamp"].is_null()
    });
    stage.admin.kubectl(&format!("delete validatingadmissionpolicybinding {BINDING}")).expect_ok();
    let file = format!("{}/deploy/admission/{BINDING}.yaml", env!("CARGO_MANIFEST_DIR"));
    stage.admin.run(&["apply", "--server-side", "-f", &file], "").expect_ok();
}

fn stalled_purge_suggests_a_command(stage: &TestCluster, digest: &str) {
    let stalled = |live: &Value| condition(live, "Stalled").starts_with("True Stalled");
    let live = stage.admin.wait_until("dreq acme-gone", "the Stalled condition", stalled);
    let message = condition(&live, "Stalled");
    let words = ["KafkaTopic acme/orders", "strimzi.io/topic-operator"];
    expect_condition(&live, "Stalled", &words);
    let has_event =
        |all: &Value| note_of(all, "acme-gone", "Stalled").is_some_and(|n| message.contains(&n));
    stage.admin.wait_until("events.events.k8s.io -A", "a warning", has_event);
    let (_, command) = message.split_once(": kubectl ").expect("a command");
    let words: Vec<&str> = command.split(' ').map(|word| word.trim_matches('\'')).collect();
    stage.admin.run(&words, "").expect_ok();

    let live = stage.admin.wait_for_state("acme-gone", "Completed");
    expect_condition(&live, "Succeeded", &["True Purged: 1 Site"]);
    // The completed request still shows who approved it.
    expect_condition(&live, "Approved", &["True QuorumReached", "bob, carol"]);
    let status = &live["status"];
    assert_eq!(status["plan"]["digest"], digest, "{status}");
    let approvals = status["approvals"].as_array().cloned().unwrap_or_default();
    let approvers: Vec<&Value> = approvals.iter().map(|a| &a["user"]).collect();
    assert_eq!(approvers, ["bob", "carol"], "{status}");
    assert!(approvals.iter().all(|a| a["digest"] == digest), "{status}");
}
