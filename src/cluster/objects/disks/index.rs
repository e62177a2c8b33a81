//! Caches a list of all PersistentVolumes, so that one list serves many PVCs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::nodes::ReadyNodes;
use super::volume::Volume;
use crate::cluster::client::error::{During, Result};
use crate::cluster::client::list::Pages;

const MAX_AGE: Duration = Duration::from_secs(10);
const PAGE: u32 = 500;

/// Passes every PersistentVolume to `visit`, and holds only one page of them in memory.
pub(crate) async fn visit_all(client: &Client, mut visit: impl FnMut(&Value)) -> Result<()> {
    let api: Api<PersistentVolume> = Api::all(client.clone());
    let listed = Pages::of(PAGE).visit(&api, |live| visit(&json!(live))).await;
    listed.during("list PersistentVolumes")
}

#[derive(Default)]
pub struct Volumes {
    /// By the PVC in `spec.claimRef`. Volumes without one have the key `None`.
    by_claim: HashMap<Option<String>, Vec<Volume>>,
    by_storage: HashMap<String, Vec<String>>,
}

impl Volumes {
    pub async fn list(client: &Client) -> Result<Self> {
        let mut all = Self::default();
        visit_all(client, |live| {
            let volume = Volume::of(live);
            if let Some(storage) = volume.storage.clone() {
                all.by_storage.entry(storage).or_default().push(volume.name.clone());
            }
            all.by_claim.entry(volume.claim.clone()).or_default().push(volume);
        })
        .await?;
        Ok(all)
    }

    /// Returns the volumes that name this PVC, or those that name none.
    pub fn of(&self, claim: Option<&str>) -> &[Volume] {
        self.by_claim.get(&claim.map(str::to_owned)).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of the other PersistentVolumes for the storage of this one.
    pub fn sharing<'a>(&'a self, volume: &'a Volume) -> impl Iterator<Item = &'a String> {
        let all = volume.storage.as_ref().and_then(|storage| self.by_storage.get(storage));
        all.into_iter().flatten().filter(|name| **name != volume.name)
    }
}

type ListedNodes = (Instant, Arc<ReadyNodes>);

struct Listed {
    user: String,
    at: Instant,
    took: Duration,
    volumes: Arc<Volumes>,
}

#[derive(Clone, Default)]
pub struct VolumeIndex {
    volumes: Arc<Mutex<Option<Listed>>>,
    nodes: Arc<Mutex<Option<ListedNodes>>>,
}

impl VolumeIndex {
    /// Whether no ready node matches the node affinity of a volume.
    pub async fn is_unreachable(&self, client: &Client, volume: &Volume) -> Result<bool> {
        let Some(required) =
            volume.node_affinity.as_deref().and_then(|it| serde_json::from_str(it).ok())
        else {
            return Ok(false);
        };
        Ok(!self.nodes(client).await?.satisfy(&required))
    }

    pub async fn nodes(&self, client: &Client) -> Result<Arc<ReadyNodes>> {
        let mut listed = self.nodes.lock().await;
        if let Some((_, nodes)) = listed.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(nodes.clone());
        }

        let nodes = Arc::new(ReadyNodes::list(client).await?);
        *listed = Some((Instant::now(), nodes.clone()));
        Ok(nodes)
    }

    /// Returns a recent list. A list that was made for another `user`, such as an earlier Restore, is
    /// not reused, because someone may have created a volume in between.
    pub async fn get(&self, client: &Client, user: &str) -> Result<Arc<Volumes>> {
        self.list_unless(client, user, |it| it.user == user && it.at.elapsed() < MAX_AGE).await
    }

    /// Returns a list for callers that check their result later. They spend at most a twentieth of the time on listing.
    pub async fn cheap(&self, client: &Client) -> Result<Arc<Volumes>> {
        self.list_unless(client, "", |it| it.at.elapsed() < it.took * 20).await
    }

    async fn list_unless(
        &self,
        client: &Client,
        user: &str,
        is_fresh: impl Fn(&&Listed) -> bool,
    ) -> Result<Arc<Volumes>> {
        let mut last = self.volumes.lock().await;
        if let Some(listed) = last.as_ref().filter(is_fresh) {
            return Ok(listed.volumes.clone());
        }
        let started = Instant::now();
        let volumes = Arc::new(Volumes::list(client).await?);
        *last = Some(Listed {
            user: user.to_owned(),
            at: Instant::now(),
            took: started.elapsed(),
            volumes: volumes.clone(),
        });
        Ok(volumes)
    }
}
