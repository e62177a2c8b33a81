//! The permissions of the operator, each with its reason, and the role for Apps.
//!
//! Backups read every object in a site and restores create them. The operator therefore needs to
//! read and create every kind, including kinds that are installed later. Its `delete` and `update`
//! permissions name each resource.

use serde_json::{Value, json};

use crate::kinds::names;

const ROLE: &str = "reprieve-operator";
/// The label that aggregates a ClusterRole into the role for Apps.
const AGGREGATE_TO_APP: &str = "reprieve.dev/aggregate-to-app";

/// One RBAC rule and the reason why the operator needs it.
struct Permission {
    groups: &'static [&'static str],
    resources: &'static [&'static str],
    verbs: &'static [&'static str],
    why: &'static str,
}

const PERMISSIONS: &[Permission] = &[
    Permission {
        groups: &["*"],
        resources: &["*"],
        verbs: &["get", "list", "watch", "create", "patch"],
        why: "backups read every kind in a site; restores create the objects and set their owner \
             references; the objects of Apps are watched to correct drift",
    },
    Permission {
        groups: &["reprieve.dev"],
        resources: &["sites", "apps"],
        verbs: &["delete"],
        why: "purges delete them; the guard allows this only while a DeletionRequest is purging \
             the object",
    },
    Permission {
        groups: &[""],
        resources: &["namespaces"],
        verbs: &["delete"],
        why: "purges delete site namespaces and drills delete their scratch namespaces; the guard \
             allows this for a site namespace only during its purge",
    },
    Permission {
        groups: &["reprieve.dev"],
        resources: &["restores"],
        verbs: &["delete"],
        why: "drills delete their Restores after recording the results; the guard prevents the \
             operator from deleting other Restores",
    },
    Permission {
        groups: &["reprieve.dev"],
        resources: &["backups"],
        verbs: &["delete"],
        why: "only the last three Backup objects of a site are kept, and a Backup is deleted when \
             its archive expires",
    },
    Permission {
        groups: &["snapshot.storage.k8s.io"],
        resources: &["volumesnapshots", "volumesnapshotcontents"],
        verbs: &["delete"],
        why: "the snapshots of a backup are deleted when it expires or fails; the guard prevents \
             the operator from deleting other snapshots",
    },
    Permission {
        groups: &[""],
        resources: &["serviceaccounts"],
        verbs: &["impersonate"],
        why: "each App is applied as its ServiceAccount, so an App cannot exceed the permissions \
             of that ServiceAccount",
    },
    Permission {
        groups: &["rbac.authorization.k8s.io"],
        resources: &["clusterroles"],
        verbs: &["bind"],
        why: "the operator binds reprieve-app in each site namespace and restores the bindings of \
             a site",
    },
    Permission {
        groups: &["rbac.authorization.k8s.io"],
        resources: &["roles"],
        verbs: &["bind", "escalate"],
        why: "restores recreate the Roles and RoleBindings of a site, whatever permissions they \
             grant in its namespaces",
    },
];

/// Permissions in the operator's namespace.
const NAMESPACE_PERMISSIONS: &[Permission] = &[Permission {
    groups: &["coordination.k8s.io"],
    resources: &["leases"],
    verbs: &["update"],
    why: "leader election renews this Lease, so that only one replica is active",
}];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequiredPermission {
    /// The API group. Empty for the core group.
    pub group: &'static str,
    /// The plural resource name, or `*` for all resources.
    pub resource: &'static str,
    pub verb: &'static str,
    /// The namespace. `None` means all namespaces.
    pub namespace: Option<&'static str>,
    /// The resource name. `None` means all objects.
    pub name: Option<&'static str>,
}

pub fn operator_permissions() -> Vec<RequiredPermission> {
    let own = NAMESPACE_PERMISSIONS
        .iter()
        .map(|r| (r, Some(names::OPERATOR_NAMESPACE), Some(names::LEASE)));
    let all = PERMISSIONS.iter().map(|permission| (permission, None, None)).chain(own);
    let mut needs = vec![];
    for (permission, namespace, name) in all {
        for &group in permission.groups {
            for &resource in permission.resources {
                for &verb in permission.verbs {
                    needs.push(RequiredPermission { group, resource, verb, namespace, name });
                }
            }
        }
    }
    needs
}

