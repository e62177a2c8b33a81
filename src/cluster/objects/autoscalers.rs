//! Finds out whether an autoscaler sets the replicas of a workload. `managedFields` cannot tell,
//! because scaling records no manager for a field that had none.

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use kube::{Api, Client, ResourceExt as _};

use super::key::ObjectKey;
use crate::cluster::{During, Result};

/// A HorizontalPodAutoscaler leaves a workload without replicas alone, unless it can scale to zero.
pub async fn is_autoscaled(
    client: &Client,
    key: &ObjectKey,
    replicas: Option<i64>,
) -> Result<bool> {
    let Some((namespace, replicas)) = key.namespace.as_ref().zip(replicas) else {
        return Ok(false);
    };
    let api = Api::<HorizontalPodAutoscaler>::namespaced(client.clone(), namespace);
    let all = api.list(&Default::default()).await.during("list HorizontalPodAutoscalers")?;

    Ok(all.iter().any(|autoscaler| {
        let spec = serde_json::json!(autoscaler.spec);
        let target = &spec["scaleTargetRef"];
        let is_of_keda = autoscaler.owner_references().iter().any(|it| it.kind == "ScaledObject");
        let is_active = replicas > 0 || is_of_keda || spec["minReplicas"] == 0;
        target["kind"] == key.kind && target["name"] == key.name && is_active
    }))
}
