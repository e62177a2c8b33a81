//! Reads the volumes and classes by which `doctor` and `backup show` judge a PVC's protection.

use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use serde_json::json;

use super::session::Session;
use super::view::volumes::Storage;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::index::visit_all;
use crate::cluster::objects::disks::volume::Volume;
use crate::snapshots::api;

/// Leaves out what cannot be read, because a custom role may grant only Reprieve's own kinds.
pub async fn read(session: &Session) -> Storage {
    let mut storage = Storage::default();
    let listed = visit_all(&session.client, |live| {
        let volume = Volume::of(live);
        if let Some(claim) = volume.claim.clone().filter(|_| volume.is_bound) {
            storage.volumes.insert(claim, volume);
        }
    });
    storage.has_volumes = listed.await.is_ok();

    if let Ok(classes) = session.all::<StorageClass>().list(&ListParams::default()).await {
        storage.classes = classes.iter().map(|class| Class::of(&json!(class))).collect();
    }
    if let Ok(Some(classes)) = api::classes(&session.client).await {
        storage.snapshot_classes = classes;
    }
    storage
}
