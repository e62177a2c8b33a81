//! Deletes the Jobs, Secrets, PVCs, volumes and snapshots of movers.
//!
//! It must never delete a tenant's volume. It sets the reclaim policy `Delete` only on a volume that was
//! provisioned for a mover's PVC and that has no files of anyone else. It deletes only the PersistentVolume object of
//! an alias, which leaves the storage alone.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::deletable::{self, is_unique, why_kept};
use super::job::PREFIX;
use super::movers::{Movers, list, live_movers};
use super::volumes::{
    self, FILLED_BY, FILLED_FOR, claim_and_volume, claim_of, is_alias, is_new_for,
    is_provisioned_for,
};
use crate::cluster::objects::disks::index::Volumes;
use crate::cluster::objects::disks::snapshot_lists::content_kind;
use crate::cluster::objects::disks::snapshots::SNAPSHOT;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, During, EventRecord, Result, Shutdown};
use crate::hold::volumes::bound_to;
use crate::kinds::names::{ANNOTATION_KEEP_DISK, DATA_NAMESPACE, LABEL_MOVER};
use crate::kinds::{ClaimResult, Reason};
use crate::snapshots::objects::{OWNER, Owner};
use crate::snapshots::{self, cleanup::is_running};

const INTERVAL: Duration = Duration::from_secs(30);
/// Every this many rounds, all PersistentVolumes are listed.
const ROUNDS_PER_FULL_SCAN: u32 = 20;

