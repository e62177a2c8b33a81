//! Decides which archived objects and statuses are restored. The rules apply at restore time, not
//! at backup time, so that improvements also help existing archives. Pure.
//!
//! | Object | What is restored |
//! |---|---|
//! | Derived by a controller (`exclusions.rs`) | Nothing; the controller recreates it. Older revisions that had Pods are restored (`revisions.rs`) |
//! | Finished Pod | Nothing |
//! | Job | The Job and its progress. A finished Job stays finished |
//! | Custom resource | The object and its status |
//! | Finished custom resource | The object and its status, if one request can write both. Otherwise nothing, because it would briefly have no status and run again |
//! | Another operator's restore | Nothing, because it would overwrite the data ([`is_restore_command`]) |
//! | Pod | The Pod, without ephemeral containers and fields that admission computes ([`without_computed`]) |
//! | Object that was being deleted | The object, with a notice |
//! | HorizontalPodAutoscaler that had scaled to zero | The object and its `ScaledToZero` condition |
//! | Anything else | The object. Its controller writes the status |
//!
//! The Site's `spec.restoreStatus` overrides these rules per kind. `transform.rs` lists how objects
//! are rewritten.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster::objects::canonical::SNAPSHOT_SOURCE_FINALIZER;
use crate::cluster::objects::disks::snapshots;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::transient::{is_finished_run, is_restore_kind};
use crate::kinds::{StatusRule, names};
use crate::store::RawEntry;

/// The built-in API groups.
const BUILT_IN: [&str; 24] = [
    "",
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "apps",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "autoscaling",
    "batch",
    "certificates.k8s.io",
    "coordination.k8s.io",
    "discovery.k8s.io",
    "events.k8s.io",
    "extensions",
    "flowcontrol.apiserver.k8s.io",
    "internal.apiserver.k8s.io",
    "networking.k8s.io",
    "node.k8s.io",
    "policy",
    "rbac.authorization.k8s.io",
    "resource.k8s.io",
    "scheduling.k8s.io",
    "storage.k8s.io",
    "storagemigration.k8s.io",
];

