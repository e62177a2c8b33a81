//! The writes of an adoption. The Site controller then takes the namespaces over.

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::plan::Candidate;
use crate::cluster::{During, Result};
use crate::kinds::{Site, names};

/// The field manager. It must not start with `kubectl`, because GitOps tools remove the fields of
/// such managers.
pub const MANAGER: &str = "reprieve-adopt";

pub fn opt_in_patch(namespace: &Candidate, site: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": namespace.name, "annotations": { (names::ANNOTATION_ADOPT): site } },
    })
}

/// Annotates the namespaces. `policy` is set if a rule of that policy has selected them.
pub async fn opt_in(
    client: &Client,
    site: &str,
    members: &[Candidate],
    policy: Option<&str>,
) -> Result<()> {
    let api = Api::<Namespace>::all(client.clone());
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };

    for namespace in members {
        let mut patch = opt_in_patch(namespace, site);
        // The UID ensures that this is the namespace of the plan.
        patch["metadata"]["uid"] = json!(namespace.uid);
        patch["metadata"]["annotations"][names::ANNOTATION_ADOPTED_BY] = json!(policy);

        let patched = api.patch(&namespace.name, &params, &Patch::Merge(patch)).await;
        patched.during(format!("annotate namespace {}", namespace.name))?;
    }
    Ok(())
}

/// Annotates the namespaces, then creates their Site. It can be repeated after an error.
pub async fn create(
    client: &Client,
    site: &Site,
    members: &[Candidate],
    policy: Option<&str>,
) -> Result<Site> {
    let name = site.name_any();
    opt_in(client, &name, members, policy).await?;

    let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    Api::all(client.clone()).create(&params, site).await.during(format!("create Site {name}"))
}
