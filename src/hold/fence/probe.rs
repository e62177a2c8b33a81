//! Asks the API server whether it enforces a fence.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Context;
use crate::cluster::client::impersonate::request_as;
use crate::cluster::client::request;
use crate::guard::{is_denied_by, policy};
use crate::kinds::names;

/// The API server judges by a cached copy of the namespace, which lags by far less than these probes take.
const PROBES: usize = 25;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Allowed,
    Fenced,
    /// Another rule has refused the probe first.
    Unknown,
}

/// Waits briefly until the API server gives another answer for a PVC. Returns whether it does.
pub async fn admission_leaves(
    ctx: &Context,
    namespace: &str,
    claim: Option<&String>,
    old: Admission,
) -> bool {
    let Some(claim) = claim else { return true };
    for _ in 0..PROBES {
        if probe(ctx, namespace, claim).await != old {
            return true;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    false
}

/// Tries to create the PVC as the Site's ServiceAccount, in a dry run.
async fn probe(ctx: &Context, namespace: &str, claim: &str) -> Admission {
    let Some(builder) = request_as(namespace, names::APP_ACCOUNT) else {
        return Admission::Unknown;
    };
    let post = builder
        .method(http::Method::POST)
        .uri(format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims?dryRun=All"));
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let body = json!({ "metadata": { "name": claim }, "spec": spec });

    match request::send::<Value>(&ctx.client, post, "application/json", body.to_string()).await {
        Err(kube::Error::Api(status)) if is_denied_by(&status.message, policy::FENCE) => {
            Admission::Fenced
        }
        // Quotas and the check for an existing name come after the policy.
        Err(kube::Error::Api(status))
            if status.code == 409 || status.message.contains("exceeded quota") =>
        {
            Admission::Allowed
        }
        Err(_) => Admission::Unknown,
        Ok(_) => Admission::Allowed,
    }
}
