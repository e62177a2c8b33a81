//! What of a site is nobody's data, in one place: kinds that no backup holds, and objects that
//! controllers derive from others, which a backup holds beside the site's own. The table for people is
//! in `docs/archive-format.md`.

use serde_json::Value;

use crate::api::names;
use crate::cluster::objects::key::group_of;

/// Kinds whose objects the cluster makes about other objects, never anybody as data.
const NEVER_DATA: [(&str, &str); 7] = [
    ("", "Event"),
    ("events.k8s.io", "Event"),
    ("coordination.k8s.io", "Lease"),
    ("coordination.k8s.io", "LeaseCandidate"),
    ("metrics.k8s.io", "PodMetrics"),
    ("certificates.k8s.io", "PodCertificateRequest"),
    ("storage.k8s.io", "CSIStorageCapacity"),
];

/// Cluster-scoped kinds that are in no backup even where an object has a site's label: a site's
/// namespaces are in by their names, its disks are protected by being kept, CustomResourceDefinitions
/// are the cluster's and only named by a restore that misses them, and ours are about sites.
fn is_of_the_cluster(group: &str, kind: &str) -> bool {
    match (group, kind) {
        ("", "Namespace" | "Node" | "PersistentVolume")
        | ("snapshot.storage.k8s.io", "VolumeSnapshotContent")
        | ("storage.k8s.io", "VolumeAttachment" | "CSINode")
        | ("apiextensions.k8s.io", "CustomResourceDefinition")
        | ("apiregistration.k8s.io", "APIService")
        | ("certificates.k8s.io", "CertificateSigningRequest") => true,
        (group, _) => group == names::GROUP,
    }
}

/// Whether a site's backup can hold objects of this kind.
pub fn is_data(group: &str, kind: &str, namespaced: bool) -> bool {
    !NEVER_DATA.contains(&(group, kind)) && (namespaced || !is_of_the_cluster(group, kind))
}

/// Whether a controller derives this object from others, and would make it anew.
pub fn is_derived(live: &Value) -> bool {
    let labels = &live["metadata"]["labels"];
    let name = live["metadata"]["name"].as_str().unwrap_or_default();
    match (group_of(live), live["kind"].as_str().unwrap_or_default()) {
        // Made by a workload's controller; those that stand alone are data.
        ("", "Pod") | ("apps", "ReplicaSet" | "ControllerRevision") => controller(live).is_some(),
        // Those of hooks are the operator's, and must not run again after a restore. What a person has
        // started by hand of a CronJob is his.
        ("batch", "Job") => {
            let by_hand = &live["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"];
            controller(live) == Some("CronJob") && by_hand != "manual"
                || !labels[names::LABEL_HOOK].is_null()
        }
        // Made with a Pod, and named after it: generic ephemeral volumes.
        ("", "PersistentVolumeClaim") | ("resource.k8s.io", "ResourceClaim") => {
            controller(live) == Some("Pod")
        }
        // By a Service with a selector; those of a Service without one are data.
        ("", "Endpoints") => !labels["endpoints.kubernetes.io/managed-by"].is_null(),
        ("discovery.k8s.io", "EndpointSlice") => {
            let by = labels["endpointslice.kubernetes.io/managed-by"].as_str().unwrap_or_default();
            by.ends_with("-controller.k8s.io")
        }
        ("", "ConfigMap") => name == "kube-root-ca.crt",
        (group, TARGET_GROUP_BINDING) => is_of_stack(group, labels),
        _ => false,
    }
}

/// Whether it comes and goes while the site stays as it is: what CronJobs and hooks run, and its Pods. No
/// restore has a use for it.
pub fn comes_and_goes(live: &Value) -> bool {
    match (group_of(live), live["kind"].as_str().unwrap_or_default()) {
        ("batch", "Job") => is_derived(live),
        ("", "Pod") => controller(live) == Some("Job"),
        _ => false,
    }
}

/// Whether a restore has no use for the status of an object, which changes all the time: when a CronJob ran
/// last, what an autoscaler has measured, how much of a quota is taken.
pub fn has_idle_status(group: &str, kind: &str) -> bool {
    matches!(
        (group, kind),
        ("", "Namespace" | "ResourceQuota")
            | ("batch", "CronJob")
            | ("autoscaling", "HorizontalPodAutoscaler")
            | ("policy", "PodDisruptionBudget")
            | (names::GROUP, "Site" | "App")
    )
}

