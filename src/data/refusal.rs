//! Recognizes that an admission policy refuses a mover, which no retry can change.

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;

use super::job::LiveMover;
use super::report::{Cause, Failure};
use crate::cluster::{Context, During, Error, Result};
use crate::kinds::names::{DATA_NAMESPACE, OPERATOR_USER};

/// The refusals of Kubernetes that end when other movers do, or when a controller has caught up.
const TRANSIENT: [&str; 4] = [
    "exceeded quota",
    "status unknown for quota",
    "error looking up service account",
    "not yet ready to handle",
];
const MAX_CHARACTERS: usize = 400;

fn lasting(message: &str) -> Option<Failure> {
    let cause: String = message.chars().take(MAX_CHARACTERS).collect();
    let why = format!(
        "the cluster refuses the mover: {cause}; allow movers in the namespace {DATA_NAMESPACE}"
    );
    (!TRANSIENT.iter().any(|it| message.contains(it))).then(|| Failure::new(Cause::Permanent, why))
}

/// Interprets the failed creation of one of a mover's objects.
pub fn of_request(error: &Error) -> Option<Failure> {
    let status = error.status().filter(|it| matches!(it.code, 400 | 403 | 422))?;
    // A permission can be missing for a moment while the chart is upgraded.
    lasting(&status.message)
        .filter(|_| !status.message.contains(&format!("User {OPERATOR_USER:?} cannot")))
}

/// Finds out whether the Pod of a Job is refused. Only an event says so.
pub(super) async fn of_pod(ctx: &Context, mover: &LiveMover) -> Result<Option<Failure>> {
    let Some(uid) = mover.job["metadata"]["uid"].as_str().filter(|_| mover.pods.is_empty()) else {
        return Ok(None);
    };

    let api: Api<Event> = Api::namespaced(ctx.client.clone(), DATA_NAMESPACE);
    let params = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    let events = api.list(&params).await.during("list the events of a mover")?;

    let newest = events.into_iter().max_by_key(|it| it.last_timestamp.clone());
    let message =
        newest.filter(|it| it.reason.as_deref() == Some("FailedCreate")).and_then(|it| it.message);
    let refused = message.filter(|it| it.contains("is forbidden") || it.contains("denied"));
    Ok(refused.as_deref().and_then(lasting))
}
