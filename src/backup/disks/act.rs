//! Creates the objects for the disks of another cluster, and notes that in the ledger.

use serde_json::{Value, json};

use super::decide::{Step, is_being_filled, own_policy};
use super::facts::{Facts, State, Tenant};
use super::observe::failed;
use crate::backup::snapshots::lifetime;
use crate::cluster::objects::disks::volume::{TakenOver, Volume};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::data::{disposal, volumes};
use crate::hold::volumes::held;
use crate::kinds::{RecycleBin, names};
use crate::store::Store;
use crate::store::disks::{Disk, DiskEntry, DiskFile};

/// Returns the files that are obsolete afterwards.
pub async fn apply(
    ctx: &Context,
    store: &Store,
    facts: &Facts<'_>,
    steps: Vec<Vec<Step>>,
) -> Result<Vec<DiskFile>> {
    let mut obsolete = vec![];
    for ((file, entry), steps) in facts.entries.iter().zip(steps) {
        let mut remaining = vec![];
        let mut taken = vec![];
        for (disk, step) in entry.disks.iter().zip(steps) {
            match (step, &facts.tenant) {
                (Step::Forget, _) => {}
                (Step::Pin(name), _) => pin(ctx, &name).await?,
                (Step::TakeOver(form), Some(tenant))
                    if take_over(ctx, store, tenant, &form).await? =>
                {
                    taken.push(*form);
                }
                _ => remaining.push(disk.clone()),
            }
        }

        // An entry of this cluster is not rewritten, because it goes soon anyway.
        let is_changed = facts.live.is_foreign(entry) && remaining != entry.disks;
        if !is_changed && !remaining.is_empty() {
            continue;
        }

        let mut own = entry.with(taken);
        own.cluster.clone_from(&facts.live.cluster);
        own.is_taken_over = true;
        for part in [own, entry.with(remaining)].iter().filter(|it| !it.disks.is_empty()) {
            record(store, &file.site, part).await?;
        }
        obsolete.push(file.clone());
    }
    Ok(obsolete)
}

pub async fn record(store: &Store, site: &str, entry: &DiskEntry) -> Result<()> {
    store.record_disks(&DiskFile::of_entry(site, entry), entry).await.map_err(failed)
}

async fn pin(ctx: &Context, name: &str) -> Result<()> {
    let Some(live) = volumes::volume(ctx, name).await? else { return Ok(()) };
    let why = "another cluster has used or kept this disk since it lost its PVC here";
    let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_KEEP_DISK): why } } });
    untyped::patch(&ctx.client, &untyped::in_any_version(&live), patch).await.map(drop)
}

/// Returns whether the disk has an object now. It is safe to repeat.
async fn take_over(ctx: &Context, store: &Store, tenant: &Tenant, disk: &Disk) -> Result<bool> {
    match disk {
        Disk::Requested { .. } => return Ok(false),
        Disk::Snapshot(snapshot) => {
            lifetime::import_expired(ctx, store, &tenant.id, "unknown", snapshot).await?;
            // An erasure may wait only for this snapshot.
            ctx.erase_ordered.notify_one();
        }
        Disk::Copy(manifest) => {
            let Some(discarded) = disposal::discarded(ctx, manifest, false).await? else {
                return Ok(false);
            };
            untyped::create(&ctx.client, &new_volume(&discarded)).await?;
        }
        Disk::Volume { manifest, .. } => {
            if is_being_filled(manifest)
                && disposal::discarded(ctx, manifest, true).await?.is_none()
            {
                return Ok(false);
            }
            retain(ctx, tenant, manifest).await?;
        }
    }
    Ok(true)
}

/// Builds a PersistentVolume that Kubernetes releases at once, because it names a PVC of another cluster.
fn new_volume(recorded: &Value) -> Value {
    let metadata = &recorded["metadata"];
    let foreign = |field: &str| {
        let mut all = metadata[field].as_object().cloned().unwrap_or_default();
        let kept = [names::ANNOTATION_CLAIM, names::ANNOTATION_KEEP_DISK];
        all.retain(|key, _| !key.starts_with(names::GROUP) || kept.contains(&key.as_str()));
        all
    };

    let mut volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "spec": recorded["spec"],
        "metadata": {
            "name": metadata["name"], "labels": foreign("labels"), "annotations": foreign("annotations"),
        },
    });
    let claim_uid = volume["spec"]["claimRef"]["uid"].clone();
    let Volume { created, released, .. } = Volume::of(recorded);
    let origin = TakenOver { claim_uid: claim_uid.clone(), created, released };
    let annotations = &mut volume["metadata"]["annotations"];
    annotations[names::ANNOTATION_TAKEN_OVER] = json!(json!(origin).to_string());
    // The Site has continued without it.
    annotations[names::ANNOTATION_REPLACED_FOR] = claim_uid;
    volume
}

/// Creates a tenant's volume with `Retain`, and then gives it its holders. Their record needs the new UID.
async fn retain(ctx: &Context, tenant: &Tenant, recorded: &Value) -> Result<()> {
    let mut volume = new_volume(recorded);
    volume["spec"]["persistentVolumeReclaimPolicy"] = json!(RETAIN);
    untyped::create(&ctx.client, &volume).await?;

    let Volume { name, holders, .. } = Volume::of(recorded);
    let holders = match tenant.state {
        State::Active if !holders.is_empty() => holders,
        _ => vec![Holder::Bin(RecycleBin::DEFAULT_SECONDS)],
    };

    let Some(live) = volumes::volume(ctx, &name).await? else { return Ok(()) };
    let held = held(&live, &tenant.id);
    match held.adopt(&holders, &tenant.name, &own_policy(recorded)) {
        // Kubernetes changes its phase meanwhile.
        Some(edit) => {
            untyped::patch(&ctx.client, &untyped::in_any_version(&live), edit.patch).await.map(drop)
        }
        None => Ok(()),
    }
}