/// The parts of an archived live object that the rules need.
#[derive(Debug, Default, Deserialize)]
pub struct Live {
    #[serde(default)]
    pub metadata: LiveMetadata,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveMetadata {
    pub deletion_timestamp: Option<String>,
    pub generation: Option<i64>,
    pub uid: Option<Box<str>>,
}

impl Live {
    pub fn of(entry: &RawEntry) -> Option<Self> {
        entry.live.as_ref()?.read()
    }
}

/// Whether the status of this kind is restored.
pub fn restores_status(key: &ObjectKey, site: &[StatusRule]) -> bool {
    let rule_of_site = site.iter().find(|rule| key.is(&rule.group, &rule.kind));
    // The snapshot controller rewrites the binding status, and Reprieve writes the status of its
    // own kinds.
    let own = [names::GROUP, snapshots::GROUP].contains(&key.group.as_str());
    let custom = !own && !BUILT_IN.contains(&key.group.as_str());
    rule_of_site.map_or(custom || is_job(key) || is_autoscaler(key), |rule| rule.restore)
}

fn is_autoscaler(key: &ObjectKey) -> bool {
    key.is("autoscaling", "HorizontalPodAutoscaler")
}

pub fn is_job(key: &ObjectKey) -> bool {
    key.is("batch", "Job")
}

/// Returns the part of a status to restore, or null if there is none.
pub fn restorable_status(key: &ObjectKey, mut status: Value) -> Value {
    // An autoscaler needs this condition to scale a workload up from zero.
    if is_autoscaler(key) {
        let conditions = status["conditions"].as_array().into_iter().flatten();
        let zero = |c: &&Value| c["type"] == "ScaledToZero" && c["status"] == "True";
        let zero: Vec<&Value> = conditions.into_iter().filter(zero).collect();
        return if zero.is_empty() { Value::Null } else { json!({ "conditions": zero }) };
    }
    if !is_job(key) {
        return status;
    }
    let ended = has_ended(key, &status, &[]);
    let Some(fields) = status.as_object_mut() else { return Value::Null };
    // An unfinished Job gets new Pods, so keep only its progress.
    let done = ["completedIndexes", "failed", "failedIndexes", "succeeded"];
    let all = ["completionTime", "conditions", "startTime"];
    fields.retain(|field, _| done.contains(&&**field) || ended && all.contains(&&**field));
    if fields.is_empty() { Value::Null } else { status }
}

fn is_requested(key: &ObjectKey, site: &[StatusRule]) -> bool {
    site.iter().any(|rule| key.is(&rule.group, &rule.kind) && rule.restore)
}

/// Whether creating this object would make its operator restore an older backup over the data. The status does not
/// matter, because each operator reports the end in its own way.
pub fn is_restore_command(key: &ObjectKey, site: &[StatusRule]) -> bool {
    is_restore_kind(key) && !is_requested(key, site)
}

/// Whether this status shows a finished object. A Site rule that restores the kind overrides the
/// check.
pub fn has_ended(key: &ObjectKey, status: &Value, site: &[StatusRule]) -> bool {
    !is_requested(key, site) && is_finished_run(key, status)
}

/// Returns the status to write. Each `observedGeneration` becomes the new `generation` if it was
/// current, and 0 if it was not.
pub fn status_of(key: &ObjectKey, live: Live, generation: i64) -> Value {
    let Live { metadata, status } = live;
    let mut status = restorable_status(key, status);
    let update_generation = |of: &mut Value| {
        if let Some(observed) = of["observedGeneration"].as_i64() {
            let current = Some(observed) == metadata.generation;
            of["observedGeneration"] = if current { generation.into() } else { 0.into() };
        }
    };
    update_generation(&mut status);
    if let Some(conditions) = status["conditions"].as_array_mut() {
        conditions.iter_mut().filter(|c| c.is_object()).for_each(update_generation);
    }
    status
}

/// Removes the Pod fields that the API server computes on creation. It rejects values that differ
/// from its own, for example after a PriorityClass or RuntimeClass has changed.
pub fn without_computed(object: &mut Value) {
    if object["kind"] != "Pod" || object["apiVersion"] != "v1" {
        return;
    }
    let labels = object["metadata"]["labels"].take();
    if let Some(spec) = object["spec"].as_object_mut() {
        spec.remove("overhead");
        spec.remove("priority");
        if spec.contains_key("priorityClassName") {
            spec.remove("preemptionPolicy");
        }
        let spread = spec.get_mut("topologySpreadConstraints").and_then(Value::as_array_mut);
        spread.into_iter().flatten().for_each(|term| without_merged_keys(term, &labels));
        for affinity in ["podAffinity", "podAntiAffinity"] {
            let Some(affinity) = spec.get_mut("affinity").and_then(|of| of.get_mut(affinity))
            else {
                continue;
            };
            let required =
                affinity["requiredDuringSchedulingIgnoredDuringExecution"].as_array_mut();
            required.into_iter().flatten().for_each(|term| without_merged_keys(term, &labels));
            let preferred =
                affinity["preferredDuringSchedulingIgnoredDuringExecution"].as_array_mut();
            let terms =
                preferred.into_iter().flatten().map(|weighted| &mut weighted["podAffinityTerm"]);
            terms.for_each(|term| without_merged_keys(term, &labels));
        }
    }
    if !labels.is_null() {
        object["metadata"]["labels"] = labels;
    }
}

/// Removes the selector expressions that the API server merged in from the Pod's labels. It merges
/// them again on creation, and rejects duplicate keys.
fn without_merged_keys(term: &mut Value, labels: &Value) {
    let keys = |field: &str| term[field].as_array().cloned().unwrap_or_default();
    let merged = [("In", keys("matchLabelKeys")), ("NotIn", keys("mismatchLabelKeys"))];
    let Some(selector) = term["labelSelector"]["matchExpressions"].as_array_mut() else { return };
    selector.retain(|expression| {
        !merged.iter().any(|(operator, keys)| {
            let key = expression["key"].as_str().unwrap_or_default();
            expression["operator"] == *operator
                && keys.iter().any(|of| of == key)
                && expression["values"] == json!([labels[key]])
        })
    });
}

/// The legacy annotation that preceded `spec.ingressClassName`.
const INGRESS_CLASS: &str = "kubernetes.io/ingress.class";

/// Whether the object may contain fields that a create request must not have.
pub fn may_be_forbidden(key: &ObjectKey, text: &str) -> bool {
    key.is("", "Pod") || key.is("networking.k8s.io", "Ingress") && text.contains(INGRESS_CLASS)
}

/// Removes the fields that a create request must not have, and returns a notice about them.
pub fn without_forbidden(object: &mut Value) -> Option<String> {
    // Archives of version 0.2 may contain this finalizer, which nothing would remove.
    if let Some(finalizers) =
        object.pointer_mut("/metadata/finalizers").and_then(Value::as_array_mut)
    {
        finalizers.retain(|finalizer| finalizer != SNAPSHOT_SOURCE_FINALIZER);
    }
    // An existing Ingress may have both. The field takes precedence.
    if object["kind"] == "Ingress" && object["spec"]["ingressClassName"].is_string() {
        let metadata = object["metadata"].as_object_mut()?;
        let annotations = metadata.get_mut("annotations")?.as_object_mut()?;
        let class = annotations.remove(INGRESS_CLASS)?;
        if annotations.is_empty() {
            metadata.remove("annotations");
        }
        return Some(format!(
            "restored without the annotation {INGRESS_CLASS}: {class}, because \
             spec.ingressClassName is set"
        ));
    }
    if object["kind"] != "Pod" || object["apiVersion"] != "v1" {
        return None;
    }
    let debug = object["spec"].as_object_mut()?.remove("ephemeralContainers")?;
    let names = debug.as_array()?.iter().filter_map(|container| container["name"].as_str());
    let names: Vec<&str> = names.collect();
    Some(format!("restored without its ephemeral containers: {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> ObjectKey {
        text.parse().unwrap()
    }

    fn rule(group: &str, kind: &str, restore: bool) -> StatusRule {
        StatusRule { group: group.into(), kind: kind.into(), restore }
    }

    #[test]
    fn decides_which_statuses_to_restore() {
        let site = [rule("example.com", "Cache", false), rule("batch", "Job", true)];
        let rows = [
            ("Database.example.com/a/x", true),
            ("Cache.example.com/a/x", false),
            ("VerticalPodAutoscaler.autoscaling.k8s.io/a/x", true),
            ("Deployment.apps/a/x", false),
            ("Job.batch/a/x", true),
            ("CronJob.batch/a/x", false),
            ("VolumeSnapshot.snapshot.storage.k8s.io/a/x", false),
            ("App.reprieve.dev/a/x", false),
        ];
        for (text, expected) in rows {
            assert_eq!(restores_status(&key(text), &site), expected, "{text}");
        }
    }

    #[test]
    fn detects_finished_objects() {
        let rows = [
            ("PipelineRun.tekton.dev/a/x", json!({"completionTime": "2026-10-01T02:11:40Z"}), true),
            ("PipelineRun.tekton.dev/a/x", json!({"startTime": "2026-10-01T02:11:40Z"}), false),
            ("PipelineRun.tekton.dev/a/x", json!({"completionTime": null}), false),
            ("Order.acme.cert-manager.io/a/x", json!({"state": "valid"}), true),
            ("Order.acme.cert-manager.io/a/x", json!({"state": "pending"}), false),
            (
                "CertificateRequest.cert-manager.io/a/x",
                json!({"conditions": [{"type": "Ready", "status": "True"}]}),
                true,
            ),
            (
                "CertificateRequest.cert-manager.io/a/x",
                json!({"conditions": [{"type": "Ready", "status": "False"}]}),
                false,
            ),
            // This kind keeps running in phase `Succeeded`.
            (
                "ClusterServiceVersion.operators.coreos.com/a/x",
                json!({"phase": "Succeeded"}),
                false,
            ),
            ("Database.example.com/a/x", json!(null), false),
        ];
        for (text, status, expected) in rows {
            assert_eq!(has_ended(&key(text), &status, &[]), expected, "{text} {status}");
        }
        let again = [rule("tekton.dev", "PipelineRun", true)];
        let status = json!({"completionTime": "2026-10-01T02:11:40Z"});
        assert!(!has_ended(&key("PipelineRun.tekton.dev/a/x"), &status, &again));
    }

    #[test]
    fn translates_observed_generations() {
        let live = |generation: i64| -> Live {
            let status = json!({
                "done": true, "observedGeneration": 7,
                "conditions": [{"type": "Ready", "observedGeneration": 7}, {"type": "Old", "observedGeneration": 3}, "text"],
            });
            let metadata = json!({ "generation": generation });
            serde_json::from_value(json!({ "metadata": metadata, "status": status })).unwrap()
        };
        let custom = key("Database.example.com/a/x");
        let status = status_of(&custom, live(7), 1);
        assert_eq!((&status["done"], &status["observedGeneration"]), (&json!(true), &json!(1)));
        let seen = |n: usize| status["conditions"][n]["observedGeneration"].as_i64();
        assert_eq!((seen(0), seen(1)), (Some(1), Some(0)));
        // A change that the controller had not observed stays unobserved.
        assert_eq!(status_of(&custom, live(8), 1)["observedGeneration"], 0);
    }

    #[test]
    fn keeps_the_progress_of_a_job() {
        let job = key("Job.batch/a/x");
        let condition = |type_: &str| json!([{"type": type_, "status": "True"}]);
        let status = json!({"succeeded": 3, "completedIndexes": "0-2", "active": 2, "startTime": "t", "conditions": condition("Suspended")});
        assert_eq!(
            restorable_status(&job, status),
            json!({"succeeded": 3, "completedIndexes": "0-2"})
        );
        let status = json!({"succeeded": 3, "ready": 0, "startTime": "t", "conditions": condition("Complete")});
        let ended = json!({"succeeded": 3, "startTime": "t", "conditions": condition("Complete")});
        assert_eq!(restorable_status(&job, status), ended);
        assert!(restorable_status(&job, json!({"active": 1, "startTime": "t"})).is_null());
    }

    #[test]
    fn removes_computed_and_forbidden_fields() {
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {
            "priority": 7, "preemptionPolicy": "Never", "priorityClassName": "high", "overhead": {"cpu": "1"},
            "ephemeralContainers": [{"name": "debugger"}], "nodeSelector": {"a": "b"},
            "topologySpreadConstraints": [{"matchLabelKeys": ["v"], "labelSelector": {"matchExpressions": [
                {"key": "v", "operator": "In", "values": ["1"]}, {"key": "v", "operator": "In", "values": ["2"]},
            ]}}],
        }, "metadata": {"labels": {"v": "1"}}});
        let notice = without_forbidden(&mut pod).unwrap();
        assert!(notice.contains("debugger"), "{notice}");
        without_computed(&mut pod);
        assert_eq!(pod["metadata"], json!({"labels": {"v": "1"}}));
        assert_eq!(
            pod["spec"],
            json!({
                "priorityClassName": "high", "nodeSelector": {"a": "b"},
                "topologySpreadConstraints": [{"matchLabelKeys": ["v"], "labelSelector": {"matchExpressions": [
                    {"key": "v", "operator": "In", "values": ["2"]},
                ]}}],
            })
        );
        assert_eq!(without_forbidden(&mut pod), None);
        let mut ingress = json!({"kind": "Ingress", "metadata": {"annotations": {(INGRESS_CLASS): "old"}}, "spec": {"ingressClassName": "web"}});
        assert!(without_forbidden(&mut ingress).unwrap().contains("\"old\""));
        assert_eq!(without_forbidden(&mut ingress), None);
    }
}
