//! Tests the output of a dry run: the plan, refusals, events and metrics. Also recomputes the
//! digest with the script in `docs/reference/digest.md`.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::checks::GRACE;
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{
    APP, SITE, User, WAIT_TIMEOUT, expect_condition, http, request, sample,
};
use reprieve::cli::rules::rules;
use reprieve::sandbox::Operator;
use serde_json::{Value, json};

const DIGEST: &str = include_str!("../../../docs/reference/digest.md");
/// Maximum size of a status, in bytes.
const MAX_STATUS_BYTES: usize = 256 << 10;

/// Returns the page's code block in this language.
fn block(language: &str) -> &'static str {
    let (_, rest) = DIGEST.split_once(&format!("```{language}\n")).expect("a code block");
    rest.split_once("```").expect("a closing fence").0
}

/// Runs the page's script on a request. Returns the printed digest and whether it matches the
/// plan's, or `None` if Python is not installed.
fn run_digest_script(request: &Value) -> Option<(String, bool)> {
    let child = Command::new("python3")
        .args(["-c", block("python")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut child = crate::tools::prerequisites::require("python3", child)?;
    let text = request.to_string();
    child
        .stdin
        .take()
        .expect("the script's stdin")
        .write_all(text.as_bytes())
        .expect("write to the script");
    let output = child.wait_with_output().expect("the script exits");
    let printed = String::from_utf8(output.stdout).expect("text");
    Some((printed.trim().to_owned(), output.status.success()))
}

#[test]
#[ignore = "cargo test-all tools"]
fn documented_script_computes_the_example_digest() {
    let example: Value = serde_json::from_str(block("json")).expect("JSON");
    let digest = example["status"]["plan"]["digest"].as_str().expect("a digest").to_owned();
    assert!(DIGEST.contains(&format!("`{digest}`")), "the page should quote {digest}");
    let Some(printed) = run_digest_script(&example) else { return };
    assert_eq!(printed, (digest.clone(), true));
    // Changing a covered field changes the digest, and the script reports the mismatch.
    let mut other = example;
    other["status"]["plan"]["entities"][0]["tenant"] = json!("Baeckerei");
    let (seen, agrees) = run_digest_script(&other).expect("Python is installed");
    assert!(!agrees && seen != digest, "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn dry_run_reports_the_plan_and_refusals() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let admin = User::admin(&sandbox);
    let alice = User::with_role(&sandbox, "alice", "reprieve-requester");
    let bob = User::with_role(&sandbox, "bob", "reprieve-approver");

    for (n, site) in ["acme", "bolt"].into_iter().enumerate() {
        let n = u32::try_from(n).expect("a small number");
        let yaml =
            sample(SITE, site, n + 1).replace("name: Acme Corp", "name: 'Müller \"&\" Söhne'");
        admin.set_up(&yaml);
        admin.kubectl(&format!("wait --for=condition=Ready site {site}")).expect_ok();
        admin.set_up(&sample(APP, site, n + 1));
    }
    admin
        .kubectl(r#"patch site bolt --type=merge -p {"spec":{"backup":{"schedule":"none","suspend":true}}}"#)
        .expect_ok();
    admin.kubectl("wait --for=condition=Ready app shop -n acme").expect_ok();
    admin.wait_until("site acme", "the inventory", |site| {
        site["status"]["inventory"]["appsReady"] == 1
    });
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "acme-now"},
        "spec": {"siteRef": {"name": "acme"}},
    });
    admin.create(&backup).expect_ok();
    admin.kubectl("wait --for=condition=Verified bkp/acme-now").expect_ok();
    admin.wait_until("site acme", "status.lastBackup", |site| {
        !site["status"]["lastBackup"].is_null()
    });
    let drill = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": {"name": "tried"},
        "spec": {"sample": {"backupRefs": [{"name": "acme-now"}]}},
    });
    admin.create(&drill).expect_ok();
    let site =
        admin.wait_until("site acme", "status.lastDrill", |s| !s["status"]["lastDrill"].is_null());
    let last = &site["status"]["lastDrill"];
    assert_eq!((&last["name"], &last["backup"]), (&json!("tried"), &json!("acme-now")), "{last}");
    assert_eq!(last["outcome"], "Succeeded", "{last}");

    plan_describes_the_sites(&admin, &alice, &bob);
    mixed_or_missing_policies_are_refused(&admin, &alice);
    windows_and_overrides(&alice, &bob);
    ids_must_match_exactly(&alice);
    largest_refusal_fits_in_the_status(&alice);
    // Leave one request open, so that the metric of closed gates has samples.
    alice.create(&request("open", "Site", &["site-2".to_owned()])).expect_ok();
    alice.wait_for_state("open", "AwaitingApproval");
    alert_rules_use_existing_metrics(&admin, &operator);
}

