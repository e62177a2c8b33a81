//! Retains the volume of a PVC that is being deleted, and releases it once a PVC uses it again.

use serde_json::Value;

use super::gate::{Action, permit};
use super::read::parse_workload;
use super::workload::{Edit, EditWithEvent, HeldKind, HeldObject};
use super::write::apply_edit;
use crate::cluster::objects::disks::claim_record::ClaimRecord;
use crate::cluster::objects::hold_record::merge;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::kinds::Command;

pub fn held(volume: &Value, site_id: &str) -> HeldObject {
    let held = parse_workload(HeldKind::Volume, "PersistentVolume", volume);
    HeldObject { site_id: Some(site_id.to_owned()), ..held }
}

/// Reads the volume that is bound to this very PVC.
pub async fn bound_to(ctx: &Context, claim: &Value) -> Result<Option<Value>> {
    let Some(name) = claim["spec"]["volumeName"].as_str() else { return Ok(None) };
    let volume = untyped::get(&ctx.client, "PersistentVolume", None, name).await?;
    Ok(volume.filter(|it| it["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]))
}

/// Returns the edit that lets a volume outlive its terminating PVC, unless it already does.
pub fn retain(volume: &Value, claim: &Value, site: &str, site_id: &str) -> Option<Edit> {
    let (held, uid) = (held(volume, site_id), volume["spec"]["claimRef"]["uid"].as_str()?);
    let edit = held.keep(&Holder::Claim(uid.to_owned()), site).filter(|_| !held.is_retained())?;
    with_claim(Some(edit), volume, claim, site_id)
}

/// Makes an edit of a volume also record its PVC. Returns `None` if there is nothing to write.
pub fn with_claim(
    edit: Option<Edit>,
    volume: &Value,
    claim: &Value,
    site_id: &str,
) -> Option<Edit> {
    let Some(patch) = ClaimRecord::new(claim, site_id).patch(volume) else { return edit };
    let mut edit = edit.unwrap_or_else(|| held(volume, site_id).empty_edit());
    merge(&mut edit.patch, patch);
    Some(edit)
}

/// Returns the edit that ends an operation's work on the volume that it has given to a PVC.
pub fn hand_back(volume: &Value, claim: &Value, own: &[Holder], site_id: &str) -> Option<Edit> {
    with_claim(
        edit_for(Action::Release { volume, claim: Some(claim), own }),
        volume,
        claim,
        site_id,
    )
}

/// Returns the edit for an action, if it is permitted and changes anything.
pub fn edit_for(action: Action<'_>) -> Option<Edit> {
    let token = permit(action).inspect_err(|why| tracing::debug!("a volume stays as it is: {why}"));
    Some(token.ok()?.into_edit()?.0)
}

/// Returns the edit that ends the hold of a DeletionRequest on a workload, volume or snapshot content.
pub fn cancel(held: &HeldObject, request_uid: &str) -> Option<EditWithEvent> {
    match held.kind {
        HeldKind::Volume | HeldKind::SnapshotContent => {
            permit(Action::Cancel { disk: held, request_uid }).ok()?.into_edit()
        }
        _ => held.restart(&Holder::request(request_uid)),
    }
}

/// Releases the volume of a restored PVC from the Restore that has bound it.
pub async fn release_bound(
    ctx: &Context,
    claim: &Value,
    restore_uid: &str,
    site_id: &str,
) -> Result<()> {
    let own = &[Holder::Binding(restore_uid.to_owned())];
    if let Some(volume) = &bound_to(ctx, claim).await?
        && let Some(edit) = hand_back(volume, claim, own, site_id)
    {
        apply_edit(ctx, &edit).await?;
    }
    Ok(())
}

/// Describes terminating PVCs, each with its volume. One command keeps them all, because stopping a workload for
/// one of them would let its others disappear.
pub fn describe_terminating(all: &[(&str, &str)], site_id: &str) -> String {
    let describe = |(claim, volume): &(&str, &str)| format!("{claim} (volume {volume})");
    let claims = all.iter().map(|(claim, _)| (*claim).to_owned()).collect();
    format!(
        "PVC {} is being deleted, so its Pods cannot start again. Each volume is retained. To recreate \
         each PVC with its volume, run `{}`",
        all.iter().map(describe).collect::<Vec<_>>().join(", "),
        Command::Rebind { id: site_id, at: None, claims }
    )
}
