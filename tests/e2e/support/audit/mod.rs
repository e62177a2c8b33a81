//! Checks the invariants I1 to I7 and I9 against the API server's audit log, the recorded
//! Alertmanager responses and the store. It uses neither the operator's code nor its gate
//! conditions.
//!
//! For each DELETE by the operator, it finds the request that planned that UID and checks the state
//! at that time. A plan is trusted only if users have approved its digest.
#![allow(dead_code, reason = "each test binary uses only some of the helpers")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use chrono::{DateTime, TimeDelta, Utc};
use reprieve::kinds::{condition_reasons, crds};
use reprieve::sandbox::audit::AuditLog;
use reprieve::sandbox::{AuditRecord, Sandbox};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

pub mod alerts;
mod archives;
mod first_delete;
#[cfg(test)]
mod tests;
mod volumes;

use alerts::AlertResponse;
use archives::Archive;

const OPERATOR: &str = "system:serviceaccount:reprieve-system:reprieve";
const NAMESPACE_CONTROLLER: &str = "system:serviceaccount:kube-system:namespace-controller";

/// Panics if any deletion in this cluster violated an invariant. Returns the number of purged
/// entities.
pub fn expect_invariants(sandbox: &Sandbox) -> usize {
    expect_invariants_except(sandbox, &[])
}

/// Like [`expect_invariants`], for a test that removes the guard and deletes objects as the
/// administrator. `by_admin` lists them as `resource/namespace/name`, and each must have been
/// deleted.
pub fn expect_invariants_except(sandbox: &Sandbox, by_admin: &[&str]) -> usize {
    let mut report = check_sandbox(sandbox, TimeDelta::zero());
    for what in by_admin {
        let (count, expected) = (report.violations.len(), format!("I9: admin deleted {what}"));
        report.violations.retain(|violation| *violation != expected);
        assert!(
            report.violations.len() < count,
            "the audit log does not show that admin deleted {what}"
        );
    }
    expect_no_violations(report)
}

/// Like [`expect_invariants`], for a test that has run housekeeping with the clocks `ahead`.
pub fn expect_invariants_ahead(sandbox: &Sandbox, ahead: TimeDelta) -> usize {
    expect_no_violations(check_sandbox(sandbox, ahead))
}

/// Like [`expect_invariants`], for the sandbox of another process in this directory.
pub fn expect_invariants_in(dir: &Path) -> usize {
    let log = AuditLog::open(&dir.join("audit/audit.log"));
    expect_no_violations(check_log(log, &dir.join("store"), TimeDelta::zero()))
}

fn check_sandbox(sandbox: &Sandbox, ahead: TimeDelta) -> Report {
    crate::support::checks::expect_no_panic(sandbox.dir());
    check_log(sandbox.audit(), &sandbox.store_dir(), ahead)
}

fn check_log(mut log: AuditLog, store: &Path, ahead: TimeDelta) -> Report {
    let records = log.read().expect("read the audit log");
    check(&records, &alerts::recorded(), &Archive::all(store), ahead)
}

fn expect_no_violations(report: Report) -> usize {
    assert!(
        report.violations.is_empty(),
        "the audit log shows invariant violations: {:#?}",
        report.violations
    );
    let Report { deletes, purged, .. } = report;
    eprintln!("         audit log: {deletes} deletes, {purged} entities purged, I1 to I7 hold");
    purged
}

/// The result of checking an audit log.
#[derive(Debug, Default)]
pub struct Report {
    /// One message for each invariant violation.
    pub violations: Vec<String>,
    /// The number of the operator's DELETEs that need a request.
    pub deletes: usize,
    /// The number of entities whose purge has started.
    pub purged: usize,
}

/// The state of each object after each write, from the API server's responses.
type History<'a> = BTreeMap<String, Vec<(DateTime<Utc>, &'a Value)>>;

/// The time of each entity's first DELETE, and its kind, by UID.
type FirstDeletes = BTreeMap<String, (DateTime<Utc>, String)>;

/// The inputs of the checks, with the audit records indexed.
struct Log<'a> {
    records: &'a [AuditRecord],
    /// The successful writes to Reprieve's kinds.
    writes: Vec<&'a AuditRecord>,
    /// DeletionRequests, by UID.
    requests: History<'a>,
    /// Backups, by name.
    backups: History<'a>,
    /// DeletionPolicies, by name.
    policies: History<'a>,
    alert_responses: &'a [AlertResponse],
    archives: &'a [Archive],
    /// How far the clocks were ahead when housekeeping checked retained volumes.
    ahead: TimeDelta,
}