fn plan_describes_the_sites(admin: &User, alice: &User, bob: &User) {
    let ids = ["site-1", "site-2"].map(str::to_owned);
    alice.create(&request("both", "Site", &ids)).expect_ok();
    let live = alice.wait_for_state("both", "AwaitingApproval");
    let plan = &live["status"]["plan"];
    let site = admin.get("site acme");
    let entity = &plan["entities"][0];
    assert_eq!(entity["name"], "acme", "{entity}");
    for (field, expected) in [
        ("kind", json!("Site")),
        ("id", json!("site-1")),
        ("uid", site["metadata"]["uid"].clone()),
        ("tenant", site["spec"]["tenant"]["name"].clone()),
        ("priority", site["spec"]["priority"].clone()),
        ("namespaces", site["status"]["namespaces"].clone()),
        ("objects", site["status"]["inventory"]["objects"].clone()),
        ("bytes", site["status"]["inventory"]["bytes"].clone()),
        ("lastBackup", site["status"]["lastBackup"].clone()),
        ("lastDrill", site["status"]["lastDrill"].clone()),
    ] {
        assert!(!expected.is_null(), "the Site has no {field}");
        assert_eq!(entity[field], expected, "{field} of {entity}");
    }
    let app = admin.get("app shop -n acme");
    let planned = json!([{
        "id": "app-1", "name": "shop", "namespace": "acme", "uid": app["metadata"]["uid"],
    }]);
    assert_eq!(entity["apps"], planned);
    assert!(plan["entities"][1]["lastBackup"].is_null(), "bolt was never backed up: {plan}");
    assert!(plan["entities"][1]["lastDrill"].is_null(), "bolt was never drilled: {plan}");
    assert_eq!(plan["totals"]["entities"], 2);
    assert_eq!(plan["totals"]["namespaces"], 2);
    assert_eq!(plan["totals"]["apps"], 2);

    // The digest can be recomputed from the output of kubectl.
    if let Some(printed) = run_digest_script(&live) {
        assert_eq!(printed, (plan["digest"].as_str().expect("a digest").to_owned(), true));
    }

    bob.approve("both", "bob").expect_ok();
    alice.wait_until("dreq both", "an approval", |live| !live["status"]["approvals"][0].is_null());
    alice.kubectl("patch dreq both --type=merge -p {\"spec\":{\"cancel\":true}}").expect_ok();
    alice.wait_for_state("both", "Cancelled");
    let started = Instant::now();
    let events = loop {
        let output = admin.kubectl("describe dreq both");
        let events = output.expect_ok().split("Events:").nth(1).unwrap_or_default().to_owned();
        // The last event is written right after the status.
        if events.contains("CancelledByUser") || started.elapsed() > WAIT_TIMEOUT {
            break events;
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    for (type_, reason, fragment) in [
        ("Normal", "Planned", "2 namespaces, 2 Apps"),
        ("Normal", "Approved", "bob"),
        ("Warning", "CancelledByUser", "cancelled by alice"),
    ] {
        let line = events.lines().find(|line| line.contains(reason));
        let line = line.unwrap_or_else(|| panic!("no event {reason}: {events}"));
        assert!(line.contains(type_) && line.contains(fragment), "{line}");
    }
}

fn mixed_or_missing_policies_are_refused(admin: &User, alice: &User) {
    let policy = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy", "metadata": {"name": "strict"},
        "spec": {"environment": "Production"},
    });
    admin.create(&policy).expect_ok();
    for (name, id, policy) in [("cato", "site-3", "strict"), ("dune", "site-4", "nowhere")] {
        let site = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": name},
            "spec": {"id": id, "tenant": {"name": name}, "policyRef": {"name": policy}},
        });
        admin.create(&site).expect_ok();
    }
    admin.kubectl("wait --for=jsonpath={.status.state} site cato dune").expect_ok();
    admin.kubectl("wait --for=condition=Ready site cato").expect_ok();
    let has_namespace = |live: &Value| live["status"]["namespaces"][0]["uid"].is_string();
    admin.wait_until("site dune", "the namespace UID", has_namespace);
    for (name, ids, fragments) in [
        ("two", &["site-1", "site-3"][..], ["SeveralPolicies", "default, strict", "split"]),
        ("none", &["site-4"], ["PolicyNotFound", "Site dune", "\"nowhere\""]),
    ] {
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        alice.create(&request(name, "Site", &ids)).expect_ok();
        let live = alice.wait_for_state(name, "Refused");
        expect_condition(&live, "ScopeValid", &[&["False"], &fragments[..]].concat());
    }
    // Delete the policy while the request awaits approval.
    let mut midway = request("midway", "Site", &["site-3".to_owned()]);
    midway["spec"]["retentionSeconds"] = json!(86_400);
    alice.create(&midway).expect_ok();
    alice.wait_for_state("midway", "AwaitingApproval");
    admin.kubectl("delete dpol strict").expect_ok();
    let live = alice.wait_for_state("midway", "Refused");
    let fragments = ["False PolicyNotFound", "Site cato", "\"strict\""];
    expect_condition(&live, "ScopeValid", &fragments);
}

