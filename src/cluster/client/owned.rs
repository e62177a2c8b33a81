//! Reads which namespaces a Site owns. Its spec can name another tenant's by mistake.

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, ResourceExt};

use super::error::{During, Result};
use crate::kinds::{Site, names};

/// Returns the namespaces that the Site has recorded or that have its label. Only the operator
/// writes either.
pub async fn owned_namespaces(client: &Client, site: &Site) -> Result<Vec<String>> {
    let api: Api<Namespace> = Api::all(client.clone());
    let mut owned = vec![];
    for name in site.namespace_names() {
        let is_recorded =
            site.status.iter().flat_map(|status| &status.namespaces).any(|it| it.name == name);
        if is_recorded || {
            let live =
                api.get_metadata_opt(&name).await.during(format!("read namespace {name}"))?;
            live.is_some_and(|live| {
                live.labels().get(names::LABEL_SITE) == site.metadata.name.as_ref()
            })
        } {
            owned.push(name);
        }
    }
    Ok(owned)
}
