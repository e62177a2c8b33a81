//! Retains the volume of a PVC that is being deleted, and releases it once a PVC uses it again.

use serde_json::Value;

use super::read::parse_workload;
use super::workload::{Edit, HeldKind, HeldObject};
use super::write::apply_edit;
use crate::cluster::objects::hold_record::{CLAIM_HOLDER, is_request};
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::kinds::site_command;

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
pub fn retain(volume: &Value, site: &str, site_id: &str) -> Option<Edit> {
    let (held, uid) = (held(volume, site_id), volume["spec"]["claimRef"]["uid"].as_str()?);
    held.keep(&format!("{CLAIM_HOLDER}{uid}"), site).filter(|_| !held.is_retained())
}

/// Returns the edit that ends one reason to keep a bound volume, other than a DeletionRequest.
pub fn release(volume: &Value) -> Option<Edit> {
    let held = held(volume, "");
    let holder = held.original_state()?.requests.into_iter().find(|it| !is_request(it))?;
    Some(held.release(&holder)?.0)
}

/// Releases the volume of a restored PVC from the rollbacks and deleted PVCs that have kept it.
pub async fn release_bound(ctx: &Context, claim: &Value) -> Result<()> {
    // Kubernetes would delete a volume that is still `Released` as soon as it has its policy back.
    while let Some(volume) = bound_to(ctx, claim).await?
        && volume["status"]["phase"] == "Bound"
        && let Some(edit) = release(&volume)
    {
        apply_edit(ctx, &edit).await?;
    }
    Ok(())
}

/// Describes terminating PVCs, each with its volume. One command keeps them all, because stopping a workload for
/// one of them would let its others disappear.
pub fn describe_terminating(all: &[(&str, &str)], site_id: &str) -> String {
    let describe = |(claim, volume): &(&str, &str)| format!("{claim} (volume {volume})");
    let flags: String = all.iter().map(|(claim, _)| format!(" --claim {claim}")).collect();
    format!(
        "PVC {} is being deleted, so its Pods cannot start again. Each volume is retained. To recreate \
         each PVC with its volume, run: {}{flags} --from=volume",
        all.iter().map(describe).collect::<Vec<_>>().join(", "),
        site_command("rollback", site_id)
    )
}
