//! Tells a deletion that damages a Site from ordinary work. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use kube::core::{DynamicObject, ObjectMeta};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::outline::repository;
use crate::cluster::objects::routine::{Evidence, Lifetime, classify};
use crate::kinds::{Time, names};

/// An upgrade deletes a renamed workload within this time after it has created the new one.
const RENAME_SECONDS: i64 = 300;

/// Whether the deletion of an object can be a hit. An owner recreates what it has lost, except for data.
pub fn is_lasting(live: &Value) -> bool {
    let lifetime = Lifetime::of(live);
    let is_recreated = live["metadata"]["ownerReferences"][0].is_object()
        && live["kind"] != "PersistentVolumeClaim";
    !is_recreated && classify(lifetime, Evidence::usual(lifetime)).is_none()
}

/// Whether `other`, of the same kind and namespace, makes the deletion of a lasting object harmless. Any PVC or Secret that
/// remains does, and so does a workload that has just replaced it.
pub fn is_excused_by(kind: &str, deleted: &ObjectMeta, other: &ObjectMeta, now: Time) -> bool {
    let is_new = other.creation_timestamp > deleted.creation_timestamp
        && other.creation_timestamp.iter().any(|it| now.seconds_since(it.into()) <= RENAME_SECONDS);
    let is_same_name = other.name == deleted.name;
    // An App or a StatefulSet recreates a deleted name at once, without its data.
    let is_of_app = deleted.labels.iter().any(|it| it.contains_key(names::LABEL_APP));
    !(is_same_name && (is_of_app || kind == "PersistentVolumeClaim"))
        && other.deletion_timestamp.is_none()
        && is_lasting(&json!({ "kind": kind, "metadata": other }))
        && (matches!(kind, "PersistentVolumeClaim" | "Secret") || is_new || is_same_name)
}

/// What a Deployment runs.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Program {
    image: String,
    /// The command and its arguments.
    command: String,
    /// A digest of the variables.
    environment: String,
    pod_labels: BTreeMap<String, String>,
}

/// How a remaining Deployment relates to a deleted one.
#[derive(Debug, PartialEq, Eq)]
pub enum Kinship {
    Unrelated,
    /// It goes on running the program, as after a blue-green release.
    Twin,
    /// Only its variables differ. It is a twin if it answers for the same Service, and otherwise has another job.
    Sibling,
}

impl Program {
    pub fn of(spec: &Value) -> Self {
        let pod = &spec["template"];
        let container = &pod["spec"]["containers"][0];
        Self {
            image: container["image"].as_str().unwrap_or_default().to_owned(),
            command: json!([container["command"], container["args"]]).to_string(),
            environment: object_digest(&json!([container["env"], container["envFrom"]])),
            pod_labels: BTreeMap::deserialize(&pod["metadata"]["labels"]).unwrap_or_default(),
        }
    }

    pub fn kinship(&self, other: &DynamicObject) -> Kinship {
        let spec = &other.data["spec"];
        let program = Self::of(spec);
        let runs = other.metadata.deletion_timestamp.is_none() && spec["replicas"] != 0;
        let is_alike = repository(&program.image) == repository(&self.image)
            && program.command == self.command;

        if !runs || !is_alike {
            Kinship::Unrelated
        } else if program.image != self.image || program.environment == self.environment {
            Kinship::Twin
        } else {
            Kinship::Sibling
        }
    }

    pub fn is_selected_by(&self, service: &Service) -> bool {
        let selector = service.spec.as_ref().and_then(|it| it.selector.as_ref());
        selector.is_some_and(|all| {
            !all.is_empty() && all.iter().all(|(name, it)| self.pod_labels.get(name) == Some(it))
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const PVC: &str = "PersistentVolumeClaim";

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    fn metadata(fields: Value) -> ObjectMeta {
        serde_json::from_value(fields).unwrap()
    }

    fn owned_by(kind: &str) -> Value {
        let version = if kind == "Job" { "batch/v1" } else { "v1" };
        json!({"ownerReferences": [{"apiVersion": version, "kind": kind, "name": "o", "uid": "o"}]})
    }

    #[test]
    fn only_the_deletion_of_a_lasting_object_can_be_a_hit() {
        for (kind, fields, expected) in [
            ("Secret", json!({"name": "db"}), true),
            ("Secret", json!({"name": "sh.helm.release.v1.shop.v1"}), false),
            ("Secret", json!({"annotations": {"helm.sh/hook": "pre-upgrade"}}), false),
            ("Secret", owned_by("Certificate"), false),
            ("StatefulSet", owned_by("Database"), false),
            (PVC, owned_by("StatefulSet"), true),
            (PVC, owned_by("Pod"), false),
            (PVC, owned_by("Job"), false),
        ] {
            assert_eq!(
                is_lasting(&json!({"kind": kind, "metadata": fields})),
                expected,
                "{kind} {fields}"
            );
        }
    }

    #[test]
    fn a_remaining_object_or_a_renamed_workload_excuses_a_deletion() {
        let created = |name: &str, seconds| json!({"name": name, "creationTimestamp": at(seconds)});
        let deleted = metadata(created("web", 100));
        for (kind, other, expected) in [
            ("Secret", created("other", 0), true),
            (PVC, created("other", 0), true),
            (PVC, created("web", 999), false),
            (PVC, owned_by("Pod"), false),
            (PVC, json!({"name": "other", "deletionTimestamp": at(999)}), false),
            ("Deployment", created("renamed", 700), true),
            ("Deployment", created("other", 699), false),
            ("Deployment", created("web", 500), true),
            ("Secret", created("web", 999), true),
        ] {
            let found = is_excused_by(kind, &deleted, &metadata(other.clone()), at(1000));
            assert_eq!(found, expected, "{kind} {other}");
        }

        let of_app = metadata(json!({"name": "web", "labels": {(names::LABEL_APP): "shop"}}));
        assert!(!is_excused_by("Secret", &of_app, &metadata(created("web", 999)), at(1000)));
    }

    #[test]
    fn only_a_running_deployment_of_the_same_program_is_a_twin() {
        let spec = |image: &str, argument: &str, job: &str, replicas: i64| {
            let env = json!([{"name": "JOB", "value": job}]);
            let containers = json!([{"image": image, "args": [argument], "env": env}]);
            json!({"replicas": replicas, "template": {"spec": {"containers": containers}}})
        };
        let deleted = Program::of(&spec("shop:1", "serve", "web", 2));
        for (other, expected) in [
            (spec("shop:1", "serve", "web", 1), Kinship::Twin),
            (spec("shop:2", "serve", "green", 1), Kinship::Twin),
            (spec("shop:1", "serve", "worker", 1), Kinship::Sibling),
            (spec("shop:2", "serve", "web", 0), Kinship::Unrelated),
            (spec("shop:1", "work", "web", 1), Kinship::Unrelated),
            (spec("cache:1", "serve", "web", 1), Kinship::Unrelated),
        ] {
            let live = serde_json::from_value(json!({"metadata": {}, "spec": other})).unwrap();
            assert_eq!(deleted.kinship(&live), expected, "{other}");
        }
    }
}
