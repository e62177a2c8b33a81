//! The order in which a site's objects are archived and restored. Pure.

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::names;

/// The rank of PVCs.
pub(crate) const CLAIMS: u8 = 6;
/// The rank of custom resources and of other kinds without a specific rank.
pub(crate) const CUSTOM: u8 = 10;
/// The rank of workload revisions.
pub(crate) const REVISIONS: u8 = 11;
/// The rank of Apps.
pub(crate) const APPS: u8 = 13;

/// Returns the position of an object in the restore order.
pub fn rank(key: &ObjectKey) -> u8 {
    match (key.group.as_str(), key.kind.as_str()) {
        (names::GROUP, "Site") => 0,
        ("", "Namespace") => 1,
        ("", "ServiceAccount") => 2,
        ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => 3,
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => 4,
        ("", "ConfigMap" | "Secret") => 5,
        // Network policies of any API group must exist before Pods start.
        (_, kind) if kind.ends_with("NetworkPolicy") => 5,
        ("", "PersistentVolumeClaim") => CLAIMS,
        ("", "Service") => 7,
        // Standalone Pods already have their limits, and may have been admitted before the quota
        // was full.
        ("", "Pod") => 8,
        // These apply to every Pod that a controller creates afterwards.
        ("", "ResourceQuota" | "LimitRange") => 9,
        // Create revisions before their workload, so that it adopts them and keeps its history.
        ("apps", "ReplicaSet" | "ControllerRevision") => REVISIONS,
        // Workloads depend on everything above, including custom resources.
        ("apps" | "batch", _) | ("", "ReplicationController") => 12,
        // Apps come last, so that their objects already exist.
        (names::GROUP, "App") => APPS,
        // Cluster-scoped objects such as classes, which PVCs and workloads refer to.
        _ if key.namespace.is_none() => 5,
        _ => CUSTOM,
    }
}

/// Groups ranks that do not depend on each other and can be restored concurrently. The stage never
/// decreases with the rank, so a stream that is sorted by rank is also sorted by stage.
pub(crate) fn stage(rank: u8) -> u8 {
    match rank {
        // A binding needs its role, and a token Secret needs its ServiceAccount.
        2 | 3 => 2,
        4..=7 => 4,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_come_first() {
        let order = [
            "Namespace/a",
            "ServiceAccount/a/x",
            "Role.rbac.authorization.k8s.io/a/x",
            "ClusterRoleBinding.rbac.authorization.k8s.io/x",
            "StorageClass.storage.k8s.io/x",
            "PersistentVolumeClaim/a/x",
            "Service/a/x",
            "Pod/a/x",
            "LimitRange/a/x",
            "Database.example.com/a/x",
            "ReplicaSet.apps/a/x",
            "Deployment.apps/a/x",
            "App.reprieve.dev/a/x",
        ];
        let ranks: Vec<u8> =
            order.iter().map(|text| rank(&text.parse::<ObjectKey>().unwrap())).collect();
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
        let stages: Vec<u8> = ranks.into_iter().map(stage).collect();
        assert_eq!(stages, [1, 2, 2, 4, 4, 4, 4, 8, 9, 10, 11, 12, 13]);
    }
}
