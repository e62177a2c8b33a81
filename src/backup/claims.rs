//! The claims of a site that is backed up, and how their disks are protected.

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use serde_json::Value;

use crate::api::{Protection, VolumeProtection, names};
use crate::cluster::objects::disks::snapshot_lists;
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::cluster::objects::disks::volumes::not_its_own;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::{Context, During, Error, Result};

pub struct Claim {
    name: String,
    volume: Option<String>,
    bound: bool,
    /// The volume whose data this PVC has taken over.
    replaces: Option<String>,
}

impl Claim {
    pub fn is(key: &ObjectKey) -> bool {
        key.is("", "PersistentVolumeClaim")
    }

    pub fn of(key: &ObjectKey, object: &Value, state: ObjectState) -> Self {
        Self {
            name: format!("{}/{}", key.namespace.as_deref().unwrap_or_default(), key.name),
            volume: object["spec"]["volumeName"].as_str().map(str::to_owned),
            bound: state == ObjectState::Ready,
            replaces: object["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME]
                .as_str()
                .map(str::to_owned),
        }
    }

    /// The PVC and its volume, if it is bound.
    pub fn bound_volume(&self) -> Option<(String, String)> {
        Some((self.name.clone(), self.volume.clone().filter(|_| self.bound)?))
    }

    /// The PVC and the volume that it replaces, if there is one.
    pub fn replaced_volume(&self) -> Option<(String, String)> {
        Some((self.name.clone(), self.replaces.clone()?))
    }
}

/// How the disk of each claim that has one is protected: kept, when its volume's reclaim policy is
/// `Retain`; otherwise by a snapshot whose content is kept. And the claims whose volume is not there, or is
/// another claim's, with what is so with each.
pub async fn protection(
    ctx: &Context,
    claims: &[Claim],
) -> Result<(Vec<VolumeProtection>, Vec<String>)> {
    let api: Api<PersistentVolume> = Api::all(ctx.client.clone());
    let (mut all, mut lost) = (vec![], vec![]);
    for &Claim { name: ref claim, ref volume, bound, .. } in claims {
        // One that was never bound has none.
        let Some(volume) = volume else { continue };
        let mut protection = Protection::None;
        let live = api.get_opt(volume).await.during(format!("read the volume {volume}"))?;
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        match not_its_own(volume, live.as_ref(), namespace, name) {
            Some(why) if !bound => lost.push(format!("claim {claim}: {why}")),
            Some(_) => {}
            // It is not bound yet; or the disk is that of a Site which had the same names before.
            None if !bound => continue,
            None => {
                let policy = live.and_then(|v| v.spec?.persistent_volume_reclaim_policy);
                if policy.as_deref() == Some(RETAIN) {
                    protection = Protection::RetainedDisk;
                }
            }
        }
        all.push(VolumeProtection { claim: claim.clone(), protection, snapshot: None });
    }
    by_snapshots(ctx, &mut all).await?;
    Ok((all, lost))
}

/// Says of claims whose disk may go whether the content of a snapshot stays.
async fn by_snapshots(ctx: &Context, all: &mut [VolumeProtection]) -> Result<()> {
    let bare = all.iter_mut().filter(|v| v.protection == Protection::None);
    let named = |v: &mut VolumeProtection| {
        let (namespace, claim) = v.claim.split_once('/').unwrap_or_default();
        (namespace.to_owned(), claim.to_owned())
    };
    let claims: Vec<(String, String)> = bare.map(named).collect();
    let failed = |error| Error::answer("look for snapshots of disks", error);
    let found = snapshot_lists::of_claims(&ctx.client, &claims).await.map_err(failed)?;
    let bare = all.iter_mut().filter(|v| v.protection == Protection::None);
    for (volume, found) in bare.zip(found) {
        if let ClaimSnapshot::Ready { name, kept: true } = found {
            volume.protection = Protection::Snapshot;
            volume.snapshot = Some(name);
        }
    }
    Ok(())
}
