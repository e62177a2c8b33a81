//! Reads and writes single objects as JSON. The plural of their kind must be the kind with an `s`.

use http::Request;
use kube::Client;
use serde_json::{Value, json};

use super::discovery::{Kind, object_path};
use crate::cluster::client::error::{During, Result, is_conflict, is_not_found};
use crate::cluster::client::request;
use crate::kinds::names;

const JSON: &str = "application/json";

pub fn api_kind(api_version: &str, kind: &str, plural: &str, namespaced: bool) -> Kind {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let resource = kube::discovery::ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
    };
    Kind { resource, namespaced }
}

/// Returns the collection, the name and a description of an object.
fn locate(object: &Value) -> (String, &str, String) {
    let [api_version, kind, name] =
        [&object["apiVersion"], &object["kind"], &object["metadata"]["name"]]
            .map(|field| field.as_str().unwrap_or_default());
    let namespace = object["metadata"]["namespace"].as_str();
    let plural = format!("{}s", kind.to_lowercase());
    let collection = api_kind(api_version, kind, &plural, namespace.is_some()).path(namespace);
    let prefix = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
    (collection, name, format!("{kind} {prefix}{name}"))
}

/// Reads an object of the core API group.
pub async fn get(
    client: &Client,
    kind: &str,
    namespace: Option<&str>,
    name: &str,
) -> Result<Option<Value>> {
    let metadata = json!({ "name": name, "namespace": namespace });
    read(client, &json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata })).await
}

/// Reads the object that has the API version, kind, namespace and name of this one.
pub async fn read(client: &Client, object: &Value) -> Result<Option<Value>> {
    let (collection, name, what) = locate(object);
    request::get(client, &object_path(&collection, name)).await.during(format!("read {what}"))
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

/// Applies a merge patch if the object is unchanged, and returns the new version.
pub async fn patch(client: &Client, live: &Value, mut patch: Value) -> Result<Value> {
    let (collection, name, what) = locate(live);
    for field in ["uid", "resourceVersion"] {
        if let Some(value) = live["metadata"][field].as_str() {
            patch["metadata"][field] = json!(value);
        }
    }
    let path = format!("{}?fieldManager={}", object_path(&collection, name), names::FIELD_MANAGER);
    let (request, type_) = (Request::patch(path), "application/merge-patch+json");
    request::send(client, request, type_, patch.to_string()).await.during(format!("patch {what}"))
}

/// Gives one of the operator's own objects these fields, and creates it if it is missing.
pub async fn put(client: &Client, object: &Value) -> Result<()> {
    match patch(client, object, object.clone()).await {
        Err(error) if error.status().is_some_and(|it| it.code == 404) => {
            create(client, object).await
        }
        result => result.map(drop),
    }
}

/// Deletes an object if it is unchanged. Its dependents are deleted in the background.
pub async fn delete(client: &Client, live: &Value) -> Result<()> {
    let ((collection, name, what), metadata) = (locate(live), &live["metadata"]);
    let options = json!({
        "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
        "preconditions": { "uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"] },
    });
    let delete = Request::delete(object_path(&collection, name));
    match request::send::<Value>(client, delete, JSON, options.to_string()).await {
        Err(error) if is_not_found(&error) => Ok(()),
        result => result.map(drop).during(format!("delete {what}")),
    }
}

/// Limits the precondition of a write to the UID, for an object that other controllers update often.
pub fn in_any_version(live: &Value) -> Value {
    let mut live = live.clone();
    live["metadata"]["resourceVersion"] = Value::Null;
    live
}
