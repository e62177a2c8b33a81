//! Checks that run after every step that ends a Restore or a DeletionRequest. The wait helpers call
//! them, so a later step cannot repair a fault before a test notices it.
//!
//! 1. No Site is in a transitional state without an open operation ([`sites`]).
//! 2. Every Backup that reports `Verified` can be read ([`backups`]).
//! 3. Every archived object of a restored Site is accounted for ([`objects`]).
//! 4. No operator log contains a panic ([`logs`]).
//!
//! They act as the sandbox's administrator and use none of the operator's code. A check that cannot
//! be evaluated prints the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use reprieve::sandbox::skipped;
use serde_json::Value;

use crate::support::user::{Detail, Session, WAIT_TIMEOUT};

pub mod archive;
mod backups;
pub mod keys;
pub mod logs;
mod objects;
mod operator;
pub mod plans;
mod restores;
mod sites;
#[cfg(test)]
mod tests;

pub use backups::{UnnoticedDamage, unnoticed_damage};
use keys::Keys;
use objects::{LiveObjects, RestoredSite};
use operator::Operator;
pub use operator::{runs_in_process, runs_on_node};

/// The time that controllers get to catch up. It is shorter than their periodic reconciles, which would
/// hide a missed update.
pub const GRACE: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(200);
const ADMIN_KUBECONFIG: &str = "kubeconfigs/admin.kubeconfig";
const GROUP: &str = "reprieve.dev";

/// The UIDs of the Restores and requests whose end has been checked.
static CHECKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Violations by subject, for example `Site acme`.
type Findings = BTreeMap<String, String>;
/// The reasons why checks were not evaluated.
type Skipped = BTreeSet<String>;

/// Whether an operator is running in the sandbox with this directory.
pub fn has_operator(sandbox: &Path) -> bool {
    Operator::find(sandbox).is_ok()
}

/// Runs the checks if `seen` is, or lists, an ended Restore or request that has not been checked yet.
/// `path` is any path inside the sandbox's directory.
#[track_caller]
pub fn after(path: &Path, seen: &Value) {
    if let Some(run) = Run::for_ended(path, seen, GRACE) {
        run.complete();
    }
}

/// Like [`after`], for tests that inject faults. Controllers get more time because they back off. It does
/// not block the task, because the test may have to restart the operator while the checks wait.
pub async fn after_faults(path: &Path, seen: &Value) {
    let Some(mut run) = Run::for_ended(path, seen, WAIT_TIMEOUT) else { return };
    loop {
        let round = tokio::task::spawn_blocking(move || (run.poll(), run));
        let (outcome, returned) = round.await.expect("the checks do not panic");
        run = returned;
        match outcome {
            Some(outcome) => return run.report(outcome),
            None => tokio::time::sleep(RETRY).await,
        }
    }
}

/// Runs the checks if a command such as `kubectl wait` or the plugin has ended a Restore or a request.
/// It does nothing if `path`, usually the command's kubeconfig, is outside of every sandbox.
#[track_caller]
pub fn after_command(path: &Path) {
    let Some(cluster) = Cluster::at(path) else { return };
    match cluster.operations() {
        Ok(all) => after(path, &serde_json::json!({ "items": all })),
        Err(error) => skipped(&format!("checks after a command: {error}")),
    }
}

/// Runs checks 1, 2 and 4 although no operation has ended.
#[track_caller]
pub fn now(path: &Path) {
    Run::new(Cluster::at(path).expect("a path inside a sandbox"), vec![], GRACE).complete();
}

/// Runs check 4 alone, for the end of a test.
#[track_caller]
pub fn expect_no_panic(path: &Path) {
    let cluster = Cluster::at(path).expect("a path inside a sandbox");
    let panics = logs::check(&cluster.dir);
    assert!(panics.is_empty(), "{}", describe(&panics));
}

