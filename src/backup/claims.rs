//! Determines where the data of each PVC in a backup is, and how it is protected.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use serde_json::{Value, json};

use crate::cluster::objects::disks::snapshot_lists;
use crate::cluster::objects::disks::snapshots::{ClaimSnapshot, Content, is_reserved_name};
use crate::cluster::objects::disks::volumes::{replaced_volumes, split_claim, volume_mismatch};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::{Context, During, Error, Result};
use crate::kinds::{Protection, VolumeProtection, names};
use crate::snapshots::{api, objects::catalogued};
use crate::store::{CataloguedSnapshot, Store};

#[derive(Clone)]
pub struct Claim {
    /// The PVC, as `namespace/name`.
    pub name: String,
    volume: Option<String>,
    bound: bool,
    /// The volumes that its current volume replaces.
    replaces: Vec<String>,
    /// The operator's VolumeSnapshot that it is still waiting to be provisioned from.
    awaited: Option<String>,
}

impl Claim {
    pub fn of(key: &ObjectKey, object: &Value, state: ObjectState) -> Self {
        let volume = object["spec"]["volumeName"].as_str().map(str::to_owned);
        let source = &object["spec"]["dataSource"]["name"];
        Self {
            name: format!("{}/{}", key.namespace.as_deref().unwrap_or_default(), key.name),
            bound: state == ObjectState::Ready,
            replaces: replaced_volumes(object).map(str::to_owned).collect(),
            awaited: source
                .as_str()
                .filter(|_| volume.is_none() && is_reserved_name(source))
                .map(str::to_owned),
            volume,
        }
    }

    /// The PVC and its volume, if it is bound.
    pub fn bound_volume(&self) -> Option<(String, String)> {
        Some((self.name.clone(), self.volume.clone().filter(|_| self.bound)?))
    }

    /// The PVC with each volume that it replaces.
    pub fn replaced_volumes(&self) -> impl Iterator<Item = (String, String)> {
        self.replaces.iter().map(|volume| (self.name.clone(), volume.clone()))
    }

    /// Whether the PVC has no data yet.
    pub fn is_unprovisioned(&self) -> bool {
        self.bound_volume().is_none() && self.awaited.is_none()
    }
}

/// The data of the PVCs in a backup.
#[derive(Default)]
pub struct Located {
    /// One entry for each PVC that has a volume.
    pub protection: Vec<VolumeProtection>,
    /// Descriptions of the PVCs whose volume is missing or belongs to another PVC.
    pub lost: Vec<String>,
    /// The PersistentVolumes, by PVC.
    pub volumes: BTreeMap<String, Value>,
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
    for &Claim { name: ref claim, ref volume, bound, .. } in claims {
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
                let live = json!(live);
                if live["spec"]["persistentVolumeReclaimPolicy"] == RETAIN {
                    protection = Protection::RetainedDisk;
                }
                found.volumes.insert(claim.clone(), manifest_of(&live));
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
        all.filter(|(key, _)| !key.starts_with(names::GROUP) && !key.starts_with("kubectl."))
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
async fn content_of(ctx: &Context, claim: &str, snapshot: &str) -> Result<Option<Value>> {
    let live =
        api::snapshot(&ctx.client, split_claim(claim).0, snapshot).await?.unwrap_or_default();
    match live["status"]["boundVolumeSnapshotContentName"].as_str() {
        Some(name) => api::content(&ctx.client, name).await,
        None => Ok(None),
    }
}

/// Returns the snapshots of earlier backups that restored PVCs are still waiting for. They hold the
/// only copy of the data, so they must last as long as the new backup.
pub async fn inherited(
    ctx: &Context,
    store: &Store,
    id: &str,
    claims: &[Claim],
) -> Result<Vec<CataloguedSnapshot>> {
    let mut awaited = vec![];
    for claim in claims {
        let Some(snapshot) = &claim.awaited else { continue };
        let content = content_of(ctx, &claim.name, snapshot).await?;
        awaited.extend(
            content.and_then(|it| Content::of(&it).handle).map(|handle| (&claim.name, handle)),
        );
    }
    if awaited.is_empty() {
        return Ok(vec![]);
    }
    let earlier = store
        .backups_of(id)
        .await
        .map_err(|error| Error::other("list the Site's backups", error))?;
    let recorded = |(claim, handle): (&String, String)| {
        let mut all = earlier.iter().filter_map(|entry| entry.storage.as_ref()?.snapshot_of(claim));
        all.find(|snapshot| snapshot.handle == handle).cloned()
    };
    Ok(awaited.into_iter().filter_map(recorded).collect())
}