/// A deletion that needs a request.
struct Delete<'a> {
    record: &'a AuditRecord,
    uid: &'a str,
}

/// Checks an audit log against the Alertmanager responses and the store. `ahead` is how far the
/// clocks were ahead when housekeeping checked retained volumes.
pub fn check(
    records: &[AuditRecord],
    alert_responses: &[AlertResponse],
    archives: &[Archive],
    ahead: TimeDelta,
) -> Report {
    let is_reprieve_write =
        |r: &&AuditRecord| r.group == "reprieve.dev" && r.is_write() && r.is_carried_out();
    let log = Log {
        records,
        writes: records.iter().filter(is_reprieve_write).collect(),
        alert_responses,
        archives,
        requests: histories(records, "deletionrequests", "/metadata/uid"),
        backups: histories(records, "backups", "/metadata/name"),
        policies: histories(records, "deletionpolicies", "/metadata/name"),
        ahead,
    };
    let mut report = Report::default();
    let mut first_deletes = FirstDeletes::new();
    for record in records.iter().filter(|r| r.is_delete() && r.is_carried_out()) {
        let what = format!("{}/{}/{}", record.resource, record.namespace, record.name);
        if ["persistentvolumes", "volumesnapshotcontents"].contains(&&*record.resource)
            && record.user.name == OPERATOR
        {
            report.violations.push(format!("I6: the operator deleted {what}"));
        }
        if !needs_request(record) {
            continue;
        }
        if record.user.name != OPERATOR {
            report.violations.push(format!("I9: {} deleted {what}", record.user.name));
            continue;
        }
        report.deletes += 1;
        let uid = record.request["preconditions"]["uid"].as_str().unwrap_or_default();
        let version = &record.request["preconditions"]["resourceVersion"];
        if uid.is_empty() || !version.is_string() {
            report.violations.push(format!(
                "I1: {what} was deleted without UID and resourceVersion preconditions"
            ));
        }
        if log.only_stops_a_pod(record) {
            continue;
        }
        let delete = Delete { record, uid };
        if record.request["propagationPolicy"] == "Orphan" {
            let violations = log.release(&delete).into_iter();
            report.violations.extend(violations.map(|violation| format!("{violation}: {what}")));
            continue;
        }
        let Some((request, entity)) = log.planned(&delete) else {
            report
                .violations
                .push(format!("I1: {what} ({uid}) was not in any plan when it was deleted"));
            continue;
        };
        let key = text(&entity["uid"]).to_owned();
        if !first_deletes.contains_key(&key) {
            let kind = text(&entity["kind"]).to_owned();
            let subject = format!("{kind} {}", text(&entity["name"]));
            let violations = log.first_delete(record.time, request, entity, &first_deletes);
            report
                .violations
                .extend(violations.into_iter().map(|violation| format!("{violation}: {subject}")));
            first_deletes.insert(key, (record.time, kind));
        }
    }
    report.purged = first_deletes.len();
    report.violations.extend(volumes::check(&log));
    report.violations.extend(unknown_reasons(&log));
    report
}

/// Finds conditions that the operator wrote with a reason that the reference does not list for
/// them.
fn unknown_reasons(log: &Log) -> BTreeSet<String> {
    let kinds: BTreeMap<String, String> =
        crds().into_iter().map(|crd| (crd.spec.names.plural, crd.spec.names.kind)).collect();
    let written = log.writes.iter().filter(|record| record.user.name == OPERATOR);
    let written = written.flat_map(|record| {
        let kind = &*kinds[&record.resource];
        elements(&record.request["status"]["conditions"]).map(move |condition| (kind, condition))
    });
    let unknown = written.filter_map(|(kind, condition)| {
        let (type_, reason) = (text(&condition["type"]), text(&condition["reason"]));
        let known = condition_reasons(kind, type_).iter().any(|known| known.as_str() == reason);
        (!known).then(|| {
            format!("{kind} {type_}={reason} is missing from src/kinds/condition_reasons.rs")
        })
    });
    unknown.collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn time(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Computes a digest in the format `sha256:<hex>`.
fn digest(text: &str) -> String {
    let hash = Sha256::digest(text);
    let digits: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{digits}")
}

fn histories<'a>(records: &'a [AuditRecord], resource: &str, key: &str) -> History<'a> {
    let mut by_key = History::new();
    let writes = records.iter().filter(|r| {
        r.resource == resource && r.is_carried_out() && r.is_write() && r.response.is_object()
    });
    for record in writes {
        if let Some(key) = record.response.pointer(key).and_then(Value::as_str) {
            by_key.entry(key.to_owned()).or_default().push((record.time, &record.response));
        }
    }
    for history in by_key.values_mut() {
        history.sort_by_key(|(time, _)| *time);
    }
    by_key
}

