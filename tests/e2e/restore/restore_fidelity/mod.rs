//! Checks that restored objects match the originals. Each file in `rows/` becomes a Site. It lists
//! objects, setup steps, and values that must be unchanged after the namespace is deleted and
//! restored. One Restore covers all rows.
//!
//! CI runs every fourth row, and `cargo test-all` runs all of them. To select rows:
//!
//! ```sh
//! FIDELITY_ROWS=mariadb,limits cargo test-all restored_objects_match
//! ```

mod cases;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::cluster::TestCluster;
use crate::support::user::{CommandResult, WAIT_TIMEOUT, all_steps, expect_condition};
use reprieve::kinds::names;
use serde::Deserialize;
use serde_json::{Value, json};

/// Number of rows to process concurrently.
const MAX_IN_FLIGHT: usize = 4;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    row: String,
    /// Whether the row includes CRDs.
    #[serde(default)]
    cluster: bool,
    #[serde(default)]
    wait: Vec<String>,
    #[serde(default)]
    after: Vec<String>,
    #[serde(default)]
    same: Vec<String>,
    /// Objects that must not be restored, such as those that their controller creates.
    #[serde(default)]
    gone: Vec<String>,
    #[serde(default)]
    notices: Vec<String>,
    #[serde(skip)]
    site: String,
    #[serde(skip)]
    objects: Vec<Value>,
}

fn rows() -> Vec<Row> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/restore/restore_fidelity/rows");
    let only = std::env::var("FIDELITY_ROWS").unwrap_or_default();
    let mut rows = vec![];
    for file in fs::read_dir(dir).expect("the rows") {
        let path = file.expect("a row").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name").to_owned();
        if !(only.is_empty() || only.split(',').any(|wanted| wanted == name)) {
            continue;
        }
        let text = fs::read_to_string(&path).expect("a row");
        let mut all: Vec<Value> =
            serde_saphyr::from_multiple(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
        let row = serde_json::from_value(all.remove(0));
        let row: Row = row.unwrap_or_else(|error| panic!("{name}: {error}"));
        rows.push(Row { site: name, objects: all, ..row });
    }
    rows.sort_by(|a, b| a.site.cmp(&b.site));
    if only.is_empty() && !all_steps() {
        rows = rows.into_iter().step_by(4).collect();
    }
    rows
}

/// Runs `work` on every row, `MAX_IN_FLIGHT` at a time.
fn with_each<T: Send>(rows: &[Row], work: impl Fn(&Row) -> T + Sync) -> Vec<T> {
    let mut results: Vec<Option<T>> = rows.iter().map(|_| None).collect();
    let next = std::sync::Mutex::new(rows.iter().zip(results.iter_mut()));
    std::thread::scope(|scope| {
        for _ in 0..MAX_IN_FLIGHT {
            scope.spawn(|| {
                loop {
                    let taken = next.lock().expect("the lock is not poisoned").next();
                    let Some((row, slot)) = taken else { return };
                    *slot = Some(work(row));
                }
            });
        }
    });
    results.into_iter().map(|results| results.expect("every row has a result")).collect()
}

impl Row {
    fn run(&self, stage: &TestCluster, line: &str) -> CommandResult {
        let mut args: Vec<&str> = line.split(' ').collect();
        args.extend(["-n", &self.site]);
        stage.admin.run(&args, "")
    }

    /// Returns kubectl's output for each entry of `same`.
    fn observe(&self, stage: &TestCluster) -> Vec<String> {
        let print = |line: &String| {
            let (what, path) = line.split_once(" {").expect("an object and a path");
            let path = format!("jsonpath={{{path}");
            let mut args = vec!["get"];
            args.extend(what.split(' '));
            args.extend(["-n", &self.site, "-o", &path]);
            let output = stage.admin.run(&args, "");
            if output.ok { output.out } else { output.err }
        };
        self.same.iter().map(print).collect()
    }

