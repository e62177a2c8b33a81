//! Labels a keys Secret that has a custom name, so that the guard refuses to delete it.
//!
//! The admission policies take no parameters, so they know only the default name and the label.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::cluster::runtime::background::DONE;
use crate::cluster::{Context, During, Loop, Result, Shutdown, is_not_found, repeat};
use crate::kinds::names;

const RETRY: Duration = Duration::from_secs(30);

pub async fn label(ctx: Context, name: Option<String>, down: Shutdown) {
    let Some(name) = name else { return };
    let api = Api::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE);
    repeat(ctx, Label { api, name }, down).await;
}

struct Label {
    api: Api<Secret>,
    name: String,
}

impl Loop for Label {
    const NAME: &str = "keys";
    const MAX_BACKOFF: Duration = RETRY;

    async fn reconcile(&mut self) -> Result<Duration> {
        let patch = json!({ "metadata": { "labels": { (names::LABEL_KEYS): "true" } } });
        match self
            .api
            .patch_metadata(&self.name, &PatchParams::default(), &Patch::Merge(patch))
            .await
        {
            Err(error) if is_not_found(&error) => Ok(RETRY),
            result => result.during(format!("protect the Secret {}", self.name)).map(|_| DONE),
        }
    }
}
