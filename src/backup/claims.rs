//! Determines where the data of each PVC in a backup is, and how it is protected.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use serde_json::{Value, json};

use super::claim::Claim;
use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::disks::snapshot_lists;
use crate::cluster::objects::disks::snapshots::{ClaimSnapshot, Content, is_reserved_name};
use crate::cluster::objects::disks::volume::with_lasting_policy;
use crate::cluster::objects::disks::volumes::{split_claim, volume_mismatch};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::{Context, During, Error, Result};
use crate::kinds::{Protection, VolumeProtection, names};
use crate::snapshots::{api, objects::catalogued};
use crate::store::{CatalogueEntry, CataloguedSnapshot, Store};

/// The data of the PVCs in a backup.
#[derive(Default)]
pub struct Located {
    /// One entry for each PVC that has a volume.
    pub protection: Vec<VolumeProtection>,
    /// Descriptions of the PVCs whose volume is missing or belongs to another PVC.
    pub lost: Vec<String>,
    /// The PersistentVolumes, by PVC.
    pub volumes: BTreeMap<String, Value>,
    /// Their UIDs, by PVC.
    pub uids: BTreeMap<String, String>,
    pub snapshots: Vec<CataloguedSnapshot>,
}

/// Reads the volumes of the PVCs. A volume is protected by the reclaim policy `Retain`, or else by one
/// of the backup's `own` snapshots, or else by a user's snapshot whose content is retained.
pub async fn locate(
    ctx: &Context,
    claims: &[Claim],
    own: Vec<CataloguedSnapshot>,
) -> Result<Located> {
    let api: Api<PersistentVolume> = Api::all(ctx.client.clone());
    let mut found = Located { snapshots: own, ..Located::default() };
    for &Claim { name: ref claim, ref volume, is_bound: bound, .. } in claims {
        // A PVC that was never bound has no volume.
        let Some(volume) = volume else { continue };
        let has_snapshot = found.snapshots.iter().any(|snapshot| snapshot.claim == *claim);
        let mut protection = if has_snapshot { Protection::Snapshot } else { Protection::None };
        let live = api.get_opt(volume).await.during(format!("read PersistentVolume {volume}"))?;
        let (namespace, name) = split_claim(claim);
        match volume_mismatch(volume, live.as_ref(), namespace, name) {
            Some(why) if !bound => found.lost.push(format!("PVC {claim}: {why}")),
            Some(_) => {}
            // The PVC is not bound yet, or the volume is from an earlier Site that used the same
            // names.
            None if !bound => continue,
            None => {
                let live = with_lasting_policy(json!(live));
                if live["spec"]["persistentVolumeReclaimPolicy"] == RETAIN {
                    protection = Protection::RetainedDisk;
                }
                found.volumes.insert(claim.clone(), manifest_of(&live));
                found.uids.extend(
                    live["metadata"]["uid"].as_str().map(|it| (claim.clone(), it.to_owned())),
                );
            }
        }
        found.protection.push(VolumeProtection {
            claim: claim.clone(),
            protection,
            snapshot: None,
            stored_time: None,
        });
    }
    add_user_snapshots(ctx, &mut found).await?;
    Ok(found)
}

/// Returns a PersistentVolume as another cluster would have to create it.
fn manifest_of(live: &Value) -> Value {
    let without_ours = |field: &str| -> BTreeMap<&String, &Value> {
        let all = live["metadata"][field].as_object().into_iter().flatten();
        let is_ours = |key: &str| key.starts_with(names::GROUP) || key.starts_with("kubectl.");
        all.filter(|(key, _)| !is_ours(key) || *key == names::ANNOTATION_POLICY_BEFORE_BIN)
            .collect()
    };
    let (mut spec, claim) = (live["spec"].clone(), &live["spec"]["claimRef"]);
    spec["claimRef"] = json!({ "namespace": claim["namespace"], "name": claim["name"] });
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "spec": spec,
        "metadata": {
            "name": live["metadata"]["name"],
            "labels": without_ours("labels"), "annotations": without_ours("annotations"),
        },
    })
}

/// Marks unprotected PVCs as protected if they have a ready snapshot whose content is retained.
async fn add_user_snapshots(ctx: &Context, located: &mut Located) -> Result<()> {
    let unprotected: Vec<_> =
        located.protection.iter_mut().filter(|v| v.protection == Protection::None).collect();
    let named = |claim: &str| {
        let (namespace, name) = split_claim(claim);
        (namespace.to_owned(), name.to_owned())
    };
    let claims: Vec<(String, String)> =
        unprotected.iter().map(|volume| named(&volume.claim)).collect();
    let failed = |error| Error::other("list VolumeSnapshots", error);
    let found = snapshot_lists::of_claims(&ctx.client, &claims).await.map_err(failed)?;
    for (volume, found) in unprotected.into_iter().zip(found) {
        if let ClaimSnapshot::Ready { name, kept: true } = found {
            let content = content_of(ctx, &volume.claim, &name).await?;
            located
                .snapshots
                .extend(content.and_then(|content| catalogued(&volume.claim, &content)));
            volume.protection = Protection::Snapshot;
            volume.snapshot = Some(name);
        }
    }
    Ok(())
}

/// Reads the content of a VolumeSnapshot in the namespace of a PVC.
pub async fn content_of(ctx: &Context, claim: &str, snapshot: &str) -> Result<Option<Value>> {
    let live =
        api::snapshot(&ctx.client, split_claim(claim).0, snapshot).await?.unwrap_or_default();
    match live["status"]["boundVolumeSnapshotContentName"].as_str() {
        Some(name) => api::content(&ctx.client, name).await,
        None => Ok(None),
    }
}

/// Returns the snapshots of earlier backups that must last as long as this one.
pub async fn inherited(
    ctx: &Context,
    store: &Store,
    entry: &CatalogueEntry,
    claims: &[Claim],
    own: &[CataloguedSnapshot],
) -> Result<Vec<CataloguedSnapshot>> {
    let (mut awaited, mut staged) = (BTreeMap::new(), BTreeMap::new());
    for claim in claims {
        let Some(ClaimData::Snapshot(snapshot)) = &claim.data else { continue };
        let content = content_of(ctx, &claim.name, snapshot).await?;
        // The backup that took the snapshot may have expired. The snapshot then lasts while the PVC waits for it.
        let own = content.as_ref().filter(|_| is_reserved_name(&json!(snapshot)));
        staged.extend(own.and_then(|it| catalogued(&claim.name, it)).map(|it| (&claim.name, it)));
        awaited.extend(
            content.and_then(|it| Content::of(&it).handle).map(|it| (claim.name.clone(), it)),
        );
    }
    if awaited.is_empty() && entry.failed.is_empty() {
        return Ok(vec![]);
    }
    let earlier = store.backups_of(&entry.site.id).await;
    let earlier = earlier.map_err(|error| Error::other("list the Site's backups", error))?;
    let lacking = claims.iter().filter(|claim| own.iter().all(|it| it.claim != claim.name));
    Ok(lacking
        .filter_map(|claim| {
            claim
                .inherited_snapshot(entry, &earlier, awaited.get(&claim.name))
                .or(staged.remove(&claim.name))
        })
        .collect())
}
