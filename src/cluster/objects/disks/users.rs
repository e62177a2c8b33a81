//! Finds the Pods that use PVCs.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::discovery::ApiResource;
use serde_json::Value;

use super::volumes::split_claim;
use crate::cluster::client::error::{Error, Result};
use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::third_party::Controller;
use crate::kinds::Time;

/// A Pod that refers to a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimUser {
    pub pod: ObjectVersion,
    /// Whether its containers have exited for good.
    pub finished: bool,
    /// Whether it has a node. Kubernetes schedules no Pod whose PVC is being deleted.
    pub is_scheduled: bool,
    /// When its grace period ends, if it is being deleted.
    pub deleted: Option<Time>,
    /// The kind and name of its controller.
    pub controller: Option<(String, String)>,
    /// That controller, if it would replace the Pod without running a task a second time.
    pub recreated_by: Option<ObjectKey>,
}

/// The Pods of each PVC, by `namespace/name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimUsers(pub BTreeMap<String, Vec<ClaimUser>>);

impl ClaimUsers {
    pub async fn read(client: &Client, namespaces: &BTreeSet<String>) -> Result<Self> {
        let kind = Kind { resource: ApiResource::erase::<Pod>(&()), namespaced: true };
        let pods = in_namespaces(client, &kind, namespaces, |pod| uses(&pod)).await;
        let pods = pods.map_err(|error| Error::other("list the Pods that use PVCs", error))?;
        let mut all = Self::default();
        for (claim, user) in pods.into_iter().flatten() {
            all.0.entry(claim).or_default().push(user);
        }
        Ok(all)
    }

    pub fn of(&self, claim: &str) -> &[ClaimUser] {
        self.0.get(claim).map_or(&[], Vec::as_slice)
    }

    /// Returns the Pods that may write to the PVC.
    pub fn active(&self, claim: &str) -> impl Iterator<Item = &ClaimUser> {
        self.of(claim).iter().filter(|user| !user.finished)
    }

    pub fn is_unused(&self, claim: &str) -> bool {
        self.active(claim).next().is_none()
    }
}

/// Whether a Pod has started a container with this PVC, which proves that its volume can be mounted.
pub async fn is_mounted(client: &Client, claim: &str) -> Result<bool> {
    let (kind, (namespace, name)) =
        (Kind { resource: ApiResource::erase::<Pod>(&()), namespaced: true }, split_claim(claim));
    let has_started =
        |it: &Value| it["containerID"].is_string() || it["state"]["running"].is_object();
    let mounts = |pod: Value| {
        let all = ["initContainerStatuses", "containerStatuses"]
            .into_iter()
            .filter_map(|it| pod["status"][it].as_array());
        all.flatten().any(has_started) && claims_in(&pod["spec"]).any(|it| it == name)
    };
    let pods = in_namespaces(client, &kind, &[namespace.to_owned()].into(), mounts).await;
    Ok(pods.map_err(|error| Error::other("list the Pods that use a PVC", error))?.contains(&true))
}

/// Returns the names of the PVCs in a Pod spec.
pub fn claims_in(pod_spec: &Value) -> impl Iterator<Item = &str> {
    let volumes = pod_spec["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Returns the names of the PVCs that a Pod mounts, or the Pods of a workload.
pub fn mounted_by(object: &Value) -> impl Iterator<Item = &str> {
    let owner = object["spec"].get("jobTemplate").unwrap_or(object);
    claims_in(&owner["spec"].get("template").unwrap_or(owner)["spec"])
}

/// Returns a Pod as the user of each of its PVCs.
pub fn uses(pod: &Value) -> Vec<(String, ClaimUser)> {
    let metadata = &pod["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let controller = owners::controller(pod);
    let recreated_by = controller
        .filter(|_| pod["spec"]["restartPolicy"] == "Always")
        .and_then(|it| Controller::named_by(it, metadata["namespace"].as_str()));
    let user = ClaimUser {
        pod: ObjectVersion {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            resource_version: text(&metadata["resourceVersion"]),
        },
        finished: matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")),
        is_scheduled: pod["spec"]["nodeName"].is_string(),
        deleted: serde_json::from_value(metadata["deletionTimestamp"].clone()).ok(),
        recreated_by: recreated_by.map(|it| it.key),
        controller: controller.map(|it| (text(&it["kind"]), text(&it["name"]))),
    };
    let namespace = text(&metadata["namespace"]);
    claims_in(&pod["spec"]).map(|claim| (format!("{namespace}/{claim}"), user.clone())).collect()
}