fn windows_and_overrides(alice: &User, bob: &User) {
    let request_with = |name: &str, fields: Value| {
        let mut object = request(name, "Site", &["site-2".to_owned()]);
        let spec = object["spec"].as_object_mut().expect("a spec");
        spec.extend(fields.as_object().expect("fields").clone());
        object
    };
    // The schema rejects a window that is not positive, longer than any policy allows, or not an
    // integer.
    for seconds in [json!(0), json!(-1), json!(7_776_001), json!(9.3e18), json!("10"), json!(1.5)] {
        let output = alice.create(&request_with("window", json!({"retentionSeconds": seconds})));
        output.expect_error(&["retentionSeconds"]);
    }
    // The policy's minimum applies.
    alice.create(&request_with("short", json!({"retentionSeconds": 9}))).expect_ok();
    let live = alice.wait_for_state("short", "Refused");
    expect_condition(&live, "WithinBlastRadius", &["False RetentionOutOfBounds", "10"]);
    // A blank justification is rejected, and an unnecessary override is refused.
    let output = alice.create(&request_with("why", json!({"override": {"justification": " "}})));
    output.expect_error(&["spec.override.justification"]);
    alice
        .create(&request_with("needless", json!({"override": {"justification": "to be sure"}})))
        .expect_ok();
    let live = alice.wait_for_state("needless", "Refused");
    let fragments = ["False OverrideNotNeeded", "10 Sites", "spec.override"];
    expect_condition(&live, "WithinBlastRadius", &fragments);
    alice.create(&request_with("why", json!({}))).expect_ok();
    alice.wait_for_state("why", "AwaitingApproval");
    // The schema limits the number of IDs and makes the spec immutable.
    let many: Vec<String> = (0..1001).map(|n| format!("site-{n}")).collect();
    alice.create(&request("many", "Site", &many)).expect_error(&["must have at most 1000 items"]);
    for patch in [r#"{"spec":{"reason":"other"}}"#, r#"{"spec":{"target":{"ids":["site-1"]}}}"#] {
        let output = alice.run(&["patch", "dreq", "why", "--type=merge", "-p", patch], "");
        output.expect_error(&["immutable"]);
    }
    let cancel = |value: bool| format!(r#"{{"spec":{{"cancel":{value}}}}}"#);
    alice.run(&["patch", "dreq", "why", "--type=merge", "-p", &cancel(true)], "").expect_ok();
    let output = alice.run(&["patch", "dreq", "why", "--type=merge", "-p", &cancel(false)], "");
    output.expect_error(&["cancel", "undone"]);
    let live = alice.wait_for_state("why", "Cancelled");
    // A cancelled request cannot be approved.
    let digest = live["status"]["plan"]["digest"].as_str().expect("a digest");
    let output = bob.annotate("why", &format!("approval.reprieve.dev/bob={digest} bob"));
    output.expect_error(&["(Cancelled)", "a new request"]);
}

/// IDs must match exactly on both lookup paths: one query per ID for a few IDs, and a full list for
/// more.
fn ids_must_match_exactly(alice: &User) {
    for id in ["site-\u{430}", "s\u{131}te-1", "site-1\u{200b}", "site\u{2010}1", "site-1\n", "\t"]
    {
        alice
            .create(&request("odd", "Site", &[id.to_owned()]))
            .expect_error(&["spec.target.ids[0]"]);
    }
    let long = "s".repeat(253);
    let odd =
        ["SITE-1", "site-01", "site-1,site-2", "site-1=x", "site\\-1", "$(id)", "site-1;", &long];
    for (name, ids) in [("odd-few", &odd[..4]), ("odd-many", &odd[..])] {
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        alice.create(&request(name, "Site", &ids)).expect_ok();
        let live = alice.wait_for_state(name, "Refused");
        let plan = &live["status"]["plan"];
        let expected = json!([{"reason": "UnknownId", "count": ids.len()}]);
        assert_eq!(plan["refusalCounts"], expected, "{plan}");
    }
    alice
        .create(&request("longer", "Site", &["s".repeat(254)]))
        .expect_error(&["spec.target.ids[0]"]);
    // App IDs in a request for Sites are refused on both lookup paths.
    let mixed = ["site-1", "app-1", "app-2", "site-2", "site-99"].map(str::to_owned);
    for (name, ids, count) in [("mix-few", &mixed[..3], 2), ("mix-many", &mixed[..], 2)] {
        alice.create(&request(name, "Site", ids)).expect_ok();
        let live = alice.wait_for_state(name, "Refused");
        let fragments = ["False EntityTypeMismatch", "\"app-1\"", "App acme/shop"];
        expect_condition(&live, "ScopeValid", &fragments);
        let counts =
            live["status"]["plan"]["refusalCounts"].as_array().cloned().unwrap_or_default();
        let mismatches = counts.iter().find(|c| c["reason"] == "EntityTypeMismatch");
        assert_eq!(mismatches.expect("a count")["count"], count, "{counts:?}");
    }
}

fn largest_refusal_fits_in_the_status(alice: &User) {
    let ids: Vec<String> = (0..1000).map(|n| format!("{n:0>253}")).collect();
    let started = Instant::now();
    alice.create(&request("thousand", "App", &ids)).expect_ok();
    let live = alice.wait_for_state("thousand", "Refused");
    assert!(started.elapsed() < GRACE, "expected a refusal within {GRACE:?}");
    let status = &live["status"];
    assert_eq!(status["plan"]["refusals"].as_array().map(Vec::len), Some(20));
    assert_eq!(status["plan"]["refusalCounts"], json!([{"reason": "UnknownId", "count": 1000}]));
    let size = status.to_string().len();
    eprintln!("1000 long IDs refused: the status has {size} bytes");
    assert!(size < MAX_STATUS_BYTES, "expected less than {MAX_STATUS_BYTES} bytes; seen: {size}");
}

/// The alert rules in `deploy/monitoring` refer only to metrics and labels that exist.
fn alert_rules_use_existing_metrics(admin: &User, operator: &Operator) {
    // The request's gates are counted only after the operator's watch has seen its status.
    let started = Instant::now();
    let text = loop {
        let (_, text) = http(operator.listen(), "/metrics").expect("a response");
        if text.contains("\nreprieve_closed_gates{") || started.elapsed() > WAIT_TIMEOUT {
            break text;
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    for rule in rules() {
        let part = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
        for metric in rule.expr.split(part).filter(|word| word.starts_with("reprieve_")) {
            let sample = |line: &str| {
                line.strip_prefix(metric).is_some_and(|rest| rest.starts_with(['{', ' ']))
            };
            // Other tests cover the metrics that appear later. Drill metrics need a drill run
            // (`restore::drill`), the count of retained volumes needs a scan some minutes after
            // startup (`deletion::volumes`), and the recipients metric needs a Notifier (`notify`).
            // An outage needs a tenant (`everyday::undo::verdicts`).
            let later = metric.starts_with("reprieve_drill_")
                || metric.starts_with("reprieve_tenant_down_")
                || ["reprieve_kept_disks", "reprieve_message_recipients_unreachable"]
                    .contains(&metric);
            let seen = later || text.lines().any(sample);
            assert!(seen, "{}: {metric} is missing", rule.alert);
        }
    }
    let requested = text.lines().find(|l| l.contains("requested_entities_total{kind=\"App\"}"));
    assert!(requested.is_some_and(|line| line.ends_with(" 1000")), "{requested:?}");
    // The API server's count of denials includes the operator's probes.
    let output = admin.kubectl("get --raw /metrics");
    let wanted = [
        "apiserver_validating_admission_policy_check_total{",
        "policy=\"reprieve-delete-entities\"",
        "enforcement_action=\"deny\"",
    ];
    let line =
        output.expect_ok().lines().find(|line| wanted.iter().all(|word| line.contains(word)));
    let count = |line: &str| line.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok());
    let denied = line.and_then(count).expect("a count of denials");
    let probes = text.lines().find(|line| {
        line.starts_with("reprieve_guard_probes_total{policy=\"reprieve-delete-entities\"}")
    });
    let probes = probes.and_then(count).expect("a count of probes");
    eprintln!("denials by reprieve-delete-entities: {denied}, of which probes: {probes}");
    // Only the probes were denied. One may have been sent between the two scrapes.
    assert!(probes > 0.0 && (denied - probes).abs() <= 2.0, "{denied} denials, {probes} probes");
}