    fn set_up(&self, stage: &TestCluster) -> Vec<String> {
        for object in self.objects.iter().filter(|object| !is_crd(object)) {
            let args = ["create", "-n", &self.site, "-f", "-"];
            stage.admin.run(&args, &object.to_string()).expect_ok();
        }
        for wait in &self.wait {
            let (condition, what) = wait.rsplit_once(' ').expect("a condition and an object");
            self.run(stage, &format!("wait --for={condition} {what}")).expect_ok();
        }
        for line in &self.after {
            self.run(stage, line).expect_ok();
        }
        // Wait until the controllers have settled after the last step.
        let mut seen = self.observe(stage);
        loop {
            std::thread::sleep(Duration::from_secs(2));
            let now = self.observe(stage);
            if now == seen {
                return seen;
            }
            seen = now;
        }
    }

    /// Describes each difference from the original state.
    fn compare(&self, stage: &TestCluster, before: &[String], restore: &Value) -> Vec<String> {
        let start_time = Instant::now();
        let mut differences = loop {
            let now = self.observe(stage);
            let pairs = self.same.iter().zip(before.iter().zip(&now));
            let differences: Vec<String> = pairs
                .filter(|(_, (before, now))| before != now)
                .map(|(line, (before, now))| {
                    format!("{line}\n      before: {before}\n      after:  {now}")
                })
                .collect();
            if differences.is_empty() || start_time.elapsed() > WAIT_TIMEOUT {
                break differences;
            }
            std::thread::sleep(Duration::from_secs(1));
        };
        for what in &self.gone {
            let output = self.run(stage, &format!("get {what}"));
            if !output.err.contains("NotFound") {
                differences.push(format!("{what} must not be restored: {output:?}"));
            }
        }
        let entries = |field: &str| {
            let all = restore["status"][field].as_array().cloned().unwrap_or_default();
            all.into_iter().filter(|entry| entry["site"] == self.site).collect::<Vec<_>>()
        };
        let notices = json!(entries("notices")).to_string();
        for expected in self.notices.iter().filter(|expected| !notices.contains(*expected)) {
            differences.push(format!("no notice contains {expected:?}: {notices}"));
        }
        differences.extend(
            entries("failures").iter().map(|failure| format!("restore failure: {failure}")),
        );
        differences
    }
}

fn is_crd(object: &Value) -> bool {
    object["kind"] == "CustomResourceDefinition"
}

fn apply_crds(stage: &TestCluster, rows: &[Row]) {
    let all = rows.iter().filter(|row| row.cluster).flat_map(|row| &row.objects);
    let mut names = vec![];
    for definition in all.filter(|object| is_crd(object)) {
        stage
            .admin
            .run(&["apply", "--server-side", "-f", "-"], &definition.to_string())
            .expect_ok();
        names.push(format!("crd/{}", definition["metadata"]["name"].as_str().expect("a name")));
    }
    if !names.is_empty() {
        let wait = format!("wait --for=condition=Established {}", names.join(" "));
        stage.admin.kubectl(&wait).expect_ok();
    }
}

/// Creates a Site with one namespace of the same name.
fn create_site(stage: &TestCluster, name: &str) {
    let spec = json!({"id": format!("site-{name}"), "tenant": {"name": format!("{name} Ltd")}});
    let metadata = json!({ "name": name });
    let site = json!({"apiVersion": names::API_VERSION, "kind": "Site", "metadata": metadata, "spec": spec});
    stage.admin.create(&site).expect_ok();
}

fn back_up(stage: &TestCluster, sites: &[&str], number: usize) {
    for site in sites {
        let backup = json!({
            "apiVersion": names::API_VERSION, "kind": "Backup",
            "metadata": {"name": format!("{site}-{number}")}, "spec": {"siteRef": {"name": site}},
        });
        stage.admin.create(&backup).expect_ok();
    }
    for site in sites {
        let wait = format!("wait --for=condition=Verified bkp/{site}-{number}");
        stage.admin.kubectl(&wait).expect_ok();
    }
}

