//! Builds the Job for a hook, and interprets the status of a live Job and its Pods. Pure functions.

use serde_json::{Value, json};

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{Hook, HookState, names};

/// TTL of a finished Job after its result is recorded: one day.
pub const RECORDED_TTL_SECONDS: i64 = 86_400;
/// TTL of a finished Job until its result is recorded: 30 days. The operator may be down when the
/// Job finishes, and must still be able to read the result.
const UNRECORDED_TTL_SECONDS: i64 = 30 * 86_400;

/// Returns the name of a hook's Job. The name is stable across restarts and unique for each backup
/// or restore. `subject` is the same as in [`job`].
pub fn name(hook: &str, subject: &str) -> String {
    let digest = digest_of(format!("{subject}/{hook}").as_bytes());
    format!("hook-{}-{hook}", digest.get(7..17).unwrap_or_default())
}

/// Builds a hook's Job in a suspended state. `subject` identifies the backup or restore, including
/// its UID. Every container gets the variables in `env`, unless its template sets them.
pub fn job(hook: &Hook, namespace: &str, subject: &str, env: &[(&str, String)]) -> Value {
    let metadata = hook.template.metadata.clone().unwrap_or_default();
    let mut labels = json!(metadata.labels.unwrap_or_default());
    labels[names::LABEL_HOOK] = json!(hook.name);
    let mut annotations = json!(metadata.annotations.unwrap_or_default());
    annotations[names::ANNOTATION_HOOK_OF] = json!(subject);
    let mut spec = hook.template.spec.clone();
    if spec.is_object() {
        let deadline = spec["activeDeadlineSeconds"].as_i64().unwrap_or(i64::MAX);
        spec["activeDeadlineSeconds"] = json!(deadline.min(hook.timeout_seconds));
        spec["suspend"] = json!(true);
        spec["ttlSecondsAfterFinished"] = json!(UNRECORDED_TTL_SECONDS);
        if spec["backoffLimit"].is_null() {
            spec["backoffLimit"] = json!(0);
        }
        let pods = &mut spec["template"]["spec"];
        if pods.is_object() && pods["serviceAccountName"].is_null() {
            pods["serviceAccountName"] = json!(names::APP_ACCOUNT);
        }
        add_env(pods, env);
    }
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "name": name(&hook.name, subject), "namespace": namespace,
            "labels": labels, "annotations": annotations,
        },
        "spec": spec,
    })
}

fn add_env(pod: &mut Value, env: &[(&str, String)]) {
    for list in ["initContainers", "containers"] {
        let containers = pod.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        // Skip malformed containers. The API server reports them.
        let valid =
            containers.filter(|it| it.is_object() && (it["env"].is_array() || it["env"].is_null()));
        for container in valid.filter(|_| !env.is_empty()) {
            let own = container["env"].as_array().cloned().unwrap_or_default();
            let unset = env.iter().filter(|(name, _)| own.iter().all(|it| it["name"] != *name));
            // Ours come first, so that the template's variables can refer to them.
            let ours = unset.map(|(name, value)| json!({ "name": name, "value": value }));
            container["env"] = ours.chain(own.iter().cloned()).collect();
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveJob {
    pub uid: String,
    /// The backup or restore that the Job's annotation names.
    pub subject: Option<String>,
    pub suspended: bool,
    pub end: Option<JobResult>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult {
    pub succeeded: bool,
    pub reason: String,
    pub message: String,
}

impl JobResult {
    pub fn state(&self) -> HookState {
        match (self.succeeded, self.reason.as_str()) {
            (true, _) => HookState::Succeeded,
            (false, "DeadlineExceeded") => HookState::TimedOut,
            (false, _) => HookState::Failed,
        }
    }
}

pub fn describe(end: &JobResult) -> String {
    match end.succeeded {
        true => "the Job completed".to_owned(),
        false => format!("the Job failed: {}: {}", end.reason, end.message),
    }
}

pub fn read(live: &Value) -> LiveJob {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let condition = |type_: &str| {
        let all = live["status"]["conditions"].as_array();
        all.into_iter().flatten().find(|c| c["type"] == type_ && c["status"] == "True")
    };
    let end = |succeeded: bool, c: &Value| JobResult {
        succeeded,
        reason: text(&c["reason"]),
        message: text(&c["message"]),
    };
    LiveJob {
        uid: text(&live["metadata"]["uid"]),
        subject: live["metadata"]["annotations"][names::ANNOTATION_HOOK_OF]
            .as_str()
            .map(str::to_owned),
        suspended: live["spec"]["suspend"] == true,
        end: condition("Complete")
            .map(|c| end(true, c))
            .or_else(|| condition("Failed").map(|c| end(false, c))),
    }
}

/// Describes why the Job's last Pod is stuck or has failed. Omits container output, which may
/// contain secrets.
pub fn pod_problem(pods: &[Value]) -> Option<String> {
    let pod = pods.last()?;
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let all = ["initContainerStatuses", "containerStatuses"];
    let mut all = all.iter().filter_map(|key| pod["status"][key].as_array()).flatten();
    let container_problem = all.find_map(|container| {
        let (container_name, state) = (container["name"].as_str()?, &container["state"]);
        let code = state["terminated"]["exitCode"].as_i64().filter(|code| *code != 0);
        if let Some(code) = code {
            return Some(format!(
                "container {container_name} of Pod {name} exited with code {code}"
            ));
        }
        let usual = ["ContainerCreating", "PodInitializing"];
        let reason = state["waiting"]["reason"].as_str().filter(|why| !usual.contains(why))?;
        Some(format!("container {container_name} of Pod {name} is waiting: {reason}"))
    });
    let conditions = pod["status"]["conditions"].as_array();
    let unscheduled = || {
        let mut all = conditions.into_iter().flatten();
        let condition = all.find(|c| c["type"] == "PodScheduled" && c["status"] == "False")?;
        let why = condition["message"].as_str().unwrap_or_default();
        pod["spec"]["nodeName"].is_null().then(|| format!("the Pod could not be scheduled: {why}"))
    };
    container_problem.or_else(unscheduled)
}

/// Describes a Job whose Pods report no problem.
pub fn pod_summary(pods: &[Value]) -> String {
    match pods.last() {
        None => "the Job has no Pod; check the Job's events".to_owned(),
        Some(pod) => {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let phase = pod["status"]["phase"].as_str().unwrap_or("Unknown");
            format!("Pod {name} is {phase}")
        }
    }
}
