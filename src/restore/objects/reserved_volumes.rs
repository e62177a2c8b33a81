//! Caches what a restore needs to know about the cluster's PersistentVolumes: those that a user has
//! reserved for a PVC that does not exist yet, and the CSI volumes that are in use.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::{Api, Client, ResourceExt};
use tokio::sync::Mutex;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{During, Pages, Result};
use crate::kinds::names;

const MAX_AGE: Duration = Duration::from_secs(10);
const PAGE: u32 = 500;

/// The names of PersistentVolumes.
#[derive(Default)]
struct Index {
    by_claim: HashMap<ObjectKey, String>,
    /// By CSI driver and volume handle.
    by_handle: HashMap<(String, String), String>,
}

/// The cached list, shared by all sites of a Restore.
#[derive(Clone, Default)]
pub struct ReservedVolumes(Arc<Mutex<Option<(Instant, Index)>>>);

/// Returns the PVC that a volume's `claimRef` names without a UID.
fn reserved_for(volume: &PersistentVolume) -> Option<ObjectKey> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref().filter(|claim| claim.uid.is_none())?;
    let key = ObjectKey::new(
        "",
        "PersistentVolumeClaim",
        claim.namespace.as_deref(),
        claim.name.as_deref()?,
    );
    // A volume that a mover has filled belongs to its Restore, and may be from another backup.
    let is_filled = volume.labels().contains_key(names::LABEL_MOVER);
    (volume.metadata.deletion_timestamp.is_none() && !is_filled).then_some(key)
}

impl ReservedVolumes {
    /// Returns the name of a volume that is reserved for this PVC.
    pub async fn find(&self, client: &Client, claim: &ObjectKey) -> Result<Option<String>> {
        self.look_up(client, |index| index.by_claim.get(claim).cloned()).await
    }

    /// Returns the name of a PersistentVolume for this CSI volume.
    pub async fn with_handle(
        &self,
        client: &Client,
        driver: &str,
        handle: &str,
    ) -> Result<Option<String>> {
        self.look_up(client, |index| {
            index.by_handle.get(&(driver.to_owned(), handle.to_owned())).cloned()
        })
        .await
    }

    async fn look_up(
        &self,
        client: &Client,
        find: impl Fn(&Index) -> Option<String>,
    ) -> Result<Option<String>> {
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() > MAX_AGE) {
            let index = list(client).await?;
            *last = Some((Instant::now(), index));
        }
        Ok(last.as_ref().and_then(|(_, index)| find(index)))
    }
}

async fn list(client: &Client) -> Result<Index> {
    let api: Api<PersistentVolume> = Api::all(client.clone());
    let (mut pages, mut index) = (Pages::of(PAGE), Index::default());
    while let Some(params) = pages.next() {
        let page = api.list(params).await.during("list PersistentVolumes")?;
        pages.advance(&page.metadata);
        for volume in page {
            let name = volume.name_any();
            index.by_claim.extend(reserved_for(&volume).map(|claim| (claim, name.clone())));
            let csi = volume.spec.and_then(|spec| spec.csi);
            index.by_handle.extend(csi.map(|csi| ((csi.driver, csi.volume_handle), name)));
        }
    }
    Ok(index)
}
