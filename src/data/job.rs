//! Builds the Job of a mover, and interprets a live one. Pure.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::mover::restic::VOLUME;
use super::queue::{MIN_MOVERS, Rank};
use super::report::{Cause, EXIT_PERMANENT, Failure, Report};
use super::search;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::hold_record::merge;
use crate::hooks::job::{pod_problem, read};
use crate::kinds::format::duration;
use crate::kinds::{HookState, Time, names};
use crate::snapshots::objects::{Owner, quantity};
use crate::store::{Placement, Repository};

/// The prefix of the names of a transfer's objects.
pub const PREFIX: &str = "reprieve-mover-";
/// Says which PVC or dump an object is for.
const SUBJECT: &str = "reprieve.dev/data-of";
/// A copy ends after this long even if it makes progress, so that its ticket expires.
const MAX_COPY_SECONDS: i64 = 7 * 86_400;
const STALL_FLAG: &str = "--stall-seconds=";
/// A mover gets this many further attempts after a transient failure.
const RETRIES: u32 = 2;
/// A restore needs these, and any other mover needs fewer.
pub const CAPABILITIES: [&str; 6] =
    ["DAC_OVERRIDE", "CHOWN", "FOWNER", "FSETID", "MKNOD", "SETFCAP"];

/// The settings of the movers' Pods, which the Helm chart provides.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MoverSettings {
    pub image: String,
    pub image_pull_policy: Option<String>,
    #[serde(default)]
    pub(super) image_pull_secrets: Value,
    #[serde(default)]
    node_selector: Map<String, Value>,
    #[serde(default)]
    pod_labels: Map<String, Value>,
    #[serde(default)]
    pod_annotations: Map<String, Value>,
    #[serde(default)]
    resources: Value,
    #[serde(default)]
    tolerations: Vec<Value>,
    priority_class_name: Option<String>,
    #[serde(default)]
    pub keep_last_snapshot: bool,
}

impl MoverSettings {
    pub(super) fn node_selector(&self) -> Map<String, Value> {
        let mut selector = self.node_selector.clone();
        selector.insert("kubernetes.io/os".to_owned(), json!("linux"));
        selector
    }

    /// The tenant's selector wins, because its Pod must be able to use the volume.
    pub(super) fn added_to(&self, placement: &Placement) -> Placement {
        let mut selector = self.node_selector();
        selector.extend(placement.node_selector.as_object().cloned().unwrap_or_default());
        let tolerations = [&self.tolerations[..], &placement.tolerations].concat();
        Placement { node_selector: selector.into(), tolerations, ..placement.clone() }
    }

    /// Builds a Job that asks for everything that a mover may need, for a dry run.
    pub fn example(&self) -> Value {
        let transfer = Transfer {
            owner: Owner::backup("example", "example"),
            subject: "example".to_owned(),
            repository: Repository::new("example", "example"),
            direction: Direction::Restore,
            timeout_seconds: 1,
            rank: Rank::default(),
        };
        transfer.job(self, &[], &Placement::default(), false)
    }

    /// Makes restic collect its garbage before the container reaches its memory limit.
    fn heap_limit(&self) -> String {
        let limit = self.resources["limits"]["memory"].as_str().and_then(quantity);
        limit.map_or("off".to_owned(), |bytes| format!("{:.0}", bytes * 0.8))
    }

