//! Writes with UID and resourceVersion preconditions, and other write helpers.

use std::fmt::Debug;

use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::cluster::client::error::{During, Result, is_conflict, is_not_found};
use crate::cluster::client::object_version::ObjectVersion;
use crate::kinds::{Backup, Site, names};

/// Returns the JSON merge patch (RFC 7396) from `old` to `new`, or `None` if they are equal.
pub fn merge_diff(old: &Value, new: &Value) -> Option<Value> {
    if old == new {
        return None;
    }
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return Some(new.clone());
    };
    let mut patch = Map::new();
    for (key, value) in new {
        match old.get(key) {
            Some(before) => {
                if let Some(diff) = merge_diff(before, value) {
                    patch.insert(key.clone(), diff);
                }
            }
            None => {
                patch.insert(key.clone(), value.clone());
            }
        }
    }
    for key in old.keys().filter(|key| !new.contains_key(*key)) {
        patch.insert(key.clone(), Value::Null);
    }
    Some(Value::Object(patch))
}

/// Patches the fields that differ between two statuses, so that controllers that share a status do
/// not overwrite each other's fields.
///
/// The patch always includes the UID. With `strict` it also includes the resourceVersion, so a
/// write that is based on a stale object fails with a conflict.
pub async fn write_status<K, S>(
    api: &Api<K>,
    object: &K,
    old: Option<&S>,
    new: &S,
    strict: bool,
) -> Result<Option<K>>
where
    K: Resource + Clone + DeserializeOwned + Debug,
    S: Serialize + Default,
{
    let new = json!(new);
    // Writing the default status would replace lists that another controller has just written with
    // empty ones.
    if old.is_none() && new == json!(S::default()) {
        return Ok(None);
    }
    let Some(patch) = merge_diff(&old.map_or(json!({}), |s| json!(s)), &new) else {
        return Ok(None);
    };
    let target = ObjectVersion::of(object);
    let mut metadata = json!({ "uid": target.uid });
    if strict {
        metadata = target.metadata();
    }
    let body = json!({ "metadata": metadata, "status": patch });
    api.patch_status(&target.name, &PatchParams::default(), &Patch::Merge(&body))
        .await
        .during(format!("write the status of {}", target.name))
        .map(Some)
}

/// Applies a merge patch. Like every write that takes an [`ObjectVersion`], it fails with a
/// conflict if the object has changed since it was read.
pub async fn patch_if_unchanged<K>(
    api: &Api<K>,
    target: &ObjectVersion,
    mut patch: Value,
) -> Result<K>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let metadata = &mut patch["metadata"];
    metadata["uid"] = json!(target.uid);
    metadata["resourceVersion"] = json!(target.resource_version);
    let params = PatchParams::apply(names::FIELD_MANAGER);
    api.patch(&target.name, &params, &Patch::Merge(&patch))
        .await
        .during(format!("patch {}", target.name))
}

/// Merges `status` into the status of the object, unless it has changed since it was read.
/// `operation` describes the write in errors.
pub async fn patch_status_if_unchanged<K>(
    api: &Api<K>,
    target: &ObjectVersion,
    status: Value,
    operation: impl Into<String>,
) -> Result<K>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let patch = json!({ "metadata": target.metadata(), "status": status });
    api.patch_status(&target.name, &PatchParams::default(), &Patch::Merge(&patch))
        .await
        .during(operation)
}

/// Merges `status` into the status of a Site without a resourceVersion check. Use it for fields
/// that only one controller writes. Does nothing if the Site was deleted or replaced.
pub async fn patch_site_status(
    client: &Client,
    name: &str,
    uid: &str,
    status: Value,
) -> Result<()> {
    let api: Api<Site> = Api::all(client.clone());
    let patch = json!({ "metadata": { "uid": uid }, "status": status });
    match api.patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        result => result.map(drop).during(format!("write the status of Site {name}")),
    }
}

/// Asks the backup controller to read a Backup's archive again. A failure is only logged, because the
/// controller also checks all Backups periodically.
pub async fn request_verification(client: &Client, backup: &str) {
    let api: Api<Backup> = Api::all(client.clone());
    let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_VERIFY): "true" } } });
    if let Err(error) = api.patch(backup, &PatchParams::default(), &Patch::Merge(&patch)).await {
        tracing::debug!(backup, %error, "cannot request the verification of a Backup");
    }
}

/// Adds or removes the Reprieve finalizer, unless the object has changed since it was read. Returns
/// the updated object, or `None` if no change was needed.
pub async fn set_finalizer<K>(api: &Api<K>, object: &K, present: bool) -> Result<Option<K>>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let mut finalizers = object.finalizers().to_vec();
    if finalizers.iter().any(|f| f == names::FINALIZER) == present {
        return Ok(None);
    }
    if present {
        finalizers.push(names::FINALIZER.to_owned());
    } else {
        finalizers.retain(|f| f != names::FINALIZER);
    }
    let patch = json!({ "metadata": { "finalizers": finalizers } });
    patch_if_unchanged(api, &ObjectVersion::of(object), patch).await.map(Some)
}

/// Creates an object unless it exists. Returns whether it was created.
pub async fn create_if_absent<K>(api: &Api<K>, object: &K) -> Result<bool>
where
    K: Resource + Clone + DeserializeOwned + Debug + Serialize,
{
    let params =
        PostParams { field_manager: Some(names::FIELD_MANAGER.to_owned()), ..Default::default() };
    match api.create(&params, object).await {
        Ok(_) => Ok(true),
        Err(error) if is_conflict(&error) => Ok(false),
        Err(error) => Err(error).during(format!("create {}", object.name_any())),
    }
}

/// Deletes exactly this version of the object, with background propagation. Returns false if it
/// does not exist.
pub async fn delete_if_unchanged<K>(api: &Api<K>, target: &ObjectVersion) -> Result<bool>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    delete_with(api, target, DeleteParams::background()).await
}

/// Like [`delete_if_unchanged`], but the garbage collector keeps the objects that this one owns.
pub async fn orphan_if_unchanged<K>(api: &Api<K>, target: &ObjectVersion) -> Result<bool>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    delete_with(api, target, DeleteParams::orphan()).await
}

async fn delete_with<K>(api: &Api<K>, target: &ObjectVersion, params: DeleteParams) -> Result<bool>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let params = DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(target.uid.clone()),
            resource_version: Some(target.resource_version.clone()),
        }),
        ..params
    };
    match api.delete(&target.name, &params).await {
        Ok(_) => Ok(true),
        Err(error) if is_not_found(&error) => Ok(false),
        Err(error) => Err(error).during(format!("delete {}", target.name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_diff_contains_only_the_differences() {
        let old = json!({ "a": 1, "b": { "c": 1, "d": 2 }, "gone": true, "list": [1, 2] });
        let new = json!({ "a": 1, "b": { "c": 1, "d": 3 }, "new": "x", "list": [1] });
        assert_eq!(
            merge_diff(&old, &new),
            Some(json!({ "b": { "d": 3 }, "new": "x", "gone": null, "list": [1] }))
        );
        assert_eq!(merge_diff(&old, &old), None);
    }
}