/// The age identities of the sandbox's operator, with any signature accepted. There are none if no operator
/// is running.
pub fn identities(path: &Path) -> Keys {
    let operator = Cluster::at(path).and_then(|cluster| Operator::find(&cluster.dir).ok());
    operator.map(|operator| operator.keys.without_signatures()).unwrap_or_default()
}

/// The administrator's view of one sandbox.
struct Cluster {
    dir: PathBuf,
}

impl Cluster {
    fn at(path: &Path) -> Option<Self> {
        let dir = path.ancestors().find(|dir| dir.join(ADMIN_KUBECONFIG).is_file())?;
        Some(Self { dir: dir.to_owned() })
    }

    fn list(
        &self,
        group: &str,
        kind: &str,
        namespace: Option<&str>,
        detail: Detail,
    ) -> Result<Vec<Value>, String> {
        let kubeconfig = self.dir.join(ADMIN_KUBECONFIG);
        let listed =
            Session::for_kubeconfig(&kubeconfig)?.list(&kubeconfig, group, kind, namespace, detail);
        listed.map_err(|error| format!("cannot list the kind {kind}: {error}"))
    }

    /// Lists one of Reprieve's kinds.
    fn own(&self, kind: &str) -> Result<Vec<Value>, String> {
        self.list(GROUP, kind, None, Detail::Full)
    }

    fn operations(&self) -> Result<Vec<Value>, String> {
        Ok([self.own("Restore")?, self.own("DeletionRequest")?].concat())
    }
}

/// One run of the checks. It repeats them until every violation has cleared or the grace period is over.
struct Run {
    cluster: Cluster,
    ended: Vec<Value>,
    started: Instant,
    grace: Duration,
    /// The Sites for check 3, resolved in the first round.
    restored: Option<Vec<RestoredSite>>,
    /// The violations that every round has found so far.
    pending: Option<Findings>,
    skipped: Skipped,
}

impl Run {
    fn new(cluster: Cluster, ended: Vec<Value>, grace: Duration) -> Self {
        let (started, skipped) = (Instant::now(), Skipped::new());
        Self { cluster, ended, started, grace, restored: None, pending: None, skipped }
    }

    fn for_ended(path: &Path, seen: &Value, grace: Duration) -> Option<Self> {
        let ended = unchecked(seen, &CHECKED.lock());
        if ended.is_empty() {
            return None;
        }
        Some(Self::new(Cluster::at(path).expect("a path inside a sandbox"), ended, grace))
    }

    #[track_caller]
    fn complete(mut self) {
        loop {
            match self.poll() {
                Some(outcome) => return self.report(outcome),
                None => std::thread::sleep(RETRY),
            }
        }
    }

    /// Runs one round. Returns `None` if another round is needed.
    fn poll(&mut self) -> Option<Result<(), String>> {
        let panics = logs::check(&self.cluster.dir);
        if !panics.is_empty() {
            return Some(Err(describe(&panics)));
        }
        let overdue = self.started.elapsed() > self.grace;
        let problem = match self.evaluate() {
            Ok(found) => {
                let pending = persistent(self.pending.as_ref(), found);
                if pending.is_empty() {
                    return Some(Ok(()));
                }
                describe(self.pending.insert(pending))
            }
            Err(error) => error,
        };
        overdue.then(|| Err(format!("after {:?}:\n{problem}", self.grace)))
    }

    fn evaluate(&mut self) -> Result<Findings, String> {
        let operator = match Operator::find(&self.cluster.dir) {
            Ok(operator) => operator,
            Err(reason) => {
                self.skipped.insert(format!("checks 1 to 3: {reason}"));
                return Ok(Findings::new());
            }
        };
        let mut all_sites = self.cluster.own("Site")?;
        if !operator.has_site_controller {
            self.skipped.insert("check 1 of status.state: no Site controller is running".into());
            all_sites.iter_mut().for_each(|site| site["status"]["state"] = Value::Null);
        }
        let mut found = sites::check(&all_sites, &[]);
        if !found.is_empty() {
            found = sites::check(&all_sites, &self.cluster.operations()?);
        }
        match operator.store() {
            Ok(store) => {
                let all = self.cluster.own("Backup")?;
                found.extend(backups::check(&all, store, &operator.keys, &mut self.skipped));
                found.extend(self.check_objects(&all_sites, store, &operator.keys)?);
            }
            Err(reason) => {
                self.skipped.insert(format!("checks 2 and 3: {reason}"));
            }
        }
        Ok(found)
    }

