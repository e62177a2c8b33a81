//! Patches retained volumes, with the observed UID and resourceVersion as preconditions.

use kube::api::DynamicObject;
use kube::{Api, Resource};
use serde_json::{Value, json};

use super::blockers::Blocker;
use super::decide::Decision;
use super::facts::RetainedVolume;
use super::observe;
use crate::cluster::objects::hold_record::merge;
use crate::cluster::{Context, EventRecord, patch_if_unchanged};
use crate::kinds::names;

/// Applies a decision to a volume. Returns whether its release is announced now, or `None` if it was released. If the patch
/// fails, for example because of a conflict, the next sweep decides again.
pub async fn act(ctx: &Context, volume: &RetainedVolume, decision: Decision) -> Option<bool> {
    let before = Some(volume.is_announced());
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
            if volume.value["status"]["phase"] == "Released" && *noted != json!(blocker) {
                write(ctx, volume, patch, None).await;
            }
            return before;
        }
        Decision::Announce(patch, event) => (patch, event, Some(true)),
        Decision::Withdraw(patch, event) => (patch, event, Some(false)),
        Decision::Release(patch, event) => (patch, event, None),
    };
    merge(&mut patch, fields.clone());
    if write(ctx, volume, patch, Some(event)).await { after } else { before }
}

/// Patches the volume and emits the event. Returns whether the patch succeeded.
async fn write(
    ctx: &Context,
    volume: &RetainedVolume,
    patch: Value,
    event: Option<&EventRecord>,
) -> bool {
    let kind = observe::kind(volume);
    let api: Api<DynamicObject> = Api::all_with(ctx.client.clone(), &kind);
    match patch_if_unchanged(&api, &volume.precondition, patch).await {
        Ok(live) => {
            if let Some(event) = event {
                ctx.record_event_of(&live.object_ref(&kind), event).await;
            }
            true
        }
        Err(error) => {
            tracing::warn!(
                disk = volume.precondition.name,
                "cannot patch a retained volume; retrying in the next sweep: {error}"
            );
            false
        }
    }
}
