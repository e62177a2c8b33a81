//! Reduces an object to what decides whether its tenant serves, and from which volumes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::digest::object_digest;
use super::disks::data::ClaimData;
use super::disks::volumes::{claim_templates, is_created_by};
use super::key::ObjectKey;
use super::managers::created_by_us;
use super::readiness::{is_finished, readiness};
use super::request_path::addresses_of;
use super::third_party::{Controller, Pods, rules_of};
use super::uses::{required_by, used_by};
use crate::kinds::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A Deployment, a StatefulSet, a DaemonSet, or a Pod that belongs to none of them.
    Workload,
    Service,
    /// An Ingress or a route of the Gateway API.
    Route,
    Autoscaler,
    /// A PVC that has data.
    Claim,
    /// A custom resource with a number of replicas, or with a switch that stops its Pods.
    Operated,
}

#[derive(Clone, Debug)]
pub struct Outline {
    pub key: ObjectKey,
    pub role: Role,
    pub created: Option<Time>,
    /// Whether a Restore has written it, so that it may be older than `created`.
    pub is_restored: bool,
    pub is_deleting: bool,
    pub has_ready_pod: bool,
    /// Whether a custom resource tells its operator to stop the Pods, and to keep their data.
    pub is_stopped: bool,
    /// Whether a Service has an address outside the cluster.
    pub is_public: bool,
    /// The hosts of a route, each with a path.
    pub addresses: BTreeSet<String>,
    /// The custom resource that controls it.
    pub owner: Option<ObjectKey>,
    /// For an autoscaler, the minimum.
    pub replicas: i64,
    pub max_replicas: i64,
    /// The labels of a workload's Pods, or the selector of a Service.
    pub labels: BTreeMap<String, String>,
    pub uses: BTreeSet<ObjectKey>,
    /// Those of them without which its Pods still start.
    pub optional: BTreeSet<ObjectKey>,
    /// The kind and the name of what an autoscaler scales.
    pub target: [String; 2],
    /// The digest of the spec of a workload's Pods.
    pub template: String,
    /// The image of the first container, without its tag.
    pub image: String,
    pub set: Option<StatefulSet>,
}

#[derive(Clone, Debug)]
pub struct StatefulSet {
    pub service: String,
    pub claim_templates: Vec<String>,
    pub first_ordinal: i64,
    /// Whether its policy is `whenScaled: Delete`.
    pub deletes_claims: bool,
}

/// Argo Rollouts also creates ReplicaSets, but only those of a Deployment have this label.
fn has_builtin_workload(pod: &Value) -> bool {
    let metadata = &pod["metadata"];
    let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();

    Controller::of(pod).is_none()
        && owners.any(|owner| match owner["kind"].as_str() {
            Some("ReplicaSet") => metadata["labels"]["pod-template-hash"].is_string(),
            Some("ReplicationController") => false,
            _ => true,
        })
}

/// The fields of a spec that count Pods, apart from those in the table of third-party kinds.
const COUNTS: [&str; 5] =
    ["replicas", "instances", "numberOfInstances", "minReplicas", "minReplicaCount"];

fn count_fields(key: &ObjectKey) -> impl Iterator<Item = &'static str> {
    let described = match rules_of(key).pods {
        Some(Pods::Field(name)) => Some(name),
        _ => None,
    };
    described.into_iter().chain(COUNTS)
}

/// Some operators have a list of instance sets, each with its own replicas.
fn replicas_of(key: &ObjectKey, spec: &Value) -> Option<i64> {
    let sets = spec["instances"].as_array();
    let sum = sets.map(|all| {
        all.iter().map(|it| it["replicas"].as_i64().unwrap_or(1)).fold(0, i64::saturating_add)
    });
    count_fields(key).find_map(|it| spec[it].as_i64()).or(sum)
}

fn role_of(key: &ObjectKey, object: &Value) -> Option<Role> {
    let spec = &object["spec"];
    Some(match (key.group.as_str(), key.kind.as_str()) {
        ("apps", "Deployment" | "StatefulSet" | "DaemonSet") => Role::Workload,
        ("", "Pod") if !is_finished(object) && !has_builtin_workload(object) => Role::Workload,
        ("", "Service") => Role::Service,
        ("", "PersistentVolumeClaim") => ClaimData::of(object).map(|_| Role::Claim)?,
        ("networking.k8s.io", "Ingress")
        | ("gateway.networking.k8s.io", "HTTPRoute" | "GRPCRoute") => Role::Route,
        ("autoscaling", _) | ("keda.sh", "ScaledObject") => Role::Autoscaler,
        (group, _)
            if group.contains('.')
                && (replicas_of(key, spec).is_some() || rules_of(key).stop.is_some()) =>
        {
            Role::Operated
        }
        _ => return None,
    })
}

/// Returns an image without its tag and digest.
pub fn repository(image: &str) -> &str {
    let name = image.rfind('/').unwrap_or(0);
    image[name..].find([':', '@']).map_or(image, |end| &image[..name + end])
}