    fn check_objects(
        &mut self,
        all_sites: &[Value],
        store: &Path,
        keys: &Keys,
    ) -> Result<Findings, String> {
        let cluster = &self.cluster;
        if self.restored.is_none() {
            let own = |kind: &str| cluster.own(kind);
            let sources = restores::Sources { sites: all_sites, own: &own, store, keys };
            let mut restored = vec![];
            for restore in self.ended.iter().filter(|ended| ended["kind"] == "Restore") {
                match restores::why_not_checked(restore, Utc::now(), self.grace) {
                    Some(reason) => {
                        self.skipped
                            .insert(format!("check 3 of Restore {}: {reason}", name(restore)));
                    }
                    None => restored.extend(restores::verified_sites(restore, &sources)?),
                }
            }
            self.restored = Some(restored);
        }
        let list = |group: &str, kind: &str, namespace: Option<&str>| {
            cluster.list(group, kind, namespace, Detail::Metadata)
        };
        let mut found = Findings::new();
        for site in self.restored.iter().flatten() {
            let subject = site.subject();
            // Another thread may have checked its own Restore meanwhile, and gone on to delete objects.
            if CHECKED.lock().contains(site.restore_uid())
                || self.pending.as_ref().is_some_and(|pending| !pending.contains_key(&subject))
            {
                continue;
            }
            let missing = site.unaccounted(&mut LiveObjects::new(&list), &mut self.skipped)?;
            if !missing.is_empty() {
                let missing = missing.join(", ");
                found.insert(subject, format!("archived but not accounted for: {missing}"));
            }
        }
        Ok(found)
    }

    #[track_caller]
    fn report(&self, outcome: Result<(), String>) {
        for reason in &self.skipped {
            // `.ci/allowed-skips` allows some reasons only for single tests.
            skipped(&format!(
                "{reason} (in {})",
                std::thread::current().name().unwrap_or("a thread")
            ));
        }
        if let Err(problem) = outcome {
            let ended = self
                .ended
                .iter()
                .map(|operation| format!("{} {}", text(&operation["kind"]), name(operation)));
            panic!("the checks failed (ended: {:?}) {problem}", ended.collect::<Vec<_>>());
        }
        CHECKED.lock().extend(self.ended.iter().map(|operation| uid(operation).to_owned()));
    }
}

/// The ended Restores and requests in an object or a list whose UIDs are not in `checked`.
fn unchecked(seen: &Value, checked: &BTreeSet<String>) -> Vec<Value> {
    let all = seen["items"].as_array().map_or(std::slice::from_ref(seen), Vec::as_slice);
    all.iter()
        .filter(|operation| has_ended(operation) && !checked.contains(uid(operation)))
        .cloned()
        .collect()
}

/// Keeps the violations that every earlier round found too. Other operations may run at the same time, so
/// there may be no round in which all Sites are up to date.
fn persistent(earlier: Option<&Findings>, mut found: Findings) -> Findings {
    found.retain(|subject, _| earlier.is_none_or(|earlier| earlier.contains_key(subject)));
    found
}

fn has_ended(operation: &Value) -> bool {
    let status = &operation["status"];
    match text(&operation["kind"]) {
        "Restore" => status["completionTime"].is_string(),
        "DeletionRequest" => {
            ["Completed", "Refused", "Expired", "Cancelled"].contains(&text(&status["state"]))
        }
        _ => false,
    }
}

fn describe(findings: &Findings) -> String {
    let lines = findings.iter().map(|(subject, problem)| format!("{subject}: {problem}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// The string, or an empty one for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of an array, or none for any other value.
pub fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn time(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}
