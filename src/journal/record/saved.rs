//! Keeps the watch positions and the gaps in a ConfigMap, because they are valid only for this cluster's etcd.

use std::time::Duration;

use kube::Client;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::cluster::objects::gaps::Coverage;
use crate::cluster::objects::untyped;
use crate::cluster::{Loop, Result};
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

/// Saves in a loop of its own, so that a busy API server does not delay the next flush. An older position only repeats
/// some objects.
pub struct Saver {
    pub client: Client,
    pub to_save: watch::Receiver<Option<Coverage>>,
}

impl Loop for Saver {
    const NAME: &str = "journal-position";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const MAX_BACKOFF: Duration = Duration::from_secs(3);

    async fn reconcile(&mut self) -> Result<Duration> {
        let object = self.to_save.borrow_and_update().as_ref().map(config_map);
        if let Some(object) = object {
            untyped::put(&self.client, &object).await?;
        }
        Ok(Duration::MAX)
    }

    async fn woken(&mut self) {
        // This cannot fail, because the recorder owns the sender.
        _ = self.to_save.changed().await;
    }
}
