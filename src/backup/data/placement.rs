//! Reads where the Pods of a Site's PVCs run. A mover must be able to run there, and a restored volume
//! must be usable there.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::cluster::objects::disks::users::claims_in;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::store::Placement;

/// The Pod of a PVC.
pub struct User {
    pub placement: Placement,
    pub node: Option<String>,
}

/// Returns one unfinished Pod for each PVC that has any, by `namespace/name`.
pub async fn read(ctx: &Context, namespaces: &[String]) -> Result<BTreeMap<String, User>> {
    let (kind, namespaces) =
        (api_kind("v1", "Pod", "pods", true), namespaces.iter().cloned().collect());
    let pods = in_namespaces(&ctx.client, &kind, &namespaces, |pod| users(&pod)).await;
    Ok(pods
        .map_err(|error| Error::other("list the Site's Pods", error))?
        .into_iter()
        .flatten()
        .collect())
}

fn users(pod: &Value) -> Vec<(String, User)> {
    let (spec, namespace) =
        (&pod["spec"], pod["metadata"]["namespace"].as_str().unwrap_or_default());
    if matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) {
        return vec![];
    }
    let claims: Vec<String> = claims_in(spec).map(|name| format!("{namespace}/{name}")).collect();
    // Kubernetes gives every Pod two tolerations with a time limit.
    let tolerations = spec["tolerations"].as_array().into_iter().flatten();
    let placement = Placement {
        node_selector: spec["nodeSelector"].clone(),
        node_affinity:
            spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
                .clone(),
        tolerations: tolerations.filter(|it| it["tolerationSeconds"].is_null()).cloned().collect(),
        beside: None,
    };
    let user = |claim: &String| {
        let beside = claims.iter().min().filter(|first| *first != claim).cloned();
        let node = spec["nodeName"].as_str().map(str::to_owned);
        (claim.clone(), User { placement: Placement { beside, ..placement.clone() }, node })
    };
    claims.iter().map(user).collect()
}

/// Places a mover on the `node` that has its volume attached. Without one, the volume places it.
pub fn of_mover(tenant: Placement, node: Option<&str>) -> Placement {
    let node_affinity = node.map(|node| {
        let name = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
        json!({ "nodeSelectorTerms": [{ "matchFields": [name] }] })
    });
    Placement {
        node_affinity: node_affinity.into(),
        tolerations: tenant.tolerations,
        ..Placement::default()
    }
}
