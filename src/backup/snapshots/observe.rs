//! Reads the PVCs of a Site, and the snapshot objects of a Backup.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use serde_json::{Value, json};

use super::decide::Observed;
use super::plan::LiveClaim;
use crate::backup::facts::Facts;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Result};
use crate::kinds::{SnapshotState, SnapshotStatus};
use crate::snapshots::api;
use crate::snapshots::objects::Owner;

/// Reads the PVCs that need a snapshot, and the VolumeSnapshotClasses.
pub async fn claims(ctx: &Context, facts: &Facts) -> Result<(Vec<LiveClaim>, Option<Vec<Value>>)> {
    let kind = api_kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
    let namespaces = facts.owned.iter().cloned().collect();
    let listed = in_namespaces(&ctx.client, &kind, &namespaces, |claim| claim).await;
    let volumes: Api<PersistentVolume> = Api::all(ctx.client.clone());
    let mut claims = vec![];
    for claim in listed.map_err(|error| Error::other("list the Site's PVCs", error))? {
        let text = |field: &str| claim["metadata"][field].as_str().unwrap_or_default();
        let name = format!("{}/{}", text("namespace"), text("name"));
        if is_derived(&claim) || !facts.wants(&name) {
            continue;
        }
        let volume = match claim["spec"]["volumeName"].as_str() {
            Some(name) => {
                volumes.get_opt(name).await.during(format!("read PersistentVolume {name}"))?
            }
            None => None,
        };
        let class = claim["spec"]["storageClassName"].as_str().filter(|_| facts.stores_data);
        let class = api::storage_class(&ctx.client, class.unwrap_or_default()).await?;
        let shared =
            class.and_then(|it| it.judged_by(&Volume::of(&json!(volume))).shares_with_mover());
        claims.push(LiveClaim { name, claim, volume: json!(volume), shared });
    }
    Ok((claims, api::classes(&ctx.client).await?))
}

/// Reads the Pods that use the PVCs whose snapshots are not taken yet.
pub async fn users(ctx: &Context, snapshots: &[SnapshotStatus]) -> Result<ClaimUsers> {
    let pending = snapshots.iter().filter(|it| it.state == SnapshotState::Pending);
    let namespaces: BTreeSet<String> =
        pending.map(|it| split_claim(&it.claim).0.to_owned()).collect();
    ClaimUsers::read(&ctx.client, &namespaces).await
}

pub async fn snapshot(ctx: &Context, owner: &Owner, status: &SnapshotStatus) -> Result<Observed> {
    let (namespace, name) = (split_claim(&status.claim).0, owner.snapshot_name(&status.claim));
    let snapshot = api::snapshot(&ctx.client, namespace, &name).await?;
    // The snapshot controller names a content after the UID of its VolumeSnapshot.
    let derived = snapshot
        .as_ref()
        .and_then(|it| it["metadata"]["uid"].as_str())
        .map(|uid| format!("snapcontent-{uid}"));
    let bound =
        snapshot.as_ref().and_then(|it| it["status"]["boundVolumeSnapshotContentName"].as_str());
    let content = match status.content.as_deref().or(bound).or(derived.as_deref()) {
        Some(name) => api::content(&ctx.client, name).await?,
        None => None,
    };
    Ok(Observed { snapshot, content })
}
