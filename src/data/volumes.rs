//! Provides the PVC that a mover mounts.
//!
//! Every mover runs in its own namespace. It reads a clone of a snapshot, or the tenant's volume
//! through an alias: a second PersistentVolume for the same storage, which is always retained.

use serde_json::{Value, json};

use super::job::{PREFIX, Transfer};
use super::report::LostFiles;
use super::supply::{Supply, is_spare};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::kinds::names::{ANNOTATION_HALF_FILLED, DATA_NAMESPACE};
use crate::snapshots::api::storage_class;
use crate::snapshots::objects::provision_from;
use crate::snapshots::staging::{Availability, stage};
use crate::store::CataloguedSnapshot;

/// The annotation on a filled volume with the UID of the PVC that it was provisioned for.
pub(super) const FILLED_FOR: &str = "reprieve.dev/filled-for";
/// The annotation on a filled volume with the name of its transfer and the files that it lacks.
pub(super) const FILLED_BY: &str = "reprieve.dev/filled-by";
/// The annotation on a filled volume that is deleted with its drill, whatever its class says.
pub(super) const FOR_DRILL: &str = "reprieve.dev/filled-for-drill";
pub(super) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The annotation on an alias with the name of the tenant's PersistentVolume.
pub(super) const ALIAS_OF: &str = "reprieve.dev/alias-of";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// A volume that a mover has filled and checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    pub volume: String,
    pub lost: LostFiles,
}

pub(super) fn filled_by(transfer: &Transfer, lost: &LostFiles) -> String {
    json!([transfer.name(), lost]).to_string()
}

/// Returns the result if this transfer has filled the volume.
pub fn filled(volume: &Value, transfer: &Transfer) -> Option<Filled> {
    let text = volume["metadata"]["annotations"][FILLED_BY].as_str()?;
    let (by, lost): (String, LostFiles) = serde_json::from_str(text).ok()?;
    let volume = volume["metadata"]["name"].as_str()?.to_owned();
    (by == transfer.name()).then_some(Filled { volume, lost })
}

/// Records on the tenant's volume that this transfer has filled it through an alias.
pub async fn mark_filled(
    ctx: &Context,
    transfer: &Transfer,
    volume: &Value,
    lost: &LostFiles,
) -> Result<()> {
    let patch = json!({ "metadata": { "annotations": { (FILLED_BY): filled_by(transfer, lost), (ANNOTATION_HALF_FILLED): null } } });
    untyped::patch(&ctx.client, volume, patch).await.map(drop)
}

/// Records on the tenant's volume that a transfer may write to it from now on, or that it has no partial data.
pub async fn set_half_filled(ctx: &Context, volume: &Value, by: Option<&Transfer>) -> Result<()> {
    let patch = json!({ "metadata": { "annotations": { (ANNOTATION_HALF_FILLED): by.map(Transfer::name) } } });
    untyped::patch(&ctx.client, volume, patch).await.map(drop)
}

/// Whether the transfer has a PVC, and so has begun.
pub async fn has_begun(ctx: &Context, transfer: &Transfer) -> Result<bool> {
    Ok(own_claim(ctx, transfer).await?.is_some())
}

/// Reads the PVC that the transfer's mover mounts.
pub async fn own_claim(ctx: &Context, transfer: &Transfer) -> Result<Option<Value>> {
    untyped::get(&ctx.client, "PersistentVolumeClaim", Some(DATA_NAMESPACE), &transfer.name()).await
}

pub async fn volume(ctx: &Context, name: &str) -> Result<Option<Value>> {
    untyped::get(&ctx.client, "PersistentVolume", None, name).await
}

/// Reads a PVC, given as `namespace/name`, and its volume.
pub async fn claim_and_volume(
    ctx: &Context,
    claim: &str,
) -> Result<(Option<Value>, Option<Value>)> {
    let (namespace, name) = split_claim(claim);
    let claim = untyped::get(&ctx.client, "PersistentVolumeClaim", Some(namespace), name).await?;
    match claim.as_ref().and_then(|claim| claim["spec"]["volumeName"].as_str()) {
        Some(name) => volume(ctx, name).await.map(|volume| (claim.clone(), volume)),
        None => Ok((claim, None)),
    }
}

/// Returns the mover's PVC as `namespace/name`.
pub(super) fn claim_of(transfer_name: &str) -> String {
    format!("{DATA_NAMESPACE}/{transfer_name}")
}

pub(super) fn is_alias(volume: &Value) -> bool {
    volume["metadata"]["name"].as_str().is_some_and(|name| name.starts_with(PREFIX))
}

/// Whether a provisioner created the volume for the PVC with this UID. Only then is it certain to hold
/// nothing but what a mover's PVC asked for.
pub(super) fn is_provisioned_for(volume: &Value, claim_uid: &Value) -> bool {
    let (name, uid) = (volume["metadata"]["name"].as_str(), claim_uid.as_str());
    !is_alias(volume)
        && name.zip(uid).is_some_and(|(name, uid)| !uid.is_empty() && name.ends_with(uid))
}

