//! Tells a Pod that is starting from one that fails. Pure.

use serde::Deserialize;
use serde_json::Value;

use super::symptom::Symptom;
use crate::cluster::objects::request_path::items;
use crate::kinds::Time;

/// A new Pod or workload may take this long until its containers run.
pub const START_SECONDS: i64 = 120;
/// A running container may take this long to get ready, beyond what its probes allow.
const READY_SECONDS: i64 = 20;
/// A Pod that has crashed this soon after its creation has never worked.
const YOUNG_SECONDS: i64 = 600;

const NO_IMAGE: [&str; 4] =
    ["ErrImageNeverPull", "ErrImagePull", "ImagePullBackOff", "InvalidImageName"];
const NO_START: [&str; 4] =
    ["CrashLoopBackOff", "CreateContainerConfigError", "CreateContainerError", "RunContainerError"];
/// With these words, the scheduler waits for a new node, the end of a drain or a volume.
const NO_ROOM_YET: [&str; 6] = [
    "Insufficient",
    "Too many pods",
    "no nodes available",
    "persistentvolumeclaim",
    "unbound immediate",
    "were unschedulable",
];
/// The API server refuses a Pod with these words because of a ResourceQuota or a LimitRange.
const LIMITS: [&str; 3] = ["quota", " per Container", " per Pod"];

/// Why a workload or a Pod will not get ready by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub symptom: Symptom,
    /// A predicate that follows the name of the workload.
    pub why: String,
    pub since: Option<Time>,
}

/// The state of a Pod that is not ready.
#[derive(Clone, Debug)]
pub struct Start {
    failure: Failure,
    /// Whether that failure is certain already.
    is_certain: bool,
    /// When the Pod should have been ready.
    deadline: Option<Time>,
}

fn time_of(value: &Value) -> Option<Time> {
    Time::deserialize(value).ok()
}

fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    items(&object["status"]["conditions"]).find(|it| it["type"] == type_).unwrap_or(&Value::Null)
}

/// Returns how long the probes of a container let it take.
fn allowance(container: &Value) -> i64 {
    let number = |probe: &str, field: &str| container[probe][field].as_i64().unwrap_or(0);
    let attempts = number("startupProbe", "failureThreshold");

    number("startupProbe", "initialDelaySeconds")
        + number("startupProbe", "periodSeconds").saturating_mul(attempts)
        + number("readinessProbe", "initialDelaySeconds")
        + number("readinessProbe", "periodSeconds")
}

impl Start {
    pub fn of(pod: &Value) -> Self {
        let created = time_of(&pod["metadata"]["creationTimestamp"]);
        let status = &pod["status"];
        let containers =
            items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"]));
        let unready = containers.filter(|it| it["ready"] != true);
        let waits_for = |container: &Value, reasons: &[&str]| {
            reasons.iter().any(|reason| container["state"]["waiting"]["reason"] == *reason)
        };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();

        let changed = time_of(&condition(pod, "Ready")["lastTransitionTime"]);
        let has_worked = changed > created.map(|it| it.plus_seconds(YOUNG_SECONDS));
        let since = if has_worked { changed } else { created };
        let certain = |symptom, why| Self {
            failure: Failure { symptom, why, since },
            is_certain: true,
            deadline: None,
        };

        if let Some(container) = unready.clone().find(|it| waits_for(it, &NO_IMAGE)) {
            let why = format!("cannot pull the image {}", text(&container["image"]));
            return certain(Symptom::NoImage, why);
        }
        let keeps_failing =
            |it: &&Value| waits_for(it, &NO_START) || it["restartCount"].as_i64() > Some(1);
        if let Some(container) = unready.clone().find(keeps_failing) {
            let why = format!("cannot keep its container {} running", text(&container["name"]));
            return certain(Symptom::Failing, why);
        }

        let latest_start = created.map(|it| it.plus_seconds(START_SECONDS));
        let scheduled = condition(pod, "PodScheduled");
        if scheduled["reason"] == "Unschedulable" {
            let message = text(&scheduled["message"]);
            let cause = message.split(". ").next().unwrap_or_default();
            return Self {
                is_certain: !NO_ROOM_YET.iter().any(|words| message.contains(words)),
                deadline: latest_start,
                ..certain(Symptom::Unscheduled, format!("has no node for its Pod: {cause}"))
            };
        }

        let running = items(&status["containerStatuses"]);
        let started = running.filter_map(|it| time_of(&it["state"]["running"]["startedAt"])).max();
        let allowed = items(&pod["spec"]["containers"]).map(allowance).max().unwrap_or(0);
        let latest_ready = started.map(|it| it.plus_seconds(allowed + READY_SECONDS));
        // A Pod that has passed its probes has worked, however young it is.
        let since = if started.is_some() && changed > started { changed } else { since };
        Self {
            failure: Failure {
                symptom: Symptom::Failing,
                why: "has no ready Pod".to_owned(),
                since,
            },
            is_certain: false,
            deadline: latest_ready.or(latest_start),
        }
    }

    pub fn certain_failure(&self) -> Option<&Failure> {
        self.is_certain.then_some(&self.failure)
    }

    pub fn failure_at(&self, now: Time) -> Option<&Failure> {
        (self.is_certain || self.deadline < Some(now)).then_some(&self.failure)
    }
}

/// Returns what a Deployment says about its own Pods.
pub fn failure_of(workload: &Value) -> Option<Failure> {
    let refusal = condition(workload, "ReplicaFailure");
    if refusal["status"] == "True" {
        let message = refusal["message"].as_str().unwrap_or_default();
        // The part before this has the random name of a Pod.
        let cause = message.split_once(" is forbidden: ").map_or(message, |it| it.1);
        return Some(Failure {
            symptom: Symptom::Refused { by_limit: LIMITS.iter().any(|it| cause.contains(it)) },
            why: format!("cannot create a Pod: {cause}"),
            since: time_of(&refusal["lastTransitionTime"]),
        });
    }

    let progress = condition(workload, "Progressing");
    let seconds = workload["spec"]["progressDeadlineSeconds"].as_i64().unwrap_or(0);
    (progress["reason"] == "ProgressDeadlineExceeded").then(|| Failure {
        symptom: Symptom::Failing,
        why: "has not finished its rollout in time".to_owned(),
        since: time_of(&progress["lastTransitionTime"]).map(|it| it.plus_seconds(-seconds)),
    })
}
