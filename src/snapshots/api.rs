//! Reads objects of the snapshot API, which a cluster may not serve.

use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::objects::class_problem;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, object_path};
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::class::IS_DEFAULT;
use crate::cluster::objects::disks::snapshot_lists::{self, content_kind, snapshot_kind};
use crate::cluster::{During, Error, Result};

pub async fn content(client: &Client, name: &str) -> Result<Option<Value>> {
    let path = object_path(&content_kind().path(None), name);
    request::get(client, &path).await.during(format!("read VolumeSnapshotContent {name}"))
}

pub async fn snapshot(client: &Client, namespace: &str, name: &str) -> Result<Option<Value>> {
    let path = object_path(&snapshot_kind().path(Some(namespace)), name);
    request::get(client, &path).await.during(format!("read VolumeSnapshot {namespace}/{name}"))
}

/// Lists the VolumeSnapshotClasses. Returns `None` if the cluster does not serve the API.
pub async fn classes(client: &Client) -> Result<Option<Vec<Value>>> {
    list(client, snapshot_lists::kind("VolumeSnapshotClass", "volumesnapshotclasses", false), "")
        .await
}

/// Lists the objects of a kind in all namespaces.
pub async fn list(client: &Client, kind: Kind, labels: &str) -> Result<Option<Vec<Value>>> {
    let operation = format!("list {}", kind.resource.plural);
    snapshot_lists::select(client, kind, None, labels)
        .await
        .map_err(|error| Error::other(operation, error))
}

/// Explains why this StorageClass cannot restore a snapshot of the driver.
pub async fn check_storage_class(
    client: &Client,
    class: &str,
    driver: &str,
) -> Result<Option<String>> {
    let provisioner = storage_class(client, class).await?.map(|it| it.provisioner);
    Ok(class_problem(class, provisioner.as_deref(), driver))
}

pub async fn storage_class(client: &Client, name: &str) -> Result<Option<Class>> {
    if name.is_empty() {
        return Ok(None);
    }
    let live = Api::<StorageClass>::all(client.clone()).get_opt(name).await;
    Ok(live.during(format!("read StorageClass {name}"))?.map(|live| Class::of(&json!(live))))
}

/// Reads the class that a new PVC with this spec gets. Without a name, that is the newest default class.
pub async fn class_for(client: &Client, spec: &Value) -> Result<Option<Class>> {
    if let Some(name) = spec["storageClassName"].as_str() {
        return storage_class(client, name).await;
    }
    let all = Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await;
    let all = all.during("list StorageClasses")?.into_iter().map(|it| json!(it));
    let defaults = all.filter(|it| it["metadata"]["annotations"][IS_DEFAULT] == "true");
    Ok(defaults
        .max_by_key(|it| it["metadata"]["creationTimestamp"].to_string())
        .as_ref()
        .map(Class::of))
}
