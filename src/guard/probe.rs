//! Probes: dry-run requests that the guard must deny. They show that a policy is enforced, which
//! comparing its definition cannot.

use serde_json::{Value, json};

use super::policy;
use super::static_form::STATIC_SUFFIX;
use crate::kinds::names;

#[derive(Clone, Debug, PartialEq)]
pub struct Probe {
    /// The policy that must deny the request. See [`is_denied_by`].
    pub policy: &'static str,
    /// The request that the operator sends with `dryRun=All`.
    pub request: ProbeRequest,
}

/// The request of a probe. It is forbidden for every user, including the operator. A probe is
/// skipped if no suitable object exists, because the policy then has nothing to protect.
#[derive(Clone, Debug, PartialEq)]
pub enum ProbeRequest {
    /// Deletes a Site whose deletion phase is not `Purging`.
    DeleteSite,
    /// Deletes a namespace that has the Site label but not the purge annotation.
    DeleteNamespace,
    PatchSite(Value),
    PatchDeletionRequest(Value),
}

/// Returns all probes. Each violates exactly one policy, because the API server reports only one.
///
/// The operator cannot probe policies that allow its own requests (finalizers, status, labels and
/// annotations). Those are only compared with their generated definitions.
pub fn probes() -> Vec<Probe> {
    let probe_user = "reprieve:probe";
    let annotate = |key: &str, value: &str| json!({"metadata": {"annotations": {key: value}}});
    vec![
        Probe { policy: policy::DELETE_ENTITIES, request: ProbeRequest::DeleteSite },
        Probe { policy: policy::DELETE_NAMESPACES, request: ProbeRequest::DeleteNamespace },
        Probe {
            policy: policy::OWNER_REFERENCES,
            request: ProbeRequest::PatchSite(json!({"metadata": {"ownerReferences": [owner()]}})),
        },
        Probe {
            policy: policy::APPROVALS,
            request: ProbeRequest::PatchDeletionRequest(annotate(
                &format!("{}probe", names::APPROVAL_PREFIX),
                &format!("probe {probe_user}"),
            )),
        },
        Probe {
            policy: policy::REQUESTED_BY,
            request: ProbeRequest::PatchDeletionRequest(annotate(
                names::ANNOTATION_REQUESTED_BY,
                probe_user,
            )),
        },
    ]
}

fn owner() -> Value {
    let uid = "00000000-0000-0000-0000-000000000000";
    json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "probe", "uid": uid})
}

/// Returns a Site whose creation the policy for owner references denies to every user.
pub fn forbidden_site() -> Value {
    json!({
        "apiVersion": names::API_VERSION, "kind": "Site",
        "metadata": {"name": "reprieve-probe", "ownerReferences": [owner()]},
        "spec": {"id": "reprieve-probe", "tenant": {"name": "probe"}},
    })
}

/// Whether an API server error is a denial by this policy and its own binding. Other errors, such
/// as missing permissions or a missing object, prove nothing.
///
/// If the policy is also loaded from disk, the API server names the static copy. Either copy shows
/// that the rule is enforced. A separate comparison checks that the API objects exist.
pub fn is_denied_by(message: &str, policy: &str) -> bool {
    ["", STATIC_SUFFIX].iter().any(|suffix| {
        message.contains(&format!(
            "ValidatingAdmissionPolicy '{policy}{suffix}' with binding '{policy}{suffix}' denied request"
        ))
    })
}
