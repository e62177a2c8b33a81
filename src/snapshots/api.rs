//! Reads and writes objects of the snapshot API, which a cluster may not serve.

use http::Request;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::objects::class_problem;
use crate::api::names;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, object_path};
use crate::cluster::objects::disks::snapshot_lists::{self, content_kind, snapshot_kind};
use crate::cluster::{During, Error, Result, is_conflict, is_not_found};

const JSON: &str = "application/json";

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
    let live = match class {
        "" => None,
        _ => {
            let api: Api<StorageClass> = Api::all(client.clone());
            api.get_opt(class).await.during(format!("read StorageClass {class}"))?
        }
    };
    let provisioner = live.map(|live| json!(live)["provisioner"].take());
    Ok(class_problem(class, provisioner.as_ref().and_then(Value::as_str), driver))
}

/// Returns the collection, the name and a description of a VolumeSnapshot or content.
fn locate(object: &Value) -> (String, &str, String) {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => (
            snapshot_kind().path(Some(namespace)),
            name,
            format!("VolumeSnapshot {namespace}/{name}"),
        ),
        None => (content_kind().path(None), name, format!("VolumeSnapshotContent {name}")),
    }
}

/// Creates an object unless one with its name exists.
pub async fn create(client: &Client, object: &Value) -> Result<()> {
    let (collection, _, what) = locate(object);
    let post = Request::post(format!("{collection}?fieldManager={}", names::FIELD_MANAGER));
    match request::send::<Value>(client, post, JSON, object.to_string()).await {
        Err(error) if is_conflict(&error) => Ok(()),
        result => result.map(drop).during(format!("create {what}")),
    }
}

fn preconditions(live: &Value) -> Value {
    json!({ "uid": live["metadata"]["uid"], "resourceVersion": live["metadata"]["resourceVersion"] })
}

/// Applies a merge patch if the object is unchanged, and returns the new version.
pub async fn patch(client: &Client, live: &Value, mut patch: Value) -> Result<Value> {
    let (collection, name, what) = locate(live);
    for field in ["uid", "resourceVersion"] {
        if let Some(value) = live["metadata"][field].as_str() {
            patch["metadata"][field] = json!(value);
        }
    }
    let path = format!("{}?fieldManager={}", object_path(&collection, name), names::FIELD_MANAGER);
    let sent = request::send(
        client,
        Request::patch(path),
        "application/merge-patch+json",
        patch.to_string(),
    );
    sent.await.during(format!("patch {what}"))
}

/// Deletes an object if it is unchanged.
pub async fn delete(client: &Client, live: &Value) -> Result<()> {
    let (collection, name, what) = locate(live);
    let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions(live) });
    let delete = Request::delete(object_path(&collection, name));
    match request::send::<Value>(client, delete, JSON, options.to_string()).await {
        Err(error) if is_not_found(&error) => Ok(()),
        result => result.map(drop).during(format!("delete {what}")),
    }
}
