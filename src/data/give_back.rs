//! Makes a volume available again that Kubernetes has bound to a mover's PVC, and that the mover has not used.

use serde_json::{Value, json};

use super::volumes::claim_and_volume;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::merge;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::hold::gate::{Action, permit};
use crate::hold::read::parse_workload;
use crate::hold::workload::HeldKind;
use crate::kinds::names::{DATA_NAMESPACE, LABEL_MOVER};
use crate::snapshots::objects::{OWNER, Owner};

/// The annotation on a volume that is being given back.
const GIVE_BACK: &str = "reprieve.dev/give-back";

pub(super) fn has_begun(volume: &Value) -> bool {
    volume["metadata"]["annotations"][GIVE_BACK].is_string()
}

/// Retains the volume and labels it for cleanup, before the mover's PVC is deleted.
pub(super) async fn begin(ctx: &Context, owner: &Owner, volume: &Value) -> Result<()> {
    let mut patch = json!({ "metadata": owner.marks(LABEL_MOVER) });
    patch["metadata"]["annotations"][GIVE_BACK] = json!("true");
    let held = parse_workload(HeldKind::Volume, "PersistentVolume", volume);
    if let Some(edit) = held
        .keep(&Holder::Binding(owner.uid.clone()), DATA_NAMESPACE)
        .filter(|_| !held.is_retained())
    {
        merge(&mut patch, edit.patch);
    }
    untyped::patch(&ctx.client, volume, patch).await.map(drop)
}

/// Takes the next step. Returns whether the volume is as it was before.
pub(super) async fn advance(ctx: &Context, volume: &Value) -> Result<bool> {
    let claim = match Volume::of(volume).claim {
        Some(claim) => claim_and_volume(ctx, &claim).await?.0,
        None => None,
    };
    if volume["spec"]["claimRef"]["namespace"] == DATA_NAMESPACE {
        if claim.is_none() {
            untyped::patch(&ctx.client, volume, json!({ "spec": { "claimRef": null } })).await?;
        }
        return Ok(false);
    }
    let own = Owner::in_label(volume, LABEL_MOVER).map(|it| Holder::Binding(it.uid));
    let Ok(token) = permit(Action::Release { volume, claim: claim.as_ref(), own: own.as_slice() })
    else {
        return Ok(false);
    };
    let mut patch = token.into_edit().map_or(json!({}), |(edit, _)| edit.patch);
    let annotations = json!({ (OWNER): null, (GIVE_BACK): null });
    merge(
        &mut patch["metadata"],
        json!({ "labels": { (LABEL_MOVER): null }, "annotations": annotations }),
    );
    untyped::patch(&ctx.client, volume, patch).await.map(|_| true)
}
