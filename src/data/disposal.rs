//! Deletes the PVCs of movers and drills. A volume goes with its PVC only if the gate permits that, and is retained
//! otherwise.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::give_back;
use super::job::PREFIX;
use super::movers::live_movers;
use super::volumes::{
    BOUND_BY_CONTROLLER, FILLED_FOR, FOR_DRILL, is_alias, is_meant_for, is_new_for,
    is_provisioned_for,
};
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::{RETAIN, apply_patch};
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, During, Error, EventRecord, Result, delete_if_unchanged};
use crate::hold::gate::{Action, Safeguard, VolumeToken, permit};
use crate::hold::provenance::Provenance;
use crate::hold::volumes::{bound_to, edit_for};
use crate::kinds::Reason;
use crate::kinds::names::{ANNOTATION_KEEP_DISK, DATA_NAMESPACE, LABEL_MOVER};
use crate::snapshots::api::storage_class;
use crate::snapshots::objects::Owner;

/// Adds to what is `known` about a volume that was requested by the PVC with this UID.
async fn provenance(
    ctx: &Context,
    live: &Value,
    claim_uid: &Value,
    known: Provenance,
) -> Result<Provenance> {
    let (volume, uid) = (Volume::of(live), claim_uid.as_str().map(str::to_owned));
    let mut found = Provenance {
        provisioned_for: uid.filter(|_| is_provisioned_for(live, claim_uid)),
        class: storage_class(&ctx.client, &volume.class).await?,
        ..known
    };
    if found.risk(live).is_none() && (volume.is_retained || !found.is_unique(&volume)) {
        found.shared_with = Disks::list(&ctx.client).await?.shared_with(live);
    }
    Ok(found)
}

fn of_mover(is_fill: bool, was_empty: Option<bool>) -> Provenance {
    Provenance { unique_name: PREFIX.to_owned(), is_fill, was_empty, ..Provenance::default() }
}

/// Reads the provenance of a volume that a mover has filled and handed over.
pub(super) async fn of_filled(ctx: &Context, volume: &Value) -> Result<Provenance> {
    let claim_uid = &volume["metadata"]["annotations"][FILLED_FOR];
    provenance(ctx, volume, claim_uid, of_mover(true, Some(true))).await
}

/// Gives a temporary volume the reclaim policy `Delete` if that is permitted, and `Retain` otherwise. Returns its
/// new version.
pub(super) async fn discard_or_keep(
    ctx: &Context,
    volume: &Value,
    provenance: &Provenance,
    own: &[Holder],
) -> Result<Value> {
    let is_pinned = volume["metadata"]["annotations"][ANNOTATION_KEEP_DISK].is_string();
    let why = match permit(Action::Discard { volume, provenance, own }).map(VolumeToken::into_edit)
    {
        Ok(Some((edit, _))) => return untyped::patch(&ctx.client, volume, edit.patch).await,
        Err(why) if !is_pinned || !Volume::of(volume).is_retained => why,
        _ => return Ok(volume.clone()),
    };
    let note = format!(
        "retained after a mover or drill had it, because {why}; its storage may have a tenant's files"
    );
    let patch = json!({
        "metadata": { "annotations": { (ANNOTATION_KEEP_DISK): note } },
        "spec": { "persistentVolumeReclaimPolicy": RETAIN },
    });
    let kept = untyped::patch(&ctx.client, volume, patch).await?;
    if let Ok(kept) = serde_json::from_value::<PersistentVolume>(kept.clone()) {
        ctx.record_event(&kept, &EventRecord::warning(Reason::DiskMissing, note)).await;
    }
    Ok(kept)
}

/// Sets the reclaim policy of the volume of a temporary PVC, and returns the permission to delete that PVC.
async fn prepare(ctx: &Context, claim: &Value, mut known: Provenance) -> Result<VolumeToken> {
    let mut volume = bound_to(ctx, claim).await?;
    if let Some(live) = volume.as_mut().filter(|it| !is_alias(it) && !give_back::has_begun(it)) {
        let metadata = &live["metadata"];
        let filler =
            metadata["labels"][LABEL_MOVER].as_str().map(|uid| Holder::Binding(uid.to_owned()));
        if metadata["annotations"][FOR_DRILL].is_string() {
            known = of_filled(ctx, live).await?;
        } else if is_new_for(live, claim) {
            known = provenance(ctx, live, &claim["metadata"]["uid"], known).await?;
        }
        *live = discard_or_keep(ctx, live, &known, filler.as_slice()).await?;
    }
    let action =
        Action::DeleteClaim { claim, volume: volume.as_ref(), data: Safeguard::Temporary(&known) };
    permit(action)
        .map_err(|why| Error::other(format!("delete PVC {}", claim["metadata"]["name"]), why))
}

