//! Tests the alert rules with the real promtool, which is built once from the Go module pinned in
//! `tools/prometheus`.
#![cfg(feature = "sandbox")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use reprieve::cli::rules::rules;
use serde_json::Value;

// Shared by the tests that need a binary from `tools/`.
#[path = "../tools/mod.rs"]
mod tools;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Builds promtool. Logs the reason and returns `None` if that fails.
fn promtool() -> Option<PathBuf> {
    // Leave out service discovery, which is most of the code and is not needed for rules.
    let package = "github.com/prometheus/prometheus/cmd/promtool";
    tools::prerequisites::require(
        "promtool",
        tools::go_program("prometheus", package, "remove_all_sd"),
    )
}

#[track_caller]
fn run(promtool: &Path, args: &[&str]) {
    let output =
        Command::new(promtool).args(args).current_dir(root()).output().expect("promtool runs");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    eprintln!("{text}");
    assert!(output.status.success(), "promtool {args:?}: {text}");
}

#[test]
#[ignore = "cargo test-all tools"]
fn rules_pass_promtool_checks_and_unit_tests() {
    let Some(promtool) = promtool() else { return };
    run(
        &promtool,
        &["check", "rules", "--lint=all", "--lint-fatal", "deploy/monitoring/rules.yaml"],
    );
    run(&promtool, &["test", "rules", "tests/rules/unit.yaml"]);
}

#[test]
fn each_alert_is_tested_firing_and_inactive() {
    let unit = yaml("tests/rules/unit.yaml");
    let (mut firing, mut inactive) = (BTreeSet::new(), BTreeSet::new());
    let mut record = |alert: &str, expected: &Value| {
        let seen = if expected.as_array().is_some_and(|e| !e.is_empty()) {
            &mut firing
        } else {
            &mut inactive
        };
        seen.insert(alert.to_owned());
    };
    for test in unit["tests"].as_array().expect("tests") {
        for rule in test["alert_rule_test"].as_array().into_iter().flatten() {
            record(rule["alertname"].as_str().expect("a name"), &rule["exp_alerts"]);
        }
        for expr in test["promql_expr_test"].as_array().into_iter().flatten() {
            let text = expr["expr"].as_str().expect("an expression");
            let name = text.split("alertname=\"").nth(1).and_then(|t| t.split('"').next());
            record(name.expect("an alert name"), &expr["exp_samples"]);
        }
    }
    let all: BTreeSet<String> = rules().iter().map(|rule| rule.alert.to_owned()).collect();
    assert_eq!(firing, all, "every alert needs a test in which it fires");
    assert_eq!(inactive, all, "every alert needs a test in which it is inactive");
}

#[test]
fn the_prometheus_rule_has_the_same_rules() {
    let plain = yaml("deploy/monitoring/rules.yaml");
    let object = yaml("deploy/monitoring/prometheusrule.yaml");
    assert_eq!(object["spec"], plain);
    assert_eq!(plain["groups"][0]["rules"].as_array().map(Vec::len), Some(rules().len()));
}

#[test]
fn each_alert_has_a_runbook() {
    let mut pages = BTreeSet::from(["README".to_owned()]);
    for rule in rules() {
        assert!(["critical", "warning"].contains(&rule.severity), "{}", rule.alert);
        assert!(!rule.summary.is_empty() && rule.description.ends_with('.'), "{}", rule.alert);
        let page = read(&format!("docs/runbooks/{}.md", rule.runbook));
        let title = page.lines().next().unwrap_or_default();
        assert!(title.starts_with("# ") && title.contains(rule.alert), "{}: {title}", rule.runbook);
        assert!(
            page.contains("\n## What to do\n"),
            "{} has no \"What to do\" section",
            rule.runbook
        );
        pages.insert(rule.runbook.to_owned());
    }
    let found: BTreeSet<String> = fs::read_dir(root().join("docs/runbooks"))
        .expect("runbooks")
        .map(|entry| {
            entry.expect("a file").path().file_stem().unwrap().to_str().unwrap().to_owned()
        })
        .collect();
    assert_eq!(found, pages, "every alert needs a runbook, and every runbook an alert");
}

/// Returns the operator's metrics in a PromQL expression.
fn metrics_in(expr: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || c == '_');
    expr.split(is_separator).filter(|word| word.starts_with("reprieve_"))
}

/// `docs/reference/metrics.md` is generated from the metrics that the code registers.
#[test]
fn every_metric_in_a_rule_exists() {
    let page = read("docs/reference/metrics.md");
    let mut seen = 0;
    for rule in rules() {
        for metric in metrics_in(&rule.expr) {
            seen += 1;
            assert!(page.contains(&format!("| `{metric}` |")), "{}: {metric}", rule.alert);
        }
    }
    assert!(seen >= rules().len(), "found too few metrics in the rules");
}

fn alerts(args: &[&str]) -> std::process::Output {
    let output = Command::new(env!("CARGO_BIN_EXE_reprieve")).arg("alerts").args(args).output();
    output.expect("the binary starts")
}

/// Checks that every alert links to its runbook below `base`.
fn expect_runbook_urls(spec: &Value, base: &str) {
    let rendered = spec["groups"][0]["rules"].as_array().expect("a list of rules");
    let urls: Vec<_> = rendered.iter().map(|r| r["annotations"]["runbook_url"].clone()).collect();
    let expected: Vec<_> = rules().iter().map(|r| format!("{base}/{}.md", r.runbook)).collect();
    assert_eq!(urls, expected);
}

#[test]
fn the_alerts_command_builds_runbook_urls_from_a_base() {
    let parse = |args: &[&str]| -> Value {
        serde_saphyr::from_slice(&alerts(args).stdout).expect("the output is YAML")
    };
    assert_eq!(parse(&[]), yaml("deploy/monitoring/rules.yaml"));
    let base = "https://git.example.com/runbooks";
    expect_runbook_urls(&parse(&["--runbook-base-url", base]), base);
    let object = parse(&["--prometheus-rule", "--runbook-base-url", &format!("{base}/")]);
    expect_runbook_urls(&object["spec"], base);
    for invalid in ["git.example.com/runbooks", "mailto:a@example.com", "https://example.com/?a"] {
        assert_eq!(alerts(&["--runbook-base-url", invalid]).status.code(), Some(2), "{invalid}");
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn the_chart_builds_runbook_urls_from_a_base() {
    let Some(helm) = tools::helm() else { return };
    let render = |base: &str| {
        let args = "template reprieve charts/reprieve -n reprieve-system -s templates/monitoring.yaml \
             --set store.url=s3://bucket,prometheusRule.enabled=true --set";
        let mut command = Command::new(&helm);
        command.args(args.split(' ')).arg(format!("prometheusRule.runbookBaseUrl={base}"));
        command.current_dir(root()).output().expect("Helm starts")
    };
    for (value, base) in
        [("", "docs/runbooks"), ("https://example.com/r/", "https://example.com/r")]
    {
        let object: Value = serde_saphyr::from_slice(&render(value).stdout).expect("YAML");
        assert_eq!(
            object["metadata"]["annotations"]["argocd.argoproj.io/sync-options"],
            "Delete=false"
        );
        expect_runbook_urls(&object["spec"], base);
    }
    assert!(!render("example.com/r").status.success());
}