/// Creates the gateway's key, and cleans up what a crash or a deleted Restore has left.
pub async fn run(movers: Option<Movers>, down: Shutdown) {
    let Some(movers) = movers else { return };
    let rounds = async {
        for round in (0..ROUNDS_PER_FULL_SCAN).cycle() {
            if let Err(error) = movers.ticket_key().await {
                tracing::warn!("cannot provide the key of the gateway: {error}");
            }
            let result = collect(&movers.ctx, round == 0).await.and(movers.refresh().await);
            if let Err(error) = result {
                tracing::warn!("cannot clean up after movers; retrying soon: {error}");
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    tokio::select! { () = rounds => {}, () = down.wait() => {} }
}

async fn objects(ctx: &Context, labels: &str) -> Result<Vec<Value>> {
    let mut all = vec![];
    // A filled volume is found through its PVC, and only the Job knows whether a volume was empty.
    for kind in ["PersistentVolume", "PersistentVolumeClaim", "Job", "Secret"] {
        all.extend(list(ctx, if kind == "Job" { "batch/v1" } else { "v1" }, kind, labels).await?);
    }
    Ok(all)
}

async fn collect(ctx: &Context, is_full_scan: bool) -> Result<()> {
    let mut all = objects(ctx, LABEL_MOVER).await?;
    all.extend(
        snapshots::api::list(&ctx.client, content_kind(), LABEL_MOVER).await?.unwrap_or_default(),
    );
    let mut owners: Vec<Owner> =
        all.iter().filter_map(|it| Owner::in_label(it, LABEL_MOVER)).collect();
    owners.sort_by(|a, b| a.uid.cmp(&b.uid));
    owners.dedup();
    let mut result = Ok(());
    for owner in owners {
        if !is_running(ctx, owner.clone()).await? {
            result = result.and(remove_all(ctx, &owner).await);
        }
    }
    // A provisioner may finish a volume after its PVC was deleted.
    if is_full_scan {
        for volume in list(ctx, "v1", "PersistentVolume", "").await? {
            if volume["status"]["phase"] == "Released" {
                result = result.and(delete_late_volume(ctx, &volume).await);
            }
        }
    }
    result
}

/// Cleans up after a Backup or Restore that has ended. A failure is only logged, because [`run`] tries
/// again.
pub async fn after(ctx: &Context, owner: &Owner) {
    if let Err(error) = remove_all(ctx, owner).await {
        tracing::info!(owner = owner.name, "cannot clean up after movers yet: {error}");
    }
}

async fn remove_all(ctx: &Context, owner: &Owner) -> Result<()> {
    let mut result = Ok(());
    for object in objects(ctx, &format!("{LABEL_MOVER}={}", owner.uid)).await? {
        result = result.and(remove(ctx, &object).await);
    }
    result.and(snapshots::cleanup::after(ctx, owner).await)
}

/// Deletes the Job and the Secret of one transfer, and its PVC if `with_claim` is set.
pub async fn release(
    ctx: &Context,
    transfer: &super::job::Transfer,
    with_claim: bool,
) -> Result<()> {
    let kinds = [
        ("batch/v1", "Job"),
        ("v1", "Secret"),
        ("v1", "PersistentVolumeClaim"),
        ("v1", "PersistentVolume"),
    ];
    for (api_version, kind) in &kinds[..if with_claim { 4 } else { 2 }] {
        let wanted = transfer.object(api_version, kind, json!({}));
        if let Some(live) = untyped::read(&ctx.client, &wanted).await? {
            remove(ctx, &live).await?;
        }
    }
    Ok(())
}

async fn remove(ctx: &Context, object: &Value) -> Result<()> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    match object["kind"].as_str() {
        _ if !object["metadata"]["deletionTimestamp"].is_null() => return Ok(()),
        Some("PersistentVolume") if !is_alias(object) => return settle(ctx, object).await,
        Some("PersistentVolume") if object["spec"]["persistentVolumeReclaimPolicy"] != RETAIN => {
            let patch = json!({ "spec": { "persistentVolumeReclaimPolicy": RETAIN } });
            return untyped::delete(
                &ctx.client,
                &untyped::patch(&ctx.client, object, patch).await?,
            )
            .await;
        }
        Some("PersistentVolume") => return untyped::delete(&ctx.client, object).await,
        Some("PersistentVolumeClaim") => {
            if let (_, Some(volume)) = claim_and_volume(ctx, &claim_of(name)).await? {
                prepare_deletion(ctx, object, &volume).await?;
            }
        }
        _ => {}
    }
    untyped::delete(&ctx.client, &untyped::in_any_version(object)).await
}

/// Sets the reclaim policy `Delete` on the volumes that a drill has provisioned from snapshots in this scratch
/// namespace. Their class may say `Retain`, which would leave a tenant's data where no purge finds it.
pub async fn reclaim_with_namespace(ctx: &Context, namespace: &str) -> Result<()> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(ctx.client.clone(), namespace);
    let operation = format!("list the PVCs in {namespace}");
    for claim in claims.list(&ListParams::default()).await.during(operation)? {
        let claim = json!(claim);
        let is_clone = claim["spec"]["dataSource"]["kind"] == SNAPSHOT
            && ClaimResult::recorded_on(&claim).is_some();
        if is_clone
            && let Some(volume) = bound_to(ctx, &claim).await?
            && is_new_for(&volume, &claim)
            && volume["spec"]["persistentVolumeReclaimPolicy"] == RETAIN
        {
            let patch = json!({ "spec": { "persistentVolumeReclaimPolicy": "Delete" } });
            untyped::patch(&ctx.client, &volume, patch).await?;
        }
    }
    Ok(())
}

/// Sets the reclaim policy of the volume of a mover's PVC, before that PVC is deleted.
async fn prepare_deletion(ctx: &Context, claim: &Value, live: &Value) -> Result<()> {
    let (volume, uid) = (&Volume::of(live), &claim["metadata"]["uid"]);
    if is_alias(live) || live["spec"]["claimRef"]["uid"] != *uid {
        return Ok(());
    }
    // The storage of a clone is always new.
    let is_clone = claim["spec"]["dataSource"].is_object();
    let was_empty = match is_clone {
        true => Some(true),
        false => {
            let owner = claim["metadata"]["labels"][LABEL_MOVER].as_str().unwrap_or_default();
            let movers = live_movers(ctx, &format!("{LABEL_MOVER}={owner}")).await?;
            let mover = claim["metadata"]["name"].as_str().and_then(|name| movers.get(name));
            mover.and_then(|mover| mover.found_empty(ctx.now()))
        }
    };
    let all = if is_clone || is_unique(volume) {
        Volumes::default()
    } else {
        Volumes::list(&ctx.client).await?
    };
    let (is_provisioned, shared_with) =
        (is_new_for(live, claim) && is_provisioned_for(live, uid), all.sharing(volume).next());
    match why_kept(&deletable::Facts { volume, is_provisioned, was_empty, shared_with }) {
        Some(why) => keep(ctx, live, &why).await,
        None => let_provisioner_delete(ctx, live).await,
    }
}

async fn keep(ctx: &Context, volume: &Value, why: &str) -> Result<()> {
    let annotations =
        json!({ (ANNOTATION_KEEP_DISK): format!("a mover could not use it, and {why}") });
    let patch = json!({ "metadata": { "annotations": annotations }, "spec": { "persistentVolumeReclaimPolicy": RETAIN } });
    let kept = untyped::patch(&ctx.client, volume, patch).await?;
    let note = format!("retained, because {why}; check its files, then delete it yourself");
    if let Ok(kept) = serde_json::from_value::<PersistentVolume>(kept) {
        ctx.record_event(&kept, &EventRecord::warning(Reason::DiskMissing, note)).await;
    }
    Ok(())
}

/// Deletes a volume that no mover has looked at, if it cannot have anyone else's files.
async fn delete_late_volume(ctx: &Context, live: &Value) -> Result<()> {
    let volume = &Volume::of(live);
    match why_kept(&deletable::Facts {
        volume,
        is_provisioned: true,
        was_empty: None,
        shared_with: None,
    }) {
        Some(_) => Ok(()),
        None => let_provisioner_delete(ctx, live).await,
    }
}

/// Sets the reclaim policy `Delete` on a clone or an unfinished volume, whose class may say `Retain`.
async fn let_provisioner_delete(ctx: &Context, volume: &Value) -> Result<()> {
    let (spec, reference) = (&volume["spec"], &volume["spec"]["claimRef"]);
    if reference["namespace"] == DATA_NAMESPACE
        && reference["name"].as_str().is_some_and(|name| name.starts_with(PREFIX))
        && is_provisioned_for(volume, &reference["uid"])
        && spec["persistentVolumeReclaimPolicy"] == RETAIN
        && volume["metadata"]["annotations"][ANNOTATION_KEEP_DISK].is_null()
    {
        let patch = json!({ "spec": { "persistentVolumeReclaimPolicy": "Delete" } });
        untyped::patch(&ctx.client, volume, patch).await?;
    }
    Ok(())
}

/// Leaves a filled volume to its tenant. If no PVC has asked for it, it is released instead.
async fn settle(ctx: &Context, volume: &Value) -> Result<()> {
    let (reference, metadata) = (&volume["spec"]["claimRef"], &volume["metadata"]);
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    let annotations = json!({ (OWNER): null, (FILLED_FOR): null, (FILLED_BY): null });
    let mut patch =
        json!({ "metadata": { "labels": { (LABEL_MOVER): null }, "annotations": annotations } });
    let filled_for = &metadata["annotations"][FILLED_FOR];
    if reference["uid"].is_null() && !text("name").is_empty() && filled_for.is_string() {
        let claim = format!("{}/{}", text("namespace"), text("name"));
        let (claim, _) = volumes::claim_and_volume(ctx, &claim).await?;
        if claim.is_none_or(|claim| claim["spec"]["volumeName"] != metadata["name"]) {
            let name = format!("{PREFIX}abandoned");
            patch["spec"]["claimRef"] =
                json!({ "namespace": DATA_NAMESPACE, "name": name, "uid": filled_for });
        }
    }
    let_provisioner_delete(ctx, &untyped::patch(&ctx.client, volume, patch).await?).await
}
