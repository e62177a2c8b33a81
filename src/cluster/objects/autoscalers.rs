//! Finds out whether an autoscaler sets the replicas of a workload. `managedFields` cannot tell,
//! because scaling records no manager for a field that had none.

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::key::ObjectKey;
use crate::cluster::{During, Result};

/// A HorizontalPodAutoscaler.
pub struct Autoscaler {
    /// The namespace, the kind and the name of its workload.
    target: [String; 3],
    scales_to_zero: bool,
}

impl Autoscaler {
    pub fn of(live: &Value) -> Self {
        let target = &live["spec"]["scaleTargetRef"];
        let mut owners = live["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        let is_of_keda = owners.any(|it| it["kind"] == "ScaledObject");
        Self {
            target: [&live["metadata"]["namespace"], &target["kind"], &target["name"]]
                .map(|it| it.as_str().unwrap_or_default().to_owned()),
            scales_to_zero: is_of_keda || live["spec"]["minReplicas"] == 0,
        }
    }

    /// It leaves a workload without replicas alone, unless it can scale to zero.
    pub fn scales(&self, key: &ObjectKey, replicas: i64) -> bool {
        self.target == [key.namespace.as_deref().unwrap_or_default(), &key.kind, &key.name]
            && (replicas > 0 || self.scales_to_zero)
    }
}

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
    Ok(all.iter().any(|it| Autoscaler::of(&json!(it)).scales(key, replicas)))
}
