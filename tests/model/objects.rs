//! Builds the model's objects: Sites with everything that a hold or a purge touches, requests,
//! policies and Alertmanager responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use reprieve::alerts::facts::{Alert, AlertResponse};
use reprieve::cluster::ObjectVersion;
use reprieve::deletion::facts::{PolicyFacts, SiteFacts};
use reprieve::hold::workload::{Claim, ClaimSnapshot, Disk, HeldKind, HeldObject};
use reprieve::kinds::{
    Alerts, App, Backup, DeletionPolicySpec, DeletionRequest, DeletionRequestStatus, Time, names,
};
use serde_json::{Value, json};

pub const SITES: [&str; 2] = ["a", "b"];
pub const REQUESTS: [&str; 2] = ["r0", "r1"];
/// Seconds per tick. This is more than the allowed clock difference (60), and less than the time
/// for which a purge ledger entry is fresh (120).
pub const TICK: i64 = 90;

pub fn at(seconds: i64) -> Time {
    chrono::DateTime::from_timestamp(1_650_000_000 + seconds, 0).expect("a time").into()
}

/// The location of an archive that has disappeared from the store. The operator never sees a difference.
pub const LOST: &str = "lost";

/// Whether the store has the archive of this Backup.
pub fn is_stored(backup: &Backup) -> bool {
    backup.status.as_ref().and_then(|s| s.location.as_deref()).is_some_and(|at| at != LOST)
}

fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("an object")
}

/// A Site with one namespace, one App, a Deployment with two replicas, and a PVC whose volume has
/// the reclaim policy Delete. `age` distinguishes Sites that were recreated under the same name.
pub fn site(index: usize, age: u8) -> SiteFacts {
    let name = SITES[index];
    let meta = |kind: &str| json!({ "name": name, "uid": format!("{kind}-{name}-{age}"), "resourceVersion": "1" });
    let mut site = json!({
        "apiVersion": names::API_VERSION, "kind": "Site", "metadata": meta("site"),
        "spec": { "id": format!("site-{name}"), "tenant": { "name": "Tenant" } },
    });
    site["metadata"]["finalizers"] = json!([names::FINALIZER]);
    let mut namespace = json!({ "metadata": meta("namespace") });
    namespace["metadata"]["labels"] = json!({ (names::LABEL_SITE): name });
    let held = |kind: &str, held_kind, namespace: Option<&str>, spec: Value| HeldObject {
        mounts: vec![],
        kind: held_kind,
        namespace: namespace.map(str::to_owned),
        precondition: object_version(kind, name, age),
        value: json!({ "kind": kind, "metadata": { "uid": format!("{kind}-{name}-{age}") }, "spec": spec }),
        synced_by: None,
        last_manager: None,
        claim_templates: vec![],
        scratch: false,
        owners: vec![],
        claim: None,
        claim_terminating: false,
        between_revisions: false,
        is_rollout_halted: false,
        site_id: None,
    };
    let volume = held(
        "PersistentVolume",
        HeldKind::Volume,
        None,
        json!({ "persistentVolumeReclaimPolicy": "Delete" }),
    );
    SiteFacts {
        apps: vec![app(index, "wiki", age)],
        claims: vec![Claim {
            name: format!("{name}/data"),
            precondition: object_version("claim", name, age),
            owners: vec![],
            disk: Disk::Volume(Box::new(volume)),
            snapshot: ClaimSnapshot::None,
            is_block: false,
        }],
        held: vec![held("Deployment", HeldKind::Deployment, Some(name), json!({ "replicas": 2 }))],
        pods: Some(vec![]),
        ..SiteFacts::of(from(site), vec![from(namespace)])
    }
}

fn object_version(kind: &str, name: &str, age: u8) -> ObjectVersion {
    ObjectVersion {
        name: name.to_owned(),
        uid: format!("{kind}-{name}-{age}"),
        resource_version: "1".to_owned(),
    }
}

pub fn app(index: usize, product: &str, age: u8) -> App {
    let site = SITES[index];
    from(json!({
        "apiVersion": names::API_VERSION, "kind": "App",
        "metadata": {
            "name": format!("{product}-{site}"), "namespace": site,
            "uid": format!("{product}-{site}-{age}"), "resourceVersion": "1",
            "finalizers": [names::FINALIZER],
        },
        "spec": { "id": format!("{product}-{site}"), "product": product, "manifests": [{}] },
    }))
}