/// Returns the verbs, resources and reason of each operator permission, for the docs.
pub fn explained_permissions() -> Vec<(String, String, &'static str)> {
    let on = |permission: &Permission, scope: &str| {
        let groups = permission.groups.join(",");
        let resources = permission.resources.join(", ");
        let of = if groups.is_empty() || groups == "*" { "" } else { &*format!(" ({groups})") };
        format!("{resources}{of}{scope}")
    };
    let scope = format!(" `{}` in `{}`", names::LEASE, names::OPERATOR_NAMESPACE);
    let all = PERMISSIONS.iter().map(|permission| (permission, String::new()));
    let own = NAMESPACE_PERMISSIONS.iter().map(|permission| (permission, scope.clone()));
    all.chain(own).map(|(r, scope)| (r.verbs.join(", "), on(r, &scope), r.why)).collect()
}

/// Returns the operator's namespace, ServiceAccount, roles and bindings, and the roles for Apps, in
/// the order in which to apply them.
pub fn operator_rbac() -> Vec<Value> {
    let namespace = names::OPERATOR_NAMESPACE;
    let rbac = |kind: &str, metadata: Value| json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": metadata });
    let role = |kind: &str, mut metadata: Value, permissions: &[Permission], name: Option<&str>| {
        metadata["annotations"] = json!({ "reprieve.dev/why": reasons(permissions) });
        let mut role = rbac(kind, metadata);
        role["rules"] = permissions.iter().map(|permission| permission.rule(name)).collect();
        role
    };
    let binding = |kind: &str, metadata: Value, role: &str| {
        let mut binding = rbac(kind, metadata);
        binding["roleRef"] =
            json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": role, "name": ROLE });
        binding["subjects"] = json!([{
            "kind": "ServiceAccount", "name": names::OPERATOR_ACCOUNT, "namespace": namespace,
        }]);
        binding
    };
    // Apps get the permissions of a namespace admin, plus those that the platform aggregates.
    let mut app_role = rbac("ClusterRole", json!({ "name": names::APP_ACCOUNT }));
    app_role["aggregationRule"] = json!({ "clusterRoleSelectors": [
        { "matchLabels": { "rbac.authorization.k8s.io/aggregate-to-admin": "true" } },
        { "matchLabels": { (AGGREGATE_TO_APP): "true" } },
    ]});
    // Restores set owner references as this ServiceAccount on clusters that check permissions for
    // them, such as OpenShift.
    let labels = json!({ (AGGREGATE_TO_APP): "true" });
    let metadata = json!({ "name": format!("{}-owners", names::APP_ACCOUNT), "labels": labels });
    let mut owners = rbac("ClusterRole", metadata);
    owners["rules"] =
        json!([{ "apiGroups": ["*"], "resources": ["*/finalizers"], "verbs": ["update"] }]);
    let cluster_scoped = || json!({ "name": ROLE });
    let own = || json!({ "name": ROLE, "namespace": namespace });
    vec![
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } }),
        json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": { "name": names::OPERATOR_ACCOUNT, "namespace": namespace },
        }),
        role("ClusterRole", cluster_scoped(), PERMISSIONS, None),
        binding("ClusterRoleBinding", cluster_scoped(), "ClusterRole"),
        role("Role", own(), NAMESPACE_PERMISSIONS, Some(names::LEASE)),
        binding("RoleBinding", own(), "Role"),
        owners,
        app_role,
    ]
}

impl Permission {
    fn rule(&self, name: Option<&str>) -> Value {
        let mut rule =
            json!({ "apiGroups": self.groups, "resources": self.resources, "verbs": self.verbs });
        if let Some(name) = name {
            rule["resourceNames"] = json!([name]);
        }
        rule
    }
}

/// Lists the reason for each permission, one per line.
fn reasons(permissions: &[Permission]) -> String {
    let why = permissions.iter().map(|permission| {
        format!(
            "{} {}: {}",
            permission.verbs.join(","),
            permission.resources.join(","),
            permission.why
        )
    });
    why.collect::<Vec<_>>().join("\n")
}