/// What ties Pods to a target group of AWS, by its ARN.
pub const TARGET_GROUP_BINDING: &str = "TargetGroupBinding";

/// Whether the load balancer controller has made it for an Ingress, a Service or a Gateway, which it names
/// by labels alone: the target group goes with those, and no cluster takes a binding to one that is gone.
fn is_of_stack(group: &str, labels: &Value) -> bool {
    let domain = match group {
        "elbv2.k8s.aws" => "k8s.aws",
        "eks.amazonaws.com" => "eks.amazonaws.com",
        _ => return false,
    };
    let of_stack = |key: &String| {
        let part = key.split_once('/');
        part.is_some_and(|(of, name)| of.ends_with(domain) && name.starts_with("stack"))
    };
    labels.as_object().is_some_and(|labels| labels.keys().any(of_stack))
}

fn controller(live: &Value) -> Option<&str> {
    let owners = live["metadata"]["ownerReferences"].as_array()?;
    owners.iter().find(|owner| owner["controller"] == true)?["kind"].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_controllers_derive() {
        let owned = |api_version: &str, kind: &str, owner: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x", "ownerReferences": [{"kind": owner, "controller": true}]}});
        let plain = |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}});
        let mut by_hand = owned("batch/v1", "Job", "CronJob");
        by_hand["metadata"]["annotations"] = json!({"cronjob.kubernetes.io/instantiate": "manual"});
        let slice = |by: &str| json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"labels": {"endpointslice.kubernetes.io/managed-by": by}}});
        let binding = |group: &str, label: &str| json!({"apiVersion": format!("{group}/v1"), "kind": "TargetGroupBinding", "metadata": {"labels": {label: "x"}}});
        let rows = [
            (binding("elbv2.k8s.aws", "ingress.k8s.aws/stack"), true),
            (binding("elbv2.k8s.aws", "service.k8s.aws/stack-name"), true),
            (binding("eks.amazonaws.com", "ingress.eks.amazonaws.com/stack"), true),
            (binding("elbv2.k8s.aws", "app"), false),
            (binding("example.com", "ingress.k8s.aws/stack"), false),
            (owned("v1", "Pod", "ReplicaSet"), true),
            (plain("v1", "Pod"), false),
            (owned("apps/v1", "ReplicaSet", "Deployment"), true),
            (plain("apps/v1", "ReplicaSet"), false),
            (owned("apps/v1", "ControllerRevision", "StatefulSet"), true),
            (owned("batch/v1", "Job", "CronJob"), true),
            (owned("batch/v1", "Job", "Pipeline"), false),
            (by_hand, false),
            (plain("batch/v1", "Job"), false),
            (
                json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"labels": {"reprieve.dev/hook": "dump"}}}),
                true,
            ),
            (owned("v1", "PersistentVolumeClaim", "Pod"), true),
            (owned("v1", "PersistentVolumeClaim", "StatefulSet"), false),
            (owned("v1", "ConfigMap", "Database"), false),
            (slice("endpointslice-controller.k8s.io"), true),
            (slice("endpointslicemirroring-controller.k8s.io"), true),
            (slice("somebody"), false),
            // Of an account, as clusters before 1.24 made them and people still do.
            (
                json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token"}),
                false,
            ),
            (json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque"}), false),
            (
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kube-root-ca.crt"}}),
                true,
            ),
        ];
        for (live, expected) in rows {
            assert_eq!(is_derived(&live), expected, "{live}");
        }
    }

    #[test]
    fn which_kinds_are_data() {
        let rows = [
            ("", "ConfigMap", true, true),
            ("", "Event", true, false),
            ("events.k8s.io", "Event", true, false),
            ("coordination.k8s.io", "Lease", true, false),
            ("rbac.authorization.k8s.io", "ClusterRole", false, true),
            ("example.com", "Planet", false, true),
            ("", "Namespace", false, false),
            ("", "PersistentVolume", false, false),
            ("apiextensions.k8s.io", "CustomResourceDefinition", false, false),
            ("reprieve.dev", "Backup", false, false),
            ("reprieve.dev", "App", true, true),
        ];
        for (group, kind, namespaced, expected) in rows {
            assert_eq!(is_data(group, kind, namespaced), expected, "{group} {kind}");
        }
    }
}
