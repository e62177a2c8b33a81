//! Creates a Deployment that is paused during a rollout, which is the hardest workload to restore
//! exactly.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::sandbox::wait::WAIT_TIMEOUT;

const NAME: &str = "checkout";

/// The number of ready Pods per image.
pub(super) type Serving = BTreeMap<String, usize>;

fn image(version: u8) -> String {
    format!("example.invalid/checkout:{version}")
}

/// Rolls out version 1, starts one Pod of version 2, and pauses the rollout.
pub(super) async fn pause_mid_rollout(client: &Client, namespace: &str) -> Result<Serving> {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), namespace);
    let labels = json!({ "app": NAME });
    let deployment = serde_json::from_value(json!({
        "metadata": { "name": NAME },
        "spec": {
            "replicas": 3,
            "strategy": { "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 0 } },
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": NAME, "image": image(1) }] },
            },
        },
    }))?;
    deployments.create(&PostParams::default(), &deployment).await?;
    until(client, namespace, &[(1, 3)]).await?;
    // `minReadySeconds` delays the second Pod by five minutes.
    let next = json!({ "spec": {
        "minReadySeconds": 300,
        "template": { "spec": { "containers": [{ "name": NAME, "image": image(2) }] } },
    } });
    let params = PatchParams::default();
    deployments.patch(NAME, &params, &Patch::Strategic(next)).await?;
    let serving = until(client, namespace, &[(1, 3), (2, 1)]).await?;
    let pause = json!({ "spec": { "paused": true } });
    deployments.patch(NAME, &params, &Patch::Merge(pause)).await?;
    Ok(serving)
}

async fn until(client: &Client, namespace: &str, wanted: &[(u8, usize)]) -> Result<Serving> {
    let wanted: Serving = wanted.iter().map(|(version, pods)| (image(*version), *pods)).collect();
    let started = Instant::now();
    loop {
        let seen = serving(client, namespace).await?;
        if seen == wanted {
            return Ok(seen);
        }
        if started.elapsed() > WAIT_TIMEOUT {
            bail!("Deployment {namespace}/{NAME}: expected Pods {wanted:?}, found {seen:?}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

pub(super) async fn serving(client: &Client, namespace: &str) -> Result<Serving> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let mut serving = Serving::new();
    for pod in pods.list(&ListParams::default().labels(&format!("app={NAME}"))).await? {
        let conditions = pod.status.and_then(|status| status.conditions).unwrap_or_default();
        let ready = conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True");
        let image = pod.spec.and_then(|spec| spec.containers.into_iter().next()?.image);
        if let Some(image) = image.filter(|_| ready && pod.metadata.deletion_timestamp.is_none()) {
            *serving.entry(image).or_default() += 1;
        }
    }
    Ok(serving)
}