    pub fn parse(text: &str) -> Result<Box<Self>, String> {
        serde_json::from_str(text).map_err(|error| {
            format!(r#"expected JSON such as {{"image":"reprieve:1.0"}}: {error}"#)
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Reads a volume and adds to the repository.
    Backup,
    /// Reads the repository and writes to a volume.
    Restore,
    /// Reads the repository, without a volume.
    Check,
    /// Empties a half-filled volume, without the repository.
    Clear,
    /// Mounts a volume and lists its root, without the repository.
    Mount,
    /// Reads the repositories that a file in its Secret names, without a volume.
    Search,
}

impl Direction {
    pub(super) fn uses_repository(self) -> bool {
        !matches!(self, Self::Clear | Self::Mount | Self::Search)
    }
}

/// One volume or dump on its way to or from the store.
#[derive(Clone, Debug)]
pub struct Transfer {
    pub owner: Owner,
    /// The tenant's PVC as `namespace/name`, or the name of a dump.
    pub subject: String,
    pub repository: Repository,
    pub direction: Direction,
    /// For a backup, only the time without progress counts.
    pub timeout_seconds: i64,
    pub rank: Rank,
}

impl Transfer {
    /// The name of the Job, its Secret and its PVC. It is the same after a restart.
    pub fn name(&self) -> String {
        let digest = digest_of(format!("{}/{}", self.owner.uid, self.subject).as_bytes());
        format!("{PREFIX}{}", &digest["sha256:".len()..][..24])
    }

    pub(super) fn deadline_seconds(&self) -> i64 {
        if self.direction == Direction::Backup { MAX_COPY_SECONDS } else { self.timeout_seconds }
    }

    /// Builds one of the transfer's objects, with these fields.
    pub(super) fn object(&self, api_version: &str, kind: &str, mut fields: Value) -> Value {
        let mut metadata = self.owner.marks(names::LABEL_MOVER);
        metadata["name"] = json!(self.name());
        metadata["annotations"][SUBJECT] = json!(self.subject);
        if kind != "PersistentVolume" {
            metadata["namespace"] = json!(names::DATA_NAMESPACE);
        }
        merge(
            &mut fields,
            json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata }),
        );
        fields
    }

    /// Whether the mover must wait until the operator has checked which volume its PVC has got.
    pub(super) fn needs_admission(&self, shared: bool) -> bool {
        matches!(self.direction, Direction::Backup | Direction::Restore) && !shared
    }

    /// Builds the Job. A PVC that is `shared` with the tenant is attached read-only. A clone is not,
    /// because the kubelet then could not give it the Pod's SELinux label.
    pub(super) fn job(
        &self,
        settings: &MoverSettings,
        args: &[String],
        placement: &Placement,
        shared: bool,
    ) -> Value {
        let name = self.name();
        let stall = (self.direction == Direction::Backup)
            .then(|| format!("{STALL_FLAG}{}", self.timeout_seconds));
        let capabilities: &[&str] = match self.direction {
            Direction::Backup | Direction::Mount => &["DAC_OVERRIDE"],
            Direction::Restore => &CAPABILITIES,
            Direction::Check | Direction::Search => &[],
            Direction::Clear => &["DAC_OVERRIDE", "FOWNER"],
        };
        let mut mounts = vec![json!({ "name": "tmp", "mountPath": "/tmp" })];
        let mut volumes = vec![json!({ "name": "tmp", "emptyDir": {} })];
        let secret = json!({ "name": name, "optional": !self.direction.uses_repository() });
        let mut variables = vec![json!({ "secretRef": secret })];
        if self.direction == Direction::Search {
            // It is too large for a variable.
            variables.clear();
            mounts.push(json!({ "name": "search", "mountPath": search::DIRECTORY }));
            volumes.push(json!({ "name": "search", "secret": { "secretName": name } }));
        } else if self.direction != Direction::Check {
            let read_only = matches!(self.direction, Direction::Backup | Direction::Mount);
            mounts.push(
                json!({ "name": VOLUME, "mountPath": format!("/{VOLUME}"), "readOnly": read_only }),
            );
            let claim = json!({ "claimName": name, "readOnly": shared });
            volumes.push(json!({ "name": VOLUME, "persistentVolumeClaim": claim }));
        }
        // The Pod cannot start without this volume. The Secret is created once the volume is checked.
        if self.needs_admission(shared) {
            mounts.push(
                json!({ "name": "admitted", "mountPath": "/tmp/admitted", "readOnly": true }),
            );
            let items = json!([{ "key": "RESTIC_REST_USERNAME", "path": "user" }]);
            volumes.push(
                json!({ "name": "admitted", "secret": { "secretName": name, "items": items } }),
            );
        }
        let labels = json!({ "app.kubernetes.io/name": "reprieve-mover" });
        let mut metadata =
            json!({ "labels": settings.pod_labels, "annotations": settings.pod_annotations });
        merge(&mut metadata["labels"], labels.clone());
        let placement = settings.added_to(placement);
        let container = json!({
            "name": "mover", "image": settings.image, "imagePullPolicy": settings.image_pull_policy,
            "args": (["move".to_owned()].iter().chain(args).chain(&stall).collect::<Vec<_>>()),
            "envFrom": variables,
            "env": [{ "name": "RESTIC_CACHE_DIR", "value": "/tmp/cache" }, { "name": "GOMEMLIMIT", "value": settings.heap_limit() }],
            "resources": settings.resources,
            "volumeMounts": mounts,
            "securityContext": {
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                "capabilities": { "drop": ["ALL"], "add": capabilities },
            },
        });
        let pod = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            // No `fsGroup`, which would change the owners and modes of the tenant's files.
            "securityContext": { "runAsUser": 0, "runAsGroup": 0, "seccompProfile": { "type": "RuntimeDefault" } },
            "imagePullSecrets": settings.image_pull_secrets,
            "priorityClassName": settings.priority_class_name,
            "nodeSelector": placement.node_selector,
            "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": placement.node_affinity } },
            "tolerations": placement.tolerations,
            // Karpenter treats this preference as a rule, and starts a node for each Pod beyond the skew.
            "topologySpreadConstraints": [{
                "maxSkew": MIN_MOVERS, "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": { "matchLabels": labels },
            }],
            "containers": [container], "volumes": volumes,
        });
        let spec = json!({
            "backoffLimit": RETRIES, "activeDeadlineSeconds": self.deadline_seconds(),
            "podFailurePolicy": { "rules": [
                { "action": "FailJob", "onExitCodes": { "operator": "In", "values": [EXIT_PERMANENT] } },
                { "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] },
            ] },
            "template": { "metadata": metadata, "spec": pod },
        });
        self.object("batch/v1", "Job", json!({ "spec": spec }))
    }
}