/// Deletes the PVC of a mover. Only its Job knows whether the volume was empty, so delete that afterwards.
/// Returns false if its volume is still to be given back.
pub(super) async fn delete_claim(ctx: &Context, claim: &Value) -> Result<bool> {
    let (metadata, is_fill) = (&claim["metadata"], claim["spec"]["dataSource"].is_null());
    let mut mover = None;
    if is_fill && claim["status"]["phase"] != "Lost" {
        let owner = metadata["labels"][LABEL_MOVER].as_str().unwrap_or_default();
        let mut all = live_movers(ctx, &format!("{LABEL_MOVER}={owner}")).await?;
        mover = metadata["name"].as_str().and_then(|name| all.remove(name));
    }
    let was_available = |it: &Value| it["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_string();
    let mut is_done = true;
    if let Some(volume) = bound_to(ctx, claim)
        .await?
        .filter(|it| was_available(it) && !is_alias(it) && !is_new_for(it, claim))
        && let Some(owner) = Owner::in_label(claim, LABEL_MOVER)
        && (mover.as_ref().is_some_and(|it| it.has_only_refused())
            || !is_meant_for(ctx, &volume, claim).await?)
    {
        give_back::begin(ctx, &owner, &volume).await?;
        is_done = false;
    }
    let token =
        prepare(ctx, claim, of_mover(is_fill, mover.and_then(|it| it.found_empty()))).await?;
    let api = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), DATA_NAMESPACE);
    delete_if_unchanged(&api, token.target()).await.map(|_| is_done)
}

/// Fails unless every PVC in a drill's scratch namespace may be deleted. Their class may say `Retain`, which would leave
/// a tenant's data where no purge finds it.
pub async fn prepare_namespace(ctx: &Context, namespace: &str) -> Result<()> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), namespace);
    let operation = format!("list the PVCs in {namespace}");
    for claim in claims.list(&ListParams::default()).await.during(operation)? {
        let known = Provenance { unique_name: namespace.to_owned(), ..Provenance::default() };
        prepare(ctx, &json!(claim), known).await?;
    }
    Ok(())
}

/// Disposes of a volume that a provisioner has finished after the mover's PVC was deleted.
pub(super) async fn discard_if_late(ctx: &Context, volume: &Value) -> Result<()> {
    let reference = &volume["spec"]["claimRef"];
    if volume["status"]["phase"] == "Released"
        && reference["namespace"] == DATA_NAMESPACE
        && reference["name"].as_str().is_some_and(|name| name.starts_with(PREFIX))
        && is_provisioned_for(volume, &reference["uid"])
        && Volume::of(volume).is_retained
        && volume["metadata"]["annotations"][ANNOTATION_KEEP_DISK].is_null()
    {
        let found = provenance(ctx, volume, &reference["uid"], of_mover(true, None)).await?;
        discard_or_keep(ctx, volume, &found, &[]).await?;
    }
    Ok(())
}

/// Returns the recorded volume of a mover or a drill with the reclaim policy `Delete`, if that is permitted.
pub async fn discarded(ctx: &Context, recorded: &Value, is_fill: bool) -> Result<Option<Value>> {
    let claim = &recorded["spec"]["claimRef"];
    let found = if recorded["metadata"]["annotations"][FOR_DRILL].is_string() {
        of_filled(ctx, recorded).await?
    } else {
        let namespace = claim["namespace"].as_str().unwrap_or_default();
        let unique_name = if namespace == DATA_NAMESPACE { PREFIX } else { namespace }.to_owned();
        let known = Provenance { unique_name, is_fill, ..Provenance::default() };
        provenance(ctx, recorded, &claim["uid"], known).await?
    };

    let action = Action::Discard { volume: recorded, provenance: &found, own: &[] };
    let Ok(token) = permit(action) else { return Ok(None) };
    let mut volume = recorded.clone();
    if let Some((edit, _)) = token.into_edit() {
        apply_patch(&mut volume, &edit.patch);
    }
    Ok(Some(volume))
}

/// Gives up an unbound volume that was provisioned for the scratch Site of a check. If its storage
/// may be shared, it only leaves the recycle bin, and stays retained.
pub async fn discard_scratch(ctx: &Context, volume: &Value, namespace: &str) -> Result<()> {
    let Volume { name, holders, .. } = Volume::of(volume);
    let known = Provenance { unique_name: namespace.to_owned(), ..Provenance::default() };
    // An undo has given it another PVC, so only its name has the UID of the first.
    let found = provenance(ctx, volume, &json!(name.trim_start_matches("pvc-")), known).await?;

    let edit = match permit(Action::Discard { volume, provenance: &found, own: &holders }) {
        Ok(token) => token.into_edit().map(|(edit, _)| edit),
        Err(_) => edit_for(Action::Empty { volume, is_shared: true }),
    };
    match edit {
        Some(edit) => untyped::patch(&ctx.client, volume, edit.patch).await.map(drop),
        None => Ok(()),
    }
}
