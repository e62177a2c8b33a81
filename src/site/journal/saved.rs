//! Keeps the watch positions and the gaps in a ConfigMap, because they are valid only for this cluster's etcd.

use kube::Client;
use serde_json::{Value, json};

use crate::cluster::Result;
use crate::cluster::objects::gaps::Coverage;
use crate::cluster::objects::untyped;
use crate::kinds::names;

const KEY: &str = "coverage.v1.json";

fn config_map(coverage: &Coverage) -> Value {
    let metadata = json!({ "name": "reprieve-journal", "namespace": names::OPERATOR_NAMESPACE });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { (KEY): json!(coverage).to_string() } })
}

/// Without a readable record, the whole past is a gap.
pub async fn load(client: &Client) -> Result<Coverage> {
    let live = untyped::read(client, &config_map(&Coverage::default())).await?.unwrap_or_default();
    Ok(serde_json::from_str(live["data"][KEY].as_str().unwrap_or_default()).unwrap_or_default())
}

pub async fn save(client: &Client, coverage: &Coverage) -> Result<()> {
    untyped::put(client, &config_map(coverage)).await
}
