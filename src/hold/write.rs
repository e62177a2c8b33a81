//! Writes the edits of a hold.

use serde_json::{Value, json};

use super::workload::Edit;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::managers::{entries, entries_patch, is_same_writer};
use crate::cluster::{Context, During, Result};
use crate::kinds::names;

/// Conflicts are likely, because the controller of a restarted workload keeps updating its status.
const DISOWN_ATTEMPTS: usize = 10;

/// Applies an edit if the object is unchanged since it was read.
pub async fn apply_edit(ctx: &Context, edit: &Edit) -> Result<()> {
    let path = object_path(&edit.collection, &edit.precondition.name);
    let plural = edit.collection.rsplit('/').next().unwrap_or_default();
    let operation = format!("change {plural} {}", edit.precondition.name);
    let write = async |mut patch: Value, version: Value| -> Result<Value> {
        patch["metadata"]["uid"] = json!(edit.precondition.uid);
        patch["metadata"]["resourceVersion"] = version;
        let to = http::Request::patch(format!("{path}?fieldManager={}", names::HOLD_MANAGER));
        let type_ = "application/merge-patch+json";
        request::send(&ctx.client, to, type_, patch.to_string()).await.during(&operation)
    };
    // Volumes have no manifests, and are edited far more often.
    let before: Option<Value> = match edit.collection.contains("/namespaces/") {
        true => request::get(&ctx.client, &path).await.during(&operation)?,
        false => None,
    };
    let before = before.unwrap_or_default();
    let mut live = write(edit.patch.clone(), json!(edit.precondition.resource_version)).await?;

    for _ in 0..DISOWN_ATTEMPTS {
        let Some(patch) = return_fields(&before, &live, edit.removes_record) else { return Ok(()) };
        match write(patch, live["metadata"]["resourceVersion"].clone()).await {
            Err(error) if error.status().is_some_and(|s| matches!(s.code, 404 | 409)) => {}
            result => return result.map(drop),
        }
        let now: Option<Value> = request::get(&ctx.client, &path).await.during(&operation)?;
        live =
            now.filter(|now| now["metadata"]["uid"] == *edit.precondition.uid).unwrap_or_default();
    }
    tracing::warn!(
        path,
        "changed the object, but could not give its fields back to their managers"
    );
    Ok(())
}

/// Returns the patch that gives each server-side apply the fields that it had `before` the edit.
/// The hold shares them until it `ends`, so that an apply without force cannot reverse it.
fn return_fields(before: &Value, live: &Value, ends: bool) -> Option<Value> {
    let mut managers: Vec<Value> = entries(live).cloned().collect();
    managers.retain(|entry| !ends || entry["manager"] != names::HOLD_MANAGER);

    // An App takes its fields back itself.
    for applied in entries(before)
        .filter(|it| it["operation"] == "Apply" && it["manager"] != names::APP_MANAGER)
    {
        // Another time means that the manager has applied its manifest again.
        let is_unchanged =
            |entry: &&mut Value| is_same_writer(entry, applied) && entry["time"] == applied["time"];
        if let Some(entry) = managers.iter_mut().find(is_unchanged) {
            entry.clone_from(applied);
        }
    }

    entries_patch(live, managers)
}