impl Outline {
    /// Takes a live object or its archived form.
    pub fn of(key: &ObjectKey, object: &Value) -> Option<Self> {
        let role = role_of(key, object)?;
        let spec = &object["spec"];
        let pod = spec.get("template").unwrap_or(object);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let number =
            |parent: &Value, names: &[&str]| names.iter().find_map(|it| parent[it].as_i64());

        let labels = match role {
            Role::Workload => pod["metadata"]["labels"].as_object(),
            // Without a selector, its own labels suggest which Pods write its endpoints.
            Role::Service if spec["type"] != "ExternalName" => {
                spec.get("selector").unwrap_or(&object["metadata"]["labels"]).as_object()
            }
            _ => None,
        };
        let set = key.is("apps", "StatefulSet").then(|| StatefulSet {
            service: text(&spec["serviceName"]),
            claim_templates: claim_templates(object),
            first_ordinal: spec["ordinals"]["start"].as_i64().unwrap_or(0),
            deletes_claims: spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete",
        });

        let uses = used_by(object);

        Some(Self {
            key: key.clone(),
            created: serde_json::from_value(object["metadata"]["creationTimestamp"].clone()).ok(),
            is_restored: created_by_us(object, ""),
            is_deleting: object["metadata"]["deletionTimestamp"].is_string(),
            has_ready_pod: number(&object["status"], &["readyReplicas", "numberReady"]) > Some(0)
                || key.is("", "Pod") && readiness(object).is_ready(),
            owner: Controller::of(object).map(|it| it.key),
            replicas: replicas_of(key, spec).unwrap_or(1),
            is_stopped: rules_of(key).stop.is_some_and(|it| it.is_set_on(object)),
            is_public: role == Role::Service
                && (spec["type"] == "LoadBalancer" || spec["type"] == "NodePort"),
            addresses: addresses_of(key, object),
            max_replicas: number(spec, &["maxReplicas", "maxReplicaCount"]).unwrap_or(i64::MAX),
            labels: labels
                .into_iter()
                .flatten()
                .map(|(name, it)| (name.clone(), text(it)))
                .collect(),
            optional: uses.difference(&required_by(object)).cloned().collect(),
            uses,
            target: ["kind", "name"].map(|it| text(&spec["scaleTargetRef"][it])),
            template: spec.get("template").map(|it| object_digest(&it["spec"])).unwrap_or_default(),
            image: repository(&text(&pod["spec"]["containers"][0]["image"])).to_owned(),
            role,
            set,
        })
    }

    pub fn scales(&self, workload: &ObjectKey) -> bool {
        self.key.namespace == workload.namespace
            && self.target[0] == workload.kind
            && self.target[1] == workload.name
    }

    /// Returns the number of the Pod for which this StatefulSet has created a PVC.
    pub fn ordinal_of(&self, claim: &ObjectKey) -> Option<i64> {
        let mut templates = self.set.as_ref()?.claim_templates.iter();
        templates.find(|it| {
            claim.namespace == self.key.namespace && is_created_by(&claim.name, it, &self.key.name)
        })?;
        claim.name.rsplit('-').next()?.parse().ok()
    }

    pub fn has_claim(&self, claim: &ObjectKey) -> bool {
        self.uses.contains(claim) || self.ordinal_of(claim).is_some()
    }

    /// Whether one of the Pods that it wants now mounts a PVC.
    pub fn runs_on(&self, claim: &ObjectKey) -> bool {
        let index =
            self.ordinal_of(claim).zip(self.set.as_ref()).map(|(it, set)| it - set.first_ordinal);
        index.map_or(self.replicas > 0 && self.uses.contains(claim), |it| {
            (0..self.replicas).contains(&it)
        })
    }

    /// Gives a field, which the journal names by this path, the value that it had in `earlier`.
    pub fn take_field(&mut self, path: &str, earlier: &Self) {
        let Some(path) = path.strip_prefix("spec.") else { return };
        let sets = self.set.as_mut().zip(earlier.set.as_ref());
        match path {
            _ if count_fields(&self.key).any(|it| path.split('.').next() == Some(it)) => {
                self.replicas = earlier.replicas
            }
            "maxReplicas" | "maxReplicaCount" => self.max_replicas = earlier.max_replicas,
            _ if path.starts_with("selector") || path.starts_with("template.metadata.labels") => {
                self.labels.clone_from(&earlier.labels)
            }
            _ if path.starts_with("template.spec") => {
                self.template.clone_from(&earlier.template);
                self.uses.clone_from(&earlier.uses);
            }
            _ if path.starts_with("persistentVolumeClaimRetentionPolicy") => {
                sets.into_iter().for_each(|(it, old)| it.deletes_claims = old.deletes_claims)
            }
            _ if path.starts_with("ordinals") => {
                sets.into_iter().for_each(|(it, old)| it.first_ordinal = old.first_ordinal)
            }
            _ => {}
        }
    }
}