/// Deletes namespaces by briefly removing the binding of the guard's namespace policy.
pub fn delete_namespaces(stage: &TestCluster, namespaces: &[&str]) {
    let policy = reprieve::guard::policy::DELETE_NAMESPACES;
    stage.admin.kubectl(&format!("delete validatingadmissionpolicybinding {policy}")).expect_ok();
    let start_time = Instant::now();
    for namespace in namespaces {
        while !stage.admin.kubectl(&format!("delete namespace {namespace} --wait=false")).ok {
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "the guard still denies the deletion");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("deploy/admission/{policy}.yaml"));
    stage.admin.set_up(&fs::read_to_string(file).expect("the policy's file"));
}

fn restore(stage: &TestCluster, name: &str, spec: Value) -> Value {
    let metadata = json!({ "name": name });
    let restore = json!({"apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec});
    stage.admin.create(&restore).expect_ok();
    let has_ended = |live: &Value| !live["status"]["completionTime"].is_null();
    stage.admin.wait_until(&format!("rst {name}"), "a completion time", has_ended)
}

fn spec_for_sites(sites: &[&str]) -> Value {
    let ids: Vec<String> = sites.iter().map(|site| format!("site-{site}")).collect();
    json!({"source": {"sites": {"ids": ids}}})
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn restored_objects_match_the_originals() {
    let rows = rows();
    let Some(stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    apply_crds(&stage, &rows);
    let sites: Vec<&str> = rows.iter().map(|row| &*row.site).collect();
    sites.iter().for_each(|name| create_site(&stage, name));
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    let before = with_each(&rows, |row| row.set_up(&stage));
    step(&format!("set up {} Sites, one per row", rows.len()));
    back_up(&stage, &sites, 1);
    step("backed up");
    // The circuit breaker would freeze deletions in the fifth Site.
    let alert = r#"patch dpol default --type=merge -p {"spec":{"breaker":{"mode":"Alert"}}}"#;
    stage.admin.kubectl(alert).expect_ok();
    delete_namespaces(&stage, &sites);
    // A topic and a bucket come back without their content. No other row may lose data.
    let with_loss = ["rook-bucket", "strimzi"];
    let mut spec = spec_for_sites(&with_loss);
    spec["acceptDataLoss"] = json!(true);
    let emptied = restore(&stage, "emptied", spec);
    let others = Vec::from_iter(sites.iter().copied().filter(|it| !with_loss.contains(it)));
    let restored = restore(&stage, "back", spec_for_sites(&others));
    step("deleted and restored");
    let before: BTreeMap<&str, Vec<String>> = sites.iter().copied().zip(before).collect();
    let differences = with_each(&rows, |row| {
        let restore = if with_loss.contains(&&*row.site) { &emptied } else { &restored };
        row.compare(&stage, &before[&*row.site], restore)
    });
    let mut bad = 0;
    for (row, differences) in rows.iter().zip(differences) {
        bad += usize::from(!differences.is_empty());
        for differences in differences {
            eprintln!("  {} ({}): {differences}", row.site, row.row);
        }
    }
    step("compared");
    assert_eq!(bad, 0, "rows that differ: {}", restored["status"]);
    expect_condition(&emptied, "Succeeded", &["True Verified"]);
    expect_condition(&restored, "Succeeded", &["True Verified"]);
    let all = all_steps();
    if all {
        cases::all(&stage, &step);
    }
    let cases = if all { &["moved", "odd", "early"][..] } else { &[] };
    let lost = sites.iter().chain(cases).map(|name| format!("namespaces/{name}/{name}"));
    let lost: Vec<String> = lost.collect();
    let lost: Vec<&str> = lost.iter().map(|name| &**name).collect();
    let purged = crate::support::audit::expect_invariants_except(&stage.sandbox, &lost);
    assert_eq!(purged, usize::from(all), "purged");
    stage.sandbox.stop().expect("the sandbox stops");
}
