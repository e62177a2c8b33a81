//! Writes the edits of a hold.

use serde_json::{Value, json};

use super::workload::Edit;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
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
    let mut live = write(edit.patch.clone(), json!(edit.precondition.resource_version)).await?;
    if !edit.removes_record {
        return Ok(());
    }
    // Give up field ownership, so that a later server-side apply does not conflict with the hold.
    for _ in 0..DISOWN_ATTEMPTS {
        let Some(patch) = disown(&live) else { return Ok(()) };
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
        "reverted the object, but could not remove {} from its managedFields",
        names::HOLD_MANAGER
    );
    Ok(())
}

/// Returns the patch that removes the hold's field manager, if other managers remain.
fn disown(live: &Value) -> Option<Value> {
    let managers = live["metadata"]["managedFields"].as_array()?;
    let others: Vec<&Value> =
        managers.iter().filter(|entry| entry["manager"] != names::HOLD_MANAGER).collect();
    let is_among_others = !others.is_empty() && others.len() < managers.len();
    is_among_others.then(|| json!({ "metadata": { "managedFields": others } }))
}
