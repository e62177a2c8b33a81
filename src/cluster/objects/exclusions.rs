//! Identifies what is not site data: kinds that are never backed up, and objects that controllers
//! derive from other objects. Backups store derived objects but mark them as such.
//! `docs/reference/store.md` has the same table for users.

use serde_json::Value;

use crate::cluster::objects::disks::snapshots::{GROUP, SNAPSHOT};
use crate::cluster::objects::key::group_of;
use crate::cluster::objects::owners;
use crate::kinds::names;

/// Kinds that the cluster generates to describe other objects.
const NEVER_DATA: [(&str, &str); 7] = [
    ("", "Event"),
    ("events.k8s.io", "Event"),
    ("coordination.k8s.io", "Lease"),
    ("coordination.k8s.io", "LeaseCandidate"),
    ("metrics.k8s.io", "PodMetrics"),
    ("certificates.k8s.io", "PodCertificateRequest"),
    ("storage.k8s.io", "CSIStorageCapacity"),
];

/// Cluster-scoped kinds that are excluded even if an object has the Site label:
///
/// - A site's namespaces are backed up by name.
/// - Volumes are protected by retaining them.
/// - CRDs belong to the cluster. A restore only reports the missing ones.
/// - Reprieve's own kinds describe sites and are not their data.
fn is_cluster_infrastructure(group: &str, kind: &str) -> bool {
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

/// Whether this kind only shows the objects of another kind a second time, as OpenShift does.
pub fn is_view(group: &str, kind: &str) -> bool {
    matches!(
        (group, kind),
        (
            "authorization.openshift.io",
            "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding"
        ) | ("image.openshift.io", "ImageStreamImage" | "ImageStreamTag" | "ImageTag")
            | ("project.openshift.io", "Project")
    )
}

/// Whether a site's backup can contain objects of this kind.
pub fn is_data(group: &str, kind: &str, namespaced: bool) -> bool {
    !NEVER_DATA.contains(&(group, kind))
        && !is_view(group, kind)
        && (namespaced || !is_cluster_infrastructure(group, kind))
}

/// Whether a controller derives this object from other objects and would recreate it.
pub fn is_derived(live: &Value) -> bool {
    let labels = &live["metadata"]["labels"];
    let name = live["metadata"]["name"].as_str().unwrap_or_default();
    match (group_of(live), live["kind"].as_str().unwrap_or_default()) {
        // Only those that a workload controls are derived. Standalone ones are data.
        ("", "Pod") | ("apps", "ReplicaSet" | "ControllerRevision") => controller(live).is_some(),
        // Hook Jobs belong to the operator and must not run again after a restore. A Job that a
        // user started manually from a CronJob is data.
        ("batch", "Job") => {
            let instantiate = &live["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"];
            controller(live) == Some("CronJob") && instantiate != "manual"
                || !labels[names::LABEL_HOOK].is_null()
        }
        // The credentials of a hook that writes or loads a dump.
        ("", "Secret") => name.starts_with("hook-") && !labels[names::LABEL_HOOK].is_null(),
        // Created for a Pod and named after it, as with generic ephemeral volumes.
        ("", "PersistentVolumeClaim") | ("resource.k8s.io", "ResourceClaim") => {
            controller(live) == Some("Pod")
        }
        // Derived from a Service with a selector. Those of a Service without a selector are data.
        ("", "Endpoints") => !labels["endpoints.kubernetes.io/managed-by"].is_null(),
        ("discovery.k8s.io", "EndpointSlice") => {
            let by = labels["endpointslice.kubernetes.io/managed-by"].as_str().unwrap_or_default();
            by.ends_with("-controller.k8s.io")
        }
        (GROUP, SNAPSHOT) => !labels[names::LABEL_SNAPSHOT_FOR].is_null(),
        ("", "ConfigMap") => name == "kube-root-ca.crt",
        (group, TARGET_GROUP_BINDING) => has_stack_label(group, labels),
        _ => false,
    }
}

/// Whether the object is a CronJob's or hook's Job, a hook's Secret, the Pod of a Job, or one of the operator's
/// VolumeSnapshots. These appear and disappear while the site is unchanged, and restores do not need them.
pub fn is_ephemeral(live: &Value) -> bool {
    match (group_of(live), live["kind"].as_str().unwrap_or_default()) {
        ("batch", "Job") | ("", "Secret") | (GROUP, SNAPSHOT) => is_derived(live),
        ("", "Pod") => controller(live) == Some("Job"),
        _ => false,
    }
}

/// Whether the status of this kind changes constantly and is irrelevant to a restore. Examples are
/// a CronJob's last run, an autoscaler's metrics and a quota's usage.
pub fn has_volatile_status(group: &str, kind: &str) -> bool {
    matches!(
        (group, kind),
        ("", "Namespace" | "ResourceQuota")
            | ("batch", "CronJob")
            | ("autoscaling", "HorizontalPodAutoscaler")
            | ("policy", "PodDisruptionBudget")
            | (names::GROUP, "Site" | "App")
    )
}

/// The kind that registers Pods with an AWS target group, by ARN.
pub const TARGET_GROUP_BINDING: &str = "TargetGroupBinding";

/// Whether the AWS load balancer controller created the binding for an Ingress, Service or Gateway,
/// which only its labels show. The target group is deleted with that object, and a binding to a
/// missing target group is rejected.
fn has_stack_label(group: &str, labels: &Value) -> bool {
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
    owners::controller(live)?["kind"].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn identifies_derived_objects() {
        let owned = |api_version: &str, kind: &str, owner: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x", "ownerReferences": [{"kind": owner, "controller": true}]}});
        let plain = |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "x"}});
        let mut manual_job = owned("batch/v1", "Job", "CronJob");
        manual_job["metadata"]["annotations"] =
            json!({"cronjob.kubernetes.io/instantiate": "manual"});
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
            (manual_job, false),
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
            // A ServiceAccount token Secret, created manually or by Kubernetes before 1.24.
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
    fn identifies_kinds_that_hold_site_data() {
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