fn claim(transfer: &Transfer, class: &Value, modes: &Value, size: &Value) -> Value {
    let resources = json!({ "requests": { "storage": size } });
    let spec = json!({ "storageClassName": class, "accessModes": modes, "resources": resources });
    transfer.object("v1", "PersistentVolumeClaim", json!({ "spec": spec }))
}

fn select_node(claim: &mut Value, node: Option<&str>) {
    if let Some(node) = node {
        claim["metadata"]["annotations"][SELECTED_NODE] = json!(node);
    }
}

/// Provides a clone of the snapshot of the tenant's volume `source`. `unbound` has the volumes that name no PVC.
/// A provisioner puts it within reach of `node`.
pub async fn provide_clone(
    ctx: &Context,
    transfer: &Transfer,
    source: &Value,
    snapshot: &CataloguedSnapshot,
    unbound: &[Volume],
    node: Option<&str>,
) -> Result<Availability> {
    let (spec, client) = (&source["spec"], &ctx.client);
    let name = spec["storageClassName"].as_str().unwrap_or_default();
    let refuse = |why| Ok(Availability::Missing(format!("its snapshot cannot be cloned: {why}")));
    let Some(class) =
        storage_class(client, name).await?.filter(|it| it.provisioner == snapshot.driver)
    else {
        return refuse(format!(
            "create the StorageClass {name:?} for the driver {}",
            snapshot.driver
        ));
    };
    let staged = CataloguedSnapshot { claim: claim_of(&transfer.name()), ..snapshot.clone() };
    let mut claim =
        claim(transfer, &json!(name), &spec["accessModes"], &spec["capacity"]["storage"]);
    provision_from(&mut claim, &transfer.owner.snapshot_name(&staged.claim), snapshot.bytes);
    select_node(&mut claim, node);
    match Supply::of(&claim["spec"], Some(&class), unbound).modes(&spec["accessModes"]) {
        Ok(modes) => claim["spec"]["accessModes"] = modes,
        Err(why) => return refuse(why),
    }
    let found = stage(client, &transfer.owner, &staged).await?;
    if found == Availability::Ready {
        untyped::create(client, &claim).await?;
    }
    Ok(found)
}

/// Whether a mover may use the volume that its PVC has got. One may have become available since the PVC was planned.
pub(super) async fn is_meant_for(ctx: &Context, live: &Value, claim: &Value) -> Result<bool> {
    let volume = Volume::of(live);
    Ok(is_alias(live) && live["metadata"]["name"] == claim["metadata"]["name"]
        || is_new_for(live, claim)
        || claim["spec"]["dataSource"].is_null()
            && is_spare(&volume, storage_class(&ctx.client, &volume.class).await?.as_ref()))
}

/// Whether a provisioner has created the volume since the PVC, which is bound to it, was created.
pub(super) fn is_new_for(volume: &Value, claim: &Value) -> bool {
    let created = |object: &Value| object["metadata"]["creationTimestamp"].to_string();
    // Kubernetes sets this annotation on a volume that it has chosen, however new that is.
    let was_available = volume["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_string()
        && !is_provisioned_for(volume, &claim["metadata"]["uid"]);
    Volume::of(volume).is_provisioned && created(volume) >= created(claim) && !was_available
}

/// Provides the tenant's volume `source` itself.
pub async fn provide_alias(ctx: &Context, transfer: &Transfer, source: &Value) -> Result<()> {
    let (name, mut spec) = (transfer.name(), source["spec"].clone());
    spec["persistentVolumeReclaimPolicy"] = json!(RETAIN);
    spec["claimRef"] = json!({ "namespace": DATA_NAMESPACE, "name": name });
    spec["storageClassName"] = json!("");
    spec["volumeAttributesClassName"] = Value::Null;
    let mut claim = claim(transfer, &json!(""), &spec["accessModes"], &spec["capacity"]["storage"]);
    claim["spec"]["volumeName"] = json!(name);
    let metadata = json!({ "annotations": { (ALIAS_OF): source["metadata"]["name"] } });
    untyped::create(
        &ctx.client,
        &transfer.object("v1", "PersistentVolume", json!({ "metadata": metadata, "spec": spec })),
    )
    .await?;
    untyped::create(&ctx.client, &claim).await
}

/// Provides an empty volume of this size, which suits the tenant's PVC `wanted`. A provisioner puts it within
/// reach of `node`.
pub async fn provide_empty(
    ctx: &Context,
    transfer: &Transfer,
    wanted: &Value,
    modes: &Value,
    size: &Value,
    node: Option<&str>,
) -> Result<()> {
    let spec = &wanted["spec"];
    let mut claim = claim(transfer, &spec["storageClassName"], modes, size);
    claim["spec"]["volumeAttributesClassName"] = spec["volumeAttributesClassName"].clone();
    claim["spec"]["selector"] = spec["selector"].clone();
    select_node(&mut claim, node);
    untyped::create(&ctx.client, &claim).await
}
