//! Finds the objects in Sites that the API server depends on, from webhook configurations, admission
//! policy bindings, APIServices and CRD conversion settings.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::ObjectMeta;
use kube::{Api, Resource, ResourceExt};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::cache::Cache;
use super::workloads::{KINDS_MAX_AGE, Sites, list_error, owners};
use crate::cluster::objects::pages::{Freshness, list};
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Pages, Result};
use crate::deletion::facts::api_backends::{
    ApiBackend, aggregated_api_backend, conversion_backend, parameter_backend, webhook_backends,
};

const WEBHOOKS: [(&str, &str); 2] = [
    ("ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    ("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
];
const POLICY_BINDINGS: [&str; 2] =
    ["ValidatingAdmissionPolicyBinding", "MutatingAdmissionPolicyBinding"];
/// The page size for CRDs, which is small because their schemas are large.
const PAGE: u32 = 20;

/// Adds its API backends to each Site, using a cached list that is at most `max_age` old.
pub(super) async fn read(
    ctx: &Context,
    cache: &Cache<Vec<ApiBackend>>,
    max_age: Duration,
    sites: &mut Sites,
) -> Result<()> {
    let served = match cache.get("", max_age) {
        Some(served) => served,
        None => {
            let served = list_backends(ctx).await?;
            cache.put("", served.clone());
            served
        }
    };
    let owners: HashMap<String, Vec<String>> = owners(sites);
    for served in served {
        for owner in owners.get(&served.namespace).into_iter().flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.api_backends.push(served.clone()));
        }
    }
    Ok(())
}

async fn list_backends(ctx: &Context) -> Result<Vec<ApiBackend>> {
    let mut all = vec![];
    for (kind, plural) in WEBHOOKS {
        let of = api_kind("admissionregistration.k8s.io/v1", kind, plural, false);
        let found = list(&ctx.client, &of, None, Freshness::Live).await.map_err(list_error)?;
        all.extend(found.iter().flat_map(|configuration| webhook_backends(kind, configuration)));
    }
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
    for kind in POLICY_BINDINGS {
        let Some(of) = kinds.find_cluster_scoped(kind, Some("admissionregistration.k8s.io")) else {
            continue;
        };
        let found = list(&ctx.client, of, None, Freshness::Live).await.map_err(list_error)?;
        all.extend(found.iter().filter_map(|binding| parameter_backend(kind, binding)));
    }
    let apis = api_kind("apiregistration.k8s.io/v1", "APIService", "apiservices", false);
    let apis = list(&ctx.client, &apis, None, Freshness::Live).await.map_err(list_error)?;
    all.extend(apis.iter().filter_map(aggregated_api_backend));
    all.extend(conversions(ctx).await?);
    Ok(all)
}

/// The few CRD fields that are needed. Skipping the schemas saves memory.
#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = CustomResourceDefinition)]
struct Definition {
    metadata: ObjectMeta,
    spec: DefinitionSpec,
}

#[derive(Clone, Debug, Deserialize)]
struct DefinitionSpec {
    #[serde(default)]
    conversion: Value,
    versions: Vec<IgnoredAny>,
}

async fn conversions(ctx: &Context) -> Result<Vec<ApiBackend>> {
    let api: Api<Definition> = Api::all(ctx.client.clone());
    // A CRD with one version needs no conversion.
    let backend = |it: Definition| {
        conversion_backend(&it.name_any(), &it.spec.conversion)
            .filter(|_| it.spec.versions.len() > 1)
    };

    Pages::of(PAGE).filter_map(&api, backend).await.during("list the CustomResourceDefinitions")
}
