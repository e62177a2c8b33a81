//! Patches retained volumes, with the observed UID and resourceVersion as preconditions.

use kube::api::DynamicObject;
use kube::{Api, Resource};
use serde_json::{Value, json};

use super::blockers::Blocker;
use super::decide::Decision;
use super::facts::{RetainedVolume, State};
use super::observe;
use crate::cluster::objects::hold_record::merge;
use crate::cluster::{Context, EventRecord, Result, patch_if_unchanged};
use crate::kinds::names;

/// Applies a decision to a volume, and returns its new state.
pub async fn act(ctx: &Context, volume: &RetainedVolume, decision: Decision) -> Result<State> {
    let blocker = match &decision {
        Decision::Keep(Blocker::Needed(why) | Blocker::Unknown(why)) => Some(why),
        _ => None,
    };
    let mut patch =
        json!({ "metadata": { "annotations": { (names::ANNOTATION_KEPT_BECAUSE): blocker } } });
    let (fields, event, after) = match &decision {
        Decision::Keep(_) | Decision::Wait => {
            tracing::debug!(disk = volume.precondition.name, blocker, "the volume stays retained");
            let noted = &volume.value["metadata"]["annotations"][names::ANNOTATION_KEPT_BECAUSE];
            let is_listed = !volume.is_content() && !volume.summary().is_bound;
            if is_listed && *noted != json!(blocker) {
                write(ctx, volume, patch, None).await?;
            }
            return Ok(volume.state());
        }
        Decision::Announce(patch, event) => (patch, event, State::Announced),
        Decision::Withdraw(patch, event) => (patch, event, State::Kept),
        Decision::Release(patch, event) => (patch, event, State::Released),
    };
    merge(&mut patch, fields.clone());
    write(ctx, volume, patch, Some(event)).await?;
    Ok(after)
}

/// Patches the volume and emits the event.
async fn write(
    ctx: &Context,
    volume: &RetainedVolume,
    patch: Value,
    event: Option<&EventRecord>,
) -> Result<()> {
    let kind = observe::kind(volume);
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &kind);
    let live = patch_if_unchanged(&api, &volume.precondition, patch).await?;
    if let Some(event) = event {
        ctx.record_event_of(&live.object_ref(&kind), event).await;
    }
    Ok(())
}
