//! Moves a filled volume from its mover's PVC to its final one. The volume is retained until that PVC is bound.

use serde_json::{Value, json};

use super::disposal::{discard_or_keep, of_filled};
use super::job::{PREFIX, Transfer};
use super::report::LostFiles;
use super::volumes::{
    FILLED_BY, FILLED_FOR, FOR_DRILL, Filled, claim_and_volume, claim_of, filled, filled_by,
};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::merge;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::hold::gate::{Action, permit};
use crate::hold::volumes::held;
use crate::kinds::names::{DATA_NAMESPACE, LABEL_MOVER};
use crate::snapshots::objects::OWNER;

/// The PVC that a volume was filled for.
pub struct Recipient<'a> {
    pub manifest: &'a Value,
    pub site: &'a str,
    pub site_id: &'a str,
    /// Whether another PVC of its name must be deleted first. The volume is then not reserved by name, because
    /// Kubernetes would bind it to that PVC if it is pending.
    pub replaces_claim: bool,
    pub is_drill: bool,
}

/// Whether no PVC has taken a volume since it was filled.
fn is_untaken(volume: &Value) -> bool {
    let (uid, metadata) = (&volume["spec"]["claimRef"]["uid"], &volume["metadata"]);
    [&Value::Null, &metadata["labels"][LABEL_MOVER], &metadata["annotations"][FILLED_FOR]]
        .contains(&uid)
}

/// Returns the volume that was filled and handed over, and that no other PVC has taken.
pub async fn handed_over(ctx: &Context, transfer: &Transfer) -> Result<Option<Filled>> {
    let (_, volume) = claim_and_volume(ctx, &claim_of(&transfer.name())).await?;
    let is_reserved = |volume: &Value| {
        Volume::of(volume).claim.as_ref() == Some(&transfer.subject)
            && (is_untaken(volume) || volume["status"]["phase"] != "Released")
    };
    Ok(volume.filter(is_reserved).and_then(|it| filled(&it, transfer)))
}

/// Retains the filled volume and names its final PVC in it, in one write.
pub async fn hand_over(
    ctx: &Context,
    transfer: &Transfer,
    to: &Recipient<'_>,
    lost: &LostFiles,
) -> Result<Option<Filled>> {
    let (Some(claim), Some(volume)) = claim_and_volume(ctx, &claim_of(&transfer.name())).await?
    else {
        return Ok(None);
    };
    let uid = &claim["metadata"]["uid"];
    if volume["spec"]["claimRef"]["uid"] != *uid
        || !claim["metadata"]["deletionTimestamp"].is_null()
    {
        return Ok(None);
    }
    let (namespace, name) = split_claim(&transfer.subject);
    // No PVC has the UID of the Restore. With that of the mover's PVC, Kubernetes would bind the two again.
    let placeholder = to.replaces_claim.then_some(&transfer.owner.uid);
    let mut patch = json!({
        "metadata": { "annotations": {
            (FILLED_FOR): uid, (FILLED_BY): filled_by(transfer, lost), (FOR_DRILL): to.is_drill.then_some("true"),
        } },
        "spec": { "accessModes": to.manifest["spec"]["accessModes"], "claimRef": {
            "namespace": namespace, "name": name, "uid": placeholder, "resourceVersion": null,
        } },
    });
    merge(&mut patch["metadata"], transfer.owner.marks(LABEL_MOVER));
    if let Some(edit) =
        held(&volume, to.site_id).keep(&Holder::Binding(transfer.owner.uid.clone()), to.site)
    {
        merge(&mut patch, edit.patch);
    }
    Ok(filled(&untyped::patch(&ctx.client, &volume, patch).await?, transfer))
}

/// Ends the hand-over after its Restore. A volume that no PVC has asked for is discarded. Returns false while its PVC is
/// still being bound.
pub(super) async fn settle(ctx: &Context, live: &Value) -> Result<bool> {
    let (mut volume, metadata) = (live.clone(), &live["metadata"]);
    let own =
        &[Holder::Binding(metadata["labels"][LABEL_MOVER].as_str().unwrap_or_default().to_owned())];
    let target = Volume::of(live).claim;
    let claim = match &target {
        Some(claim) => claim_and_volume(ctx, claim).await?.0,
        None => None,
    };
    let claim = claim.filter(|it| {
        it["spec"]["volumeName"] == metadata["name"]
            && it["metadata"]["deletionTimestamp"].is_null()
    });
    let (filled_for, is_drill) =
        (&metadata["annotations"][FILLED_FOR], metadata["annotations"][FOR_DRILL].is_string());
    let is_abandoned =
        target.is_some() && claim.is_none() && is_untaken(live) && filled_for.is_string();
    if is_abandoned {
        let reference = json!({ "namespace": DATA_NAMESPACE, "name": format!("{PREFIX}abandoned"), "uid": filled_for });
        volume = untyped::patch(&ctx.client, &volume, json!({ "spec": { "claimRef": reference } }))
            .await?;
    }
    // The end of a drill needs to know the PVC that its volume was provisioned for.
    let annotations =
        json!({ (OWNER): null, (FILLED_BY): null, (FILLED_FOR): is_drill.then_some(filled_for) });
    let mut patch =
        json!({ "metadata": { "labels": { (LABEL_MOVER): null }, "annotations": annotations } });
    if is_abandoned || is_drill {
        volume = discard_or_keep(ctx, &volume, &of_filled(ctx, &volume).await?, own).await?;
    } else {
        match permit(Action::Release { volume: live, claim: claim.as_ref(), own }) {
            Ok(token) => {
                merge(&mut patch, token.into_edit().map_or(json!({}), |(edit, _)| edit.patch))
            }
            Err(_) if claim.is_some() => return Ok(false),
            // A PVC has had the volume and is gone, so it expires like any other retained volume.
            Err(_) => {}
        }
    }
    untyped::patch(&ctx.client, &volume, patch).await.map(|_| true)
}