/// A Job and its Pods, oldest first.
#[derive(Clone, Debug, Default)]
pub struct LiveMover {
    pub job: Value,
    pub pods: Vec<Value>,
}

fn termination(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["terminated"]
}

impl LiveMover {
    pub fn age(&self, now: Time) -> i64 {
        let created = Time::deserialize(&self.job["metadata"]["creationTimestamp"]);
        created.map_or(0, |created| now.seconds_since(created))
    }

    pub fn has_ended(&self) -> bool {
        read(&self.job).end.is_some()
    }

    /// Whether no Pod has reached its container yet.
    pub fn is_pending(&self) -> bool {
        self.pods.iter().all(|pod| pod["status"]["phase"] == "Pending")
    }

    pub fn awaits_admission(&self) -> bool {
        let mut volumes =
            self.job["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
        volumes.any(|it| it["name"] == "admitted") && self.is_pending() && !self.has_ended()
    }

    pub fn timeout_seconds(&self) -> i64 {
        self.job["spec"]["activeDeadlineSeconds"].as_i64().unwrap_or_default()
    }

    /// Ends a copy of this age that has no running Pod. A running mover measures its own progress.
    pub fn not_started(&self, age: i64) -> Option<Report> {
        let args = self.job["spec"]["template"]["spec"]["containers"][0]["args"].as_array()?;
        let limit: i64 =
            args.iter().find_map(|it| it.as_str()?.strip_prefix(STALL_FLAG)?.parse().ok())?;
        let runs =
            |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Running" | "Succeeded"));
        (age > limit && !self.pods.iter().any(runs)).then(|| {
            let late = Failure::new(
                Cause::Timeout,
                format!("the mover did not finish within {}", duration(limit)),
            );
            Report::Failed(self.problem().filter(|it| it.cause != Cause::Transient).unwrap_or(late))
        })
    }

    /// Whether its only attempt has refused the volume, so that nothing was written.
    pub fn has_only_refused(&self) -> bool {
        self.pods.len() == 1 && self.found_empty() == Some(false)
    }

    fn reports(&self) -> impl DoubleEndedIterator<Item = Report> {
        self.pods
            .iter()
            .filter_map(|pod| serde_json::from_str(termination(pod)["message"].as_str()?).ok())
    }

    /// Whether a mover that fills a volume has found it empty. Returns `None` unless it has said so, because it can
    /// fail or hang before it looks.
    pub fn found_empty(&self) -> Option<bool> {
        let finding = |report| match report {
            Report::Failed(it) if it.cause == Cause::Occupied => Some(false),
            Report::Failed(it) => it.was_empty.then_some(true),
            Report::Done | Report::Salvaged(_) => Some(true),
            Report::Copied(_) => None,
        };
        self.reports().filter_map(finding).min()
    }

    /// Returns why the last attempt has failed, or why the current one does not start.
    pub fn problem(&self) -> Option<Failure> {
        let pod = self.pods.iter().rfind(|pod| pod["status"]["phase"] != "Running")?;
        let reported = termination(pod)["message"].as_str().map(serde_json::from_str);
        if let Some(Ok(Report::Failed(failure))) = reported {
            return Some(failure);
        }
        let why = match termination(pod)["reason"].as_str() {
            Some("OOMKilled") => {
                "the mover ran out of memory; raise the chart value data.mover.resources".to_owned()
            }
            _ => pod_problem(std::slice::from_ref(pod))?,
        };
        Some(Failure::new(Cause::Transient, why))
    }

    /// Returns the result of a Job that has ended. If its Pod was deleted after it had succeeded, the
    /// result has no content.
    pub fn result(&self) -> Option<Report> {
        let end = read(&self.job).end?;
        let failed = |why: String| Report::Failed(Failure::new(Cause::Transient, why));
        Some(match end.state() {
            HookState::Succeeded => self
                .reports()
                .rfind(|it| matches!(it, Report::Copied(_) | Report::Salvaged(_)))
                .unwrap_or(Report::Done),
            HookState::TimedOut => {
                let why =
                    format!("the mover did not finish within {}", duration(self.timeout_seconds()));
                Report::Failed(Failure::new(Cause::Timeout, why))
            }
            _ => self.problem().map_or_else(|| failed(end.message), Report::Failed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::CopyContent;

    fn mover(condition: (&str, &str), attempts: &[(i32, Value)]) -> LiveMover {
        let condition = json!({"type": condition.0, "reason": condition.1, "status": "True"});
        let pod = |(code, report): &(i32, Value)| {
            let state = json!({"terminated": {"exitCode": code, "message": report.to_string()}});
            json!({"status": {"phase": "Failed", "containerStatuses": [{"name": "mover", "state": state}]}})
        };
        let job =
            json!({"spec": {"activeDeadlineSeconds": 60}, "status": {"conditions": [condition]}});
        LiveMover { job, pods: attempts.iter().map(pod).collect() }
    }

    #[test]
    fn only_the_movers_own_report_means_that_the_volume_was_empty() {
        let failed = |cause, was_empty| {
            (3, json!(Report::Failed(Failure { was_empty, ..Failure::new(cause, "") })))
        };
        for (attempts, expected) in [
            (vec![(0, json!(Report::Done))], Some(true)),
            (vec![failed(Cause::Damage, true)], Some(true)),
            (vec![failed(Cause::Permanent, false), (137, json!(null))], None),
            (vec![failed(Cause::Transient, true), failed(Cause::Occupied, false)], Some(false)),
        ] {
            assert_eq!(mover(("Failed", ""), &attempts).found_empty(), expected, "{attempts:?}");
        }
    }

    #[test]
    fn only_a_complete_job_has_succeeded() {
        let copied = Report::Copied(CopyContent::default());
        let damage = Report::Failed(Failure::new(Cause::Damage, "damaged"));
        let (good, bad, killed) = ((0, json!(copied)), (3, json!(damage)), (137, json!(null)));
        let (complete, failed) = (("Complete", ""), ("Failed", "BackoffLimitExceeded"));
        assert_eq!(mover(complete, &[killed.clone(), good.clone()]).result(), Some(copied));
        assert_eq!(mover(failed, &[killed.clone(), bad]).result(), Some(damage));
        assert_eq!(mover(("Suspended", ""), std::slice::from_ref(&good)).result(), None);
        assert_eq!(mover(complete, &[]).result(), Some(Report::Done));
        for (mover, fact) in [
            (mover(failed, &[killed]), "code 137"),
            (mover(("Failed", "DeadlineExceeded"), &[good]), "within 1 minute"),
        ] {
            let Some(Report::Failed(failure)) = mover.result() else { panic!("{mover:?}") };
            assert!(
                failure.message.contains(fact) && failure.cause != Cause::Damage,
                "{failure:?}"
            );
        }
    }
}
