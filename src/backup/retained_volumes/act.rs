//! Patches retained volumes, with the observed UID and resourceVersion as preconditions.

use kube::api::DynamicObject;
use kube::{Api, Resource};
use serde_json::{Value, json};

use super::blockers::Blocker;
use super::decide::Decision;
use super::facts::{Counts, RetainedVolume};
use super::observe;
use crate::cluster::{Context, EventRecord, patch_if_unchanged};
use crate::kinds::names;

/// Applies a decision to a volume and updates the counts. If the patch fails, for example because
/// of a conflict, the next sweep decides again.
pub async fn act(ctx: &Context, volume: &RetainedVolume, decision: Decision, counts: &mut Counts) {
    let before = Some(volume.is_announced());
    let (mut patch, event, after) = match decision {
        Decision::Keep(Blocker::Needed(why) | Blocker::Unknown(why)) => {
            tracing::debug!(disk = volume.precondition.name, "the volume stays retained: {why}");
            if volume.value["status"]["phase"] == "Released"
                && volume.value["metadata"]["annotations"][names::ANNOTATION_KEPT_BECAUSE] != why
            {
                write(ctx, volume, json!({ "metadata": { "annotations": { (names::ANNOTATION_KEPT_BECAUSE): why } } }), None).await;
            }
            return counts.add(before);
        }
        Decision::Wait => return counts.add(before),
        Decision::Announce(patch, event) => (patch, event, Some(true)),
        Decision::Withdraw(patch, event) => (patch, event, Some(false)),
        Decision::Release(patch, event) => (patch, event, None),
    };
    patch["metadata"]["annotations"][names::ANNOTATION_KEPT_BECAUSE] = Value::Null;
    counts.add(if write(ctx, volume, patch, Some(&event)).await { after } else { before });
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