/// Whether a deletion needs a request. That applies to a Site, an App, a Site's namespace, and any
/// object that the operator deletes in such a namespace. It does not apply to a drill's scratch
/// namespaces.
fn needs_request(record: &AuditRecord) -> bool {
    let labels = &record.response["metadata"]["labels"];
    // The namespace controller empties a namespace whose deletion is checked separately.
    if record.user.name == NAMESPACE_CONTROLLER && record.verb == "deletecollection" {
        return false;
    }
    match (record.group.as_str(), record.resource.as_str()) {
        ("reprieve.dev", "sites" | "apps") => true,
        ("reprieve.dev", _) => false,
        ("", "namespaces") => labels["reprieve.dev/site"].is_string(),
        _ => record.user.name == OPERATOR && record.impersonated.is_some(),
    }
}

/// Returns the last state before `at`.
fn before<'a>(history: &[(DateTime<Utc>, &'a Value)], at: DateTime<Utc>) -> Option<&'a Value> {
    history.iter().rev().find(|(time, _)| *time < at).map(|(_, live)| *live)
}

impl<'a> Log<'a> {
    /// Whether a hold has deleted a Pod on a PVC that its controller will recreate, which purges nothing.
    fn only_stops_a_pod(&self, delete: &AuditRecord) -> bool {
        let pod = &delete.response;
        let requests = self.requests.values().filter_map(|of| before(of, delete.time));
        let held = requests.filter(|it| it["status"]["state"] == "Held");
        let mut namespaces = held
            .flat_map(|it| elements(&it["status"]["plan"]["entities"]))
            .flat_map(|it| elements(&it["namespaces"]));

        delete.resource == "pods"
            && elements(&pod["metadata"]["ownerReferences"]).any(|it| it["controller"] == true)
            && elements(&pod["spec"]["volumes"]).any(|it| it["persistentVolumeClaim"].is_object())
            && namespaces.any(|it| it["name"] == delete.namespace)
    }

    /// Returns the request that planned the deleted object, in its state at that time, and the
    /// plan's entity.
    fn planned(&self, delete: &Delete<'_>) -> Option<(&'a Value, &'a Value)> {
        let Delete { record, uid } = delete;
        let states = self.requests.values().filter_map(|of| before(of, record.time));
        let purging = states.filter(|live| live["status"]["state"] == "Purging");
        let mut entities = purging.flat_map(|live| {
            elements(&live["status"]["plan"]["entities"]).map(move |entity| (live, entity))
        });
        let of = |list: &Value| elements(list).any(|part| text(&part["uid"]) == *uid);
        let inside = |entity: &Value| {
            // The plan does not list the individual objects of a Site.
            let in_namespace =
                elements(&entity["namespaces"]).any(|n| text(&n["name"]) == record.namespace);
            record.impersonated.is_some()
                && entity["phase"] == "Purging"
                && in_namespace
                && (entity["kind"] == "Site" || self.has_applied(entity, delete))
        };
        entities.find(|(_, entity)| {
            text(&entity["uid"]) == *uid
                || of(&entity["apps"])
                || entity["kind"] == "Site" && of(&entity["namespaces"])
                || inside(entity)
        })
    }

    /// Whether the App applied the deleted object, according to the writes to its status.
    fn has_applied(&self, app: &Value, delete: &Delete<'_>) -> bool {
        // Ignore the response code. A write whose response was lost may have succeeded, and a
        // rejected write also lists the App's objects.
        self.records.iter().any(|r| {
            r.resource == "apps"
                && r.subresource == "status"
                && r.namespace == delete.record.namespace
                && r.name == text(&app["name"])
                && elements(&r.request["status"]["objects"])
                    .any(|of| text(&of["uid"]) == delete.uid)
        })
    }
}
