//! ClusterRoles for users. The guard further restricts the requests that these roles authorize.

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::kinds::names;

pub(in crate::guard) const APPROVER: &str = "reprieve-approver";

const READ: &[&str] = &["get", "list", "watch"];

/// Returns the ClusterRoles for users.
///
/// - `reprieve-viewer` reads all Reprieve kinds, events, and the health of the operator and the guard. Every
///   other role includes these permissions.
/// - `reprieve-requester` requests and cancels deletions.
/// - `reprieve-approver` approves and rejects deletions.
/// - `reprieve-restorer` runs backups, restores and drills, and cancels deletions.
/// - `reprieve-site-admin` creates and edits Sites, and adopts namespaces.
/// - `reprieve-legal` places and lifts legal holds.
/// - `reprieve-policy-admin` manages DeletionPolicies and Notifiers, and upgrades the CRDs.
///
/// No role needs permission to delete a Site.
pub fn user_roles() -> Vec<ClusterRole> {
    vec![
        role(
            "reprieve-viewer",
            "View Sites, Apps, DeletionRequests, Backups, Restores and all other Reprieve \
             resources.",
            &[],
        ),
        role(
            "reprieve-requester",
            "Create and cancel DeletionRequests.",
            &[("deletionrequests", &["create", "patch", "update", "delete"])],
        ),
        role(
            APPROVER,
            "Approve and reject the DeletionRequests of other users.",
            &[("deletionrequests", &[names::VERB_APPROVE, "patch"])],
        ),
        role(
            "reprieve-restorer",
            "Restore Sites, Apps and volumes from the recycle bin, undo deletions and changes, cancel \
             restores, run drills, create backups, release held backups and cancel DeletionRequests.",
            &[
                ("deletionrequests", &["patch"]),
                ("backups", &["create", "patch"]),
                ("restores", &["create", "patch", "update", "delete"]),
                ("restoredrills", &["create", "patch", "update", "delete"]),
            ],
        ),
        site_admin(),
        legal(),
        policy_admin(),
    ]
}

fn legal() -> ClusterRole {
    let description = "Place and lift legal holds. The guard denies other changes to Sites.";
    let mut role =
        role("reprieve-legal", description, &[("sites", &["patch", names::VERB_LIFT_HOLD])]);
    role.rules.get_or_insert_default().push(holds_without_site("patch"));
    role
}

fn holds_without_site(verb: &str) -> PolicyRule {
    PolicyRule {
        resource_names: Some(vec![names::LEGAL_HOLDS.to_owned()]),
        ..rule("", &["configmaps"], &[verb])
    }
}

/// `adopt` annotates namespaces, and lists the labels of their objects to find other tenants.
fn site_admin() -> ClusterRole {
    let mut role = role(
        "reprieve-site-admin",
        "Create and edit Sites, and adopt namespaces. Hooks run Jobs in the namespaces of a Site, so \
         this role gives control over every tenant.",
        &[("sites", &["create", "patch", "update"])],
    );
    role.rules.get_or_insert_default().extend([
        rule("", &["namespaces"], &["get", "list", "patch"]),
        rule("", &["configmaps", "persistentvolumeclaims", "services"], &["list"]),
        rule("apps", &["daemonsets", "deployments", "statefulsets"], &["list"]),
        rule("batch", &["cronjobs"], &["list"]),
    ]);
    role
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> PolicyRule {
    let owned = |all: &[&str]| all.iter().map(|it| (*it).to_owned()).collect();
    PolicyRule {
        api_groups: Some(owned(&[group])),
        resources: Some(owned(resources)),
        verbs: owned(verbs),
        ..PolicyRule::default()
    }
}

/// The `upgrade` verb only satisfies the guard. To change a CRD, a user also needs ordinary write
/// permission on it.
fn policy_admin() -> ClusterRole {
    let verbs = &["create", "patch", "update", "delete", names::VERB_WEAKEN];
    let mut role = role(
        "reprieve-policy-admin",
        "Manage Notifiers and DeletionPolicies, including weakening a policy and lifting a freeze. \
         Delete completed DeletionRequests. Grants the upgrade verb for the Reprieve CRDs.",
        &[
            ("deletionpolicies", verbs),
            ("notifiers", &["create", "patch", "update", "delete"]),
            ("deletionrequests", &["delete", names::VERB_DELETE_TOMBSTONE]),
        ],
    );
    let upgrade =
        rule("apiextensions.k8s.io", &["customresourcedefinitions"], &[names::VERB_UPGRADE]);
    role.rules.get_or_insert_default().push(upgrade);
    role
}

/// Rules for reading events, recent purges, volumes and their classes, and for checking that the operator is running and the guard exists.
fn health() -> [PolicyRule; 8] {
    let resource_names = Some(vec![names::LEASE.to_owned(), names::STORE_LEASE.to_owned()]);
    [
        PolicyRule { resource_names, ..rule("coordination.k8s.io", &["leases"], &["get"]) },
        rule("admissionregistration.k8s.io", &["validatingadmissionpolicybindings"], READ),
        PolicyRule {
            resource_names: Some(vec![names::LEDGER.to_owned()]),
            ..rule("", &["configmaps"], &["get"])
        },
        rule("", &["events"], READ),
        rule("", &["persistentvolumes"], READ),
        rule("storage.k8s.io", &["storageclasses"], &["list"]),
        rule("snapshot.storage.k8s.io", &["volumesnapshotclasses"], &["list"]),
        rule("events.k8s.io", &["events"], READ),
    ]
}

fn role(name: &str, description: &str, more: &[(&str, &[&str])]) -> ClusterRole {
    let rules = [("*", READ)].into_iter().chain(more.iter().copied());
    ClusterRole {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([("app.kubernetes.io/part-of".to_owned(), "reprieve".to_owned())].into()),
            annotations: Some(
                [("kubernetes.io/description".to_owned(), description.to_owned())].into(),
            ),
            ..ObjectMeta::default()
        },
        rules: Some(
            rules
                .map(|(resource, verbs)| rule(names::GROUP, &[resource], verbs))
                .chain(health())
                .chain([holds_without_site("get")])
                .collect(),
        ),
        ..ClusterRole::default()
    }
}
