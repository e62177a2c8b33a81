//! Finds out, before any workload stops, whether the cluster would accept a PVC again.

use std::time::Duration;

use k8s_openapi::api::core::v1::ResourceQuota;
use kube::{Api, ResourceExt};
use serde_json::Value;

use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::third_party::controller_reference;
use crate::cluster::{Context, During, Result, list_where};
use crate::snapshots::objects::quantity;

const KINDS_MAX_AGE: Duration = Duration::from_secs(10);

/// Returns why the PVC could not be created, once the one that `exists` is gone.
pub async fn refusal(ctx: &Context, manifest: &Value, exists: bool) -> Result<Option<String>> {
    let namespace = manifest["metadata"]["namespace"].as_str().unwrap_or_default();
    let post = http::Request::post(format!(
        "/api/v1/namespaces/{namespace}/persistentvolumeclaims?dryRun=All"
    ));
    match request::send::<Value>(&ctx.client, post, "application/json", manifest.to_string()).await
    {
        // Admission comes before the check for an existing name, and quotas come last in it.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(None),
        Err(kube::Error::Api(status)) if exists && status.message.contains("exceeded quota") => {
            let class = manifest["spec"]["storageClassName"].as_str().unwrap_or_default();
            let api = Api::namespaced(ctx.client.clone(), namespace);
            let exceeded =
                list_where(&api, "list ResourceQuotas", |it| is_exceeded(it, class)).await?;
            Ok(exceeded.first().map(|it| {
                format!(
                    "the namespace is above its ResourceQuota {}; raise that first",
                    it.name_any()
                )
            }))
        }
        Err(kube::Error::Api(status)) => Ok(Some(status.message)),
        result => result.map(|_| None).during("check the creation of a PVC"),
    }
}

fn is_exceeded(quota: &ResourceQuota, class: &str) -> bool {
    let status = quota.status.clone().unwrap_or_default();
    let (used, prefix) =
        (status.used.unwrap_or_default(), format!("{class}.storageclass.storage.k8s.io/"));
    status.hard.iter().flatten().any(|(name, hard)| {
        matches!(
            name.trim_start_matches(&prefix),
            "persistentvolumeclaims" | "count/persistentvolumeclaims" | "requests.storage"
        ) && used.get(name).and_then(|it| quantity(&it.0)) > quantity(&hard.0)
    })
}

/// Returns the references to the owners that exist, because the garbage collector would delete the
/// PVC for any other. A custom resource that was recreated takes the place of the earlier one.
pub async fn current_owners(ctx: &Context, manifest: &Value) -> Result<Vec<Value>> {
    let mut current = vec![];
    for owner in manifest["metadata"]["ownerReferences"].as_array().into_iter().flatten() {
        let [version, kind, name, uid] =
            ["apiVersion", "kind", "name", "uid"].map(|it| owner[it].as_str().unwrap_or_default());
        let mut live = Value::Null;
        if let Some(kind) =
            ctx.available_kinds(KINDS_MAX_AGE).await?.find_in_any_version(version, kind)
        {
            let path = object_path(
                &kind.path(manifest["metadata"]["namespace"].as_str().filter(|_| kind.namespaced)),
                name,
            );
            live = request::get(&ctx.client, &path)
                .await
                .during("read the owner of a PVC")?
                .unwrap_or_default();
        }
        let is_owner =
            live["metadata"]["uid"] == uid || controller_reference(manifest) == Some(owner);
        if is_owner && live.is_object() && live["metadata"]["deletionTimestamp"].is_null() {
            let mut owner = owner.clone();
            owner["uid"] = live["metadata"]["uid"].take();
            current.push(owner);
        }
    }
    Ok(current)
}
