//! Makes a catalogued snapshot usable in this cluster, and checks that the storage system still has
//! it.

use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt;
use kube::api::{DynamicObject, WatchEvent, WatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::api;
use super::objects::{BEING_DELETED, Owner, error_of, is_missing_in_storage};
use crate::cluster::Result;
use crate::cluster::objects::disks::snapshot_lists::{content_kind, snapshot_kind};
use crate::cluster::objects::disks::snapshots::API_VERSION;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::untyped;
use crate::store::CataloguedSnapshot;

/// How long one call waits for the snapshot controller and the driver, which usually answer at once.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Availability {
    Ready,
    /// The reason to ask again later.
    Unknown(String),
    /// The reason why the snapshot cannot be used in this cluster.
    Missing(String),
}

/// Creates a content for a snapshot, with the extra `labels`. Returns why that is impossible.
pub async fn import(
    client: &Client,
    owner: &Owner,
    name: &str,
    snapshot: &CataloguedSnapshot,
    metadata: &Value,
) -> Result<Option<String>> {
    let Some(classes) = api::classes(client).await? else {
        return Ok(Some(format!(
            "this cluster does not serve {API_VERSION}; install the snapshot CRDs and controller"
        )));
    };
    // A class is optional, but the driver may need the Secret that it names.
    let of_driver = classes.iter().filter(|class| class["driver"] == *snapshot.driver);
    let class_names: Vec<&str> =
        of_driver.filter_map(|it| it["metadata"]["name"].as_str()).collect();
    let original = snapshot.class_name.as_deref().filter(|name| class_names.contains(name));
    let class_name = original.or(class_names.first().copied()).map(str::to_owned);
    let mut content = owner.content(name, &CataloguedSnapshot { class_name, ..snapshot.clone() });
    for part in ["labels", "annotations"] {
        for (key, value) in metadata[part].as_object().into_iter().flatten() {
            content["metadata"][part][key] = value.clone();
        }
    }
    untyped::create(client, &content).await.map(|()| None)
}

/// Asks the driver for a snapshot, through a content with the owner's name for the PVC.
pub async fn look_up(
    client: &Client,
    owner: &Owner,
    snapshot: &CataloguedSnapshot,
) -> Result<Availability> {
    let name = owner.snapshot_name(&snapshot.claim);
    // The annotation has no effect before the deletion, where it saves two writes.
    let metadata = json!({ "annotations": { (BEING_DELETED): "yes" } });
    if api::content(client, &name).await?.is_none()
        && let Some(why) = import(client, owner, &name, snapshot, &metadata).await?
    {
        return Ok(Availability::Missing(why));
    }
    let CataloguedSnapshot { handle, driver, .. } = snapshot;
    let contents = Api::all_with(client.clone(), &content_kind().resource);
    let content = answer(&contents, api::content(client, &name).await?).await;
    Ok(if content["status"]["readyToUse"] == true {
        Availability::Ready
    } else if is_missing_in_storage(&content) {
        Availability::Missing(format!(
            "the driver {driver} does not have the snapshot {handle} any more"
        ))
    } else {
        let why = error_of(&content)
            .unwrap_or_else(|| "no answer yet; check that it is running".to_owned());
        Availability::Unknown(format!(
            "waiting for the driver {driver} to find the snapshot {handle}: {why}"
        ))
    })
}

/// Provides the snapshot as the VolumeSnapshot [`Owner::snapshot_name`] beside its PVC.
pub async fn stage(
    client: &Client,
    owner: &Owner,
    snapshot: &CataloguedSnapshot,
) -> Result<Availability> {
    let found = look_up(client, owner, snapshot).await?;
    if found != Availability::Ready {
        return Ok(found);
    }
    let (namespace, name) = (split_claim(&snapshot.claim).0, owner.snapshot_name(&snapshot.claim));
    if api::snapshot(client, namespace, &name).await?.is_none() {
        let spec = json!({ "source": { "volumeSnapshotContentName": name } });
        untyped::create(client, &owner.snapshot(&snapshot.claim, &spec)).await?;
    }
    let snapshots = Api::namespaced_with(client.clone(), namespace, &snapshot_kind().resource);
    let live = answer(&snapshots, api::snapshot(client, namespace, &name).await?).await;
    if live["status"]["readyToUse"] == true && live["metadata"]["deletionTimestamp"].is_null() {
        return Ok(Availability::Ready);
    }
    let why = error_of(&live)
        .unwrap_or_else(|| "check that the snapshot controller is running".to_owned());
    Ok(Availability::Unknown(format!("waiting for VolumeSnapshot {namespace}/{name}: {why}")))
}

/// Watches an object until it is ready or has an error, for a short time. Returns its last state.
async fn answer(api: &Api<DynamicObject>, live: Option<Value>) -> Value {
    let has_answer =
        |live: &Value| live["status"]["readyToUse"] == true || error_of(live).is_some();
    let mut live = live.unwrap_or_default();
    if live.is_null() || has_answer(&live) {
        return live;
    }

    let [name, version] = ["name", "resourceVersion"]
        .map(|it| live["metadata"][it].as_str().unwrap_or_default().to_owned());
    let params =
        WatchParams::default().fields(&format!("metadata.name={name}")).disable_bookmarks();
    let watch = async {
        let mut events = pin!(api.watch(&params, &version).await?);
        while !has_answer(&live)
            && let Some(WatchEvent::Modified(new)) = events.try_next().await?
        {
            live = json!(new);
        }
        kube::Result::<()>::Ok(())
    };

    // Without an answer, the caller asks again later.
    if let Ok(Err(error)) = tokio::time::timeout(ANSWER_TIMEOUT, watch).await {
        tracing::debug!(%error, "cannot watch {name}");
    }
    live
}
