//! Labels a keys Secret that has a custom name, so that the guard refuses to delete it.
//!
//! The admission policies take no parameters, so they know only the default name and the label.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::cluster::runtime::failures::WHOLE;
use crate::cluster::{Context, During, Shutdown, is_not_found};
use crate::kinds::names;

const RETRY: Duration = Duration::from_secs(30);

/// Ends when the Secret has the label. It retries while the Secret does not exist.
pub async fn label(ctx: Context, name: Option<String>, down: Shutdown) {
    let Some(name) = name else { return };
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE);
    let patch = Patch::Merge(json!({ "metadata": { "labels": { (names::LABEL_KEYS): "true" } } }));
    let params = PatchParams::default();
    let work = async {
        loop {
            match api.patch_metadata(&name, &params, &patch).await {
                Err(error) if is_not_found(&error) => {}
                result => {
                    let error = result.during(format!("protect the Secret {name}")).err();
                    ctx.failures().record("keys", WHOLE, error.as_ref());
                    if error.is_none() {
                        break;
                    }
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = down.wait() => {}
    }
}
