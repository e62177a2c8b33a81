//! Deletes the Jobs, Secrets, PVCs, volumes and snapshots of movers.
//!
//! [`disposal`] decides what happens to the volume of a PVC. Of an alias, only the PersistentVolume object is deleted,
//! which leaves the storage alone.

use std::time::Duration;

use serde_json::{Value, json};

use super::movers::{Movers, list};
use super::volumes::is_alias;
use super::{disposal, give_back, handover};
use crate::cluster::objects::disks::snapshot_lists::content_kind;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Loop, Result, Shutdown, repeat};
use crate::kinds::names::{LABEL_BASE_FOR, LABEL_MOVER};
use crate::snapshots::objects::Owner;
use crate::snapshots::{self, cleanup::is_running};

const INTERVAL: Duration = Duration::from_secs(30);
/// Every this many rounds, all PersistentVolumes are listed.
const ROUNDS_PER_FULL_SCAN: u32 = 20;
/// The end of an operation tries this often while Kubernetes binds or releases a volume.
const ATTEMPTS: u32 = 12;
const RETRY: Duration = Duration::from_millis(500);

/// Creates the gateway's key, and cleans up what a crash or a deleted Restore has left.
pub async fn run(movers: Option<Movers>, down: Shutdown) {
    let Some(movers) = movers else { return };
    repeat(movers.ctx.clone(), Cleanup { movers, round: 0 }, down).await;
}

struct Cleanup {
    movers: Movers,
    round: u32,
}

impl Loop for Cleanup {
    const NAME: &str = "mover-cleanup";
    const MAX_BACKOFF: Duration = INTERVAL;

    async fn reconcile(&mut self) -> Result<Duration> {
        let key = self.movers.ticket_key().await;
        let collected = collect(&self.movers, self.round == 0).await;
        let refreshed = self.movers.refresh().await.and(dequeue_deleted(&self.movers).await);
        self.round = (self.round + 1) % ROUNDS_PER_FULL_SCAN;

        key.and(collected).and(refreshed)?;
        Ok(INTERVAL)
    }
}

/// Frees the positions of the Restores that have ended or were deleted.
async fn dequeue_deleted(movers: &Movers) -> Result<()> {
    let mut owners = Vec::from_iter(
        movers.queue.lock().owners().filter(|it| it.kind == Owner::RESTORE).cloned(),
    );
    owners.sort_by(|a, b| a.uid.cmp(&b.uid));
    owners.dedup();

    for owner in owners {
        if !is_running(&movers.ctx, owner.clone()).await? {
            movers.queue.lock().leave_all(&owner.uid);
        }
    }
    Ok(())
}

async fn objects(ctx: &Context, labels: &str) -> Result<Vec<Value>> {
    let mut all = vec![];
    // A filled volume is found through its PVC, and only the Job knows whether a volume was empty.
    for kind in ["PersistentVolume", "PersistentVolumeClaim", "Job", "Secret"] {
        all.extend(list(ctx, if kind == "Job" { "batch/v1" } else { "v1" }, kind, labels).await?);
    }
    Ok(all)
}

async fn collect(movers: &Movers, is_full_scan: bool) -> Result<()> {
    let ctx = &movers.ctx;
    let mut all = objects(ctx, LABEL_MOVER).await?;
    all.extend(
        snapshots::api::list(
            &ctx.client,
            content_kind(),
            &format!("{LABEL_MOVER},!{LABEL_BASE_FOR}"),
        )
        .await?
        .unwrap_or_default(),
    );
    let mut owners: Vec<Owner> =
        all.iter().filter_map(|it| Owner::in_label(it, LABEL_MOVER)).collect();
    owners.sort_by(|a, b| a.uid.cmp(&b.uid));
    owners.dedup();
    // A waiting Backup leaves the queue when it ends, so it need not be read.
    owners.retain(|it| {
        it.kind != Owner::BACKUP || !movers.queue.lock().waiting().any(|queued| queued.owner == *it)
    });
    let mut result = Ok(());
    for owner in owners {
        if !is_running(ctx, owner.clone()).await? {
            result = result.and(remove_all(ctx, &owner).await.map(drop));
        }
    }
    // A provisioner may finish a volume after its PVC was deleted.
    if is_full_scan {
        for volume in list(ctx, "v1", "PersistentVolume", "").await? {
            result = result.and(disposal::discard_if_late(ctx, &volume).await);
        }
    }
    result
}

/// Cleans up after a Backup or Restore that has ended. A failure is only logged, because [`run`] tries
/// again.
pub async fn after(ctx: &Context, owner: &Owner) {
    for _ in 0..ATTEMPTS {
        match remove_all(ctx, owner).await {
            Ok(true) => return,
            Err(error) if !error.is_conflict() => {
                return tracing::info!(
                    owner = owner.name,
                    "cannot clean up after movers yet: {error}"
                );
            }
            _ => tokio::time::sleep(RETRY).await,
        }
    }
}

/// Returns whether everything is done.
async fn remove_all(ctx: &Context, owner: &Owner) -> Result<bool> {
    let (mut result, mut is_done) = (Ok(()), true);
    for object in objects(ctx, &format!("{LABEL_MOVER}={}", owner.uid)).await? {
        result = result.and(remove(ctx, &object).await.map(|done| is_done &= done));
    }
    result.and(snapshots::cleanup::after(ctx, owner).await).map(|()| is_done)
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

/// Deletes the volume and the Job of a failed fill, so that it can start again under the same name.
pub async fn discard_attempt(movers: &Movers, transfer: &super::job::Transfer) -> Result<()> {
    let ctx = &movers.ctx;
    // The PVC goes first, because only the Job knows that its volume was empty.
    if let Some(claim) = super::volumes::own_claim(ctx, transfer).await? {
        remove(ctx, &claim).await?;
    }
    release(ctx, transfer, false).await?;
    movers.forget_list().await;
    Ok(())
}

/// Returns false if the object needs another call.
async fn remove(ctx: &Context, object: &Value) -> Result<bool> {
    let client = &ctx.client;
    match object["kind"].as_str() {
        _ if !object["metadata"]["deletionTimestamp"].is_null() => {}
        Some("PersistentVolume") if give_back::has_begun(object) => {
            return give_back::advance(ctx, object).await;
        }
        Some("PersistentVolume") if !is_alias(object) => {
            return handover::settle(ctx, object).await;
        }
        Some("PersistentVolume") if object["spec"]["persistentVolumeReclaimPolicy"] != RETAIN => {
            let patch = json!({ "spec": { "persistentVolumeReclaimPolicy": RETAIN } });
            untyped::delete(client, &untyped::patch(client, object, patch).await?).await?;
        }
        Some("PersistentVolume") => untyped::delete(client, object).await?,
        Some("PersistentVolumeClaim") => return disposal::delete_claim(ctx, object).await,
        _ => untyped::delete(client, &untyped::in_any_version(object)).await?,
    }
    Ok(true)
}