/// A request by `rita` for these Sites, or for their Apps.
pub fn request(index: usize, sites: &[usize], apps: bool) -> DeletionRequest {
    let name = REQUESTS[index];
    let (kind, what) = if apps { ("App", "wiki") } else { ("Site", "site") };
    let ids: Vec<String> = sites.iter().map(|s| format!("{what}-{}", SITES[*s])).collect();
    from(json!({
        "apiVersion": names::API_VERSION, "kind": "DeletionRequest",
        "metadata": {
            "name": name, "uid": format!("uid-{name}"), "resourceVersion": "1", "generation": 1,
            "creationTimestamp": at(0),
            "annotations": { (names::ANNOTATION_REQUESTED_BY): "rita" },
        },
        "spec": { "target": { "kind": kind, "ids": ids }, "reason": "contract ended" },
    }))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Policy {
    Base,
    /// More approvals, a longer retention window and longer backup retention.
    Stricter,
    /// Recreated as a Development policy with fewer approvals, a shorter retention window and no
    /// Alertmanager.
    Weaker,
    /// Deleted, so the built-in policy applies.
    Deleted,
}

/// Returns a policy's spec, with durations that elapse in a few ticks. `base` has the scope's
/// overrides.
pub fn spec(policy: Policy, base: &Value) -> Option<DeletionPolicySpec> {
    let mut spec = json!({
        "environment": "Production",
        "retention": { "minimumSeconds": 100, "defaultSeconds": 120, "maximumSeconds": 1000 },
        "quorum": { "approvals": 2, "expiresAfterSeconds": 300 },
        "blastRadius": { "rolling": { "windowSeconds": 100, "maxEntities": 50, "maxPercent": 100 } },
        "waves": { "pauseSeconds": 60 },
        "alerts": { "alertmanager": { "url": "http://am:9093" } },
    });
    merge(&mut spec, base);
    match policy {
        Policy::Base => {}
        Policy::Stricter => merge(
            &mut spec,
            &json!({
                "retention": { "minimumSeconds": 200 }, "quorum": { "approvals": 3 },
                "backup": { "keepSeconds": 2_800_000 },
            }),
        ),
        Policy::Weaker => {
            let limits = json!({ "maxEntities": 100, "rolling": { "maxEntities": 1000, "maxPercent": 100 } });
            spec = json!({
                "environment": "Development", "quorum": { "approvals": 1 }, "blastRadius": limits,
                "retention": { "minimumSeconds": 10, "defaultSeconds": 10, "maximumSeconds": 1000 },
            });
        }
        Policy::Deleted => return None,
    }
    Some(from(spec))
}

pub fn policies(policy: Policy, base: &Value) -> BTreeMap<String, PolicyFacts> {
    let uid = if policy == Policy::Weaker { "weaker" } else { "policy" };
    let name = names::DEFAULT_POLICY.to_owned();
    let facts = |spec| PolicyFacts { name: name.clone(), uid: Some(uid.to_owned()), spec };
    match spec(policy, base) {
        Some(spec) => [(name.clone(), facts(spec))].into(),
        None => {
            let built_in = PolicyFacts { uid: None, ..facts(DeletionPolicySpec::built_in()) };
            [(name, built_in)].into()
        }
    }
}

/// The state of Alertmanager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AlertState {
    Clear,
    /// An alert is firing for the namespace of every Site.
    Fires,
    Down,
    /// Alertmanager responds, but has stopped receiving alerts.
    Stale,
}

/// Returns Alertmanager's response to a query at `queried_at` by the operator's clock and `time` by
/// its own.
pub fn alert_responses(
    source: AlertState,
    alerts: Option<&Alerts>,
    queried_at: i64,
    time: i64,
) -> Vec<(reprieve::kinds::Alertmanager, Arc<AlertResponse>)> {
    let Some(alerts) = alerts else { return vec![] };
    let alert = |name: &str, namespace: &str, updated| Alert {
        labels: [("alertname", name), ("namespace", namespace)]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into(),
        started: at(updated),
        updated: at(updated),
        inhibited: false,
    };
    let received = if source == AlertState::Stale { time - 1000 } else { time - 30 };
    let mut all = vec![alert("Watchdog", "", received)];
    if source == AlertState::Fires {
        all.extend(SITES.map(|site| alert("Missing", site, time - 30)));
    }
    let answer = match source {
        AlertState::Down => AlertResponse::Down("refused".to_owned()),
        AlertState::Clear | AlertState::Fires | AlertState::Stale => {
            let started = Ok(at(time - 1000));
            AlertResponse::Alerts {
                all,
                queried: at(queried_at),
                responded: Some(at(time)),
                started,
            }
        }
    };
    vec![(alerts.alertmanager.clone(), Arc::new(answer))]
}

/// Merges `with` into `into` recursively, overwriting existing values.
pub fn merge(into: &mut Value, with: &Value) {
    match (into, with) {
        (Value::Object(into), Value::Object(with)) => {
            for (key, value) in with {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, with) => into.clone_from(with),
    }
}

/// Applies a JSON merge patch, as the API server does.
pub fn patch(into: &mut Value, with: &Value) {
    let Value::Object(with) = with else {
        into.clone_from(with);
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (key, value) in with {
        if value.is_null() {
            into.as_object_mut().expect("an object").remove(key);
        } else {
            patch(&mut into[key], value);
        }
    }
}

/// Clears the status fields that no decision reads, such as messages and informational times. They
/// would only multiply the states.
pub fn normalize_status(status: &DeletionRequestStatus) -> DeletionRequestStatus {
    let mut status = status.clone();
    status.message = None;
    status.completion_time = None;
    status.approvals_required = None;
    status.conditions.retain(|c| c.type_ == "Succeeded");
    for condition in &mut status.conditions {
        condition.message = String::new();
        condition.last_transition_time = at(0);
    }
    for approval in &mut status.approvals {
        approval.time = at(0);
    }
    for rejection in &mut status.rejections {
        rejection.time = at(0);
    }
    if let Some(wave) = &mut status.wave {
        wave.start_time = at(0);
    }
    let open = status.state.is_none_or(|s| !s.holds() && !s.is_final());
    if let Some(plan) = &mut status.plan {
        if !open {
            plan.planned_time = Some(at(0));
        }
        for entity in &mut plan.entities {
            entity.purged_time = entity.purged_time.map(|_| at(0));
            entity.backup = None;
            entity.initial_backup = None;
        }
    }
    status
}
