//! Clears a stale `status.deletion` from an App.
//!
//! A DeletionRequest's write can still be in flight when the App is released, and arrive after the
//! request has finished. No other controller would clear it.

use kube::ResourceExt;
use kube::api::Api;
use serde_json::json;

use crate::cluster::{
    Context, During, EventRecord, ObjectVersion, Result, patch_status_if_unchanged,
};
use crate::kinds::{App, DeletionRequest, Reason};

/// Returns whether the App's `status.deletion` is stale, given the live request of that name. Pure
/// function.
///
/// An open request clears the field itself, because its finalizer keeps it until everything is
/// released. A terminating App is left to the purge that deleted it.
pub fn is_stale(app: &App, request: Option<&DeletionRequest>) -> bool {
    let Some(deletion) = app.status.as_ref().and_then(|status| status.deletion.as_ref()) else {
        return false;
    };
    let same = |live: &&DeletionRequest| live.uid().as_ref() == Some(&deletion.request_uid);
    app.metadata.deletion_timestamp.is_none()
        && request.filter(same).is_none_or(DeletionRequest::has_ended)
}

/// Clears the App's `status.deletion` if it is stale. Returns whether it did.
pub async fn clear(ctx: &Context, app: &App) -> Result<bool> {
    let Some(deletion) = app.status.as_ref().and_then(|status| status.deletion.as_ref()) else {
        return Ok(false);
    };
    // Skip the read if no state of the request could make the field stale.
    if !is_stale(app, None) {
        return Ok(false);
    }
    let request = &deletion.request_ref.name;
    let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let live = requests.get_opt(request).await.during(format!("read DeletionRequest {request}"))?;
    if !is_stale(app, live.as_ref()) {
        return Ok(false);
    }
    let (namespace, name) = (app.namespace().unwrap_or_default(), app.name_any());
    let operation =
        format!("clear the stale hold of DeletionRequest {request} from App {namespace}/{name}");
    let api: Api<App> = Api::namespaced(ctx.client.clone(), &namespace);
    patch_status_if_unchanged(
        &api,
        &ObjectVersion::of(app),
        json!({ "deletion": null }),
        operation,
    )
    .await?;
    let message =
        format!("cleared a stale hold, because DeletionRequest {request} has already finished");
    ctx.record_event(app, &EventRecord::normal(Reason::Released, message)).await;
    Ok(true)
}
