//! Startup checks. A failed check is reported in one line with its fix, and is retried.

use futures::future::try_join_all;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};

use super::crd_check::differences;
use crate::cluster::{chain, is_not_found};
use crate::guard::{RequiredPermission, operator_permissions};
use crate::kinds::format::counted;
use crate::kinds::{CRD_FILES, crds, names};

/// The maximum number of names in a message.
const MAX_NAMES: usize = 3;
const APPLY_RBAC: &str = "kubectl apply --server-side -f deploy/rbac/operator.yaml";
const APPLY_CRDS: &str = "kubectl apply --server-side -f crds/";

/// Checks everything that the operator needs except the Lease. The error names the problem and the
/// fix.
pub async fn check(client: &Client, server: &str) -> Result<(), String> {
    is_api_server(client, server).await?;
    crds_are_served(client, server).await?;
    has_permissions(client, server).await?;
    namespace_exists(client, server).await?;
    is_the_operator(client, server).await?;
    crds_are_current(client, server).await
}

/// Runs first, because a 404 from any other web server would look like missing CRDs.
async fn is_api_server(client: &Client, server: &str) -> Result<(), String> {
    let error = match client.apiserver_version().await {
        Ok(_) => return Ok(()),
        // Some clusters restrict access to /version.
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(()),
        Err(error) => error,
    };
    let other = matches!(&error, kube::Error::Api(status) if status.code == 404)
        || matches!(error, kube::Error::SerdeError(_));
    if other {
        return Err(format!(
            "{server} is not a Kubernetes API server; check the server address in the kubeconfig"
        ));
    }
    Err(describe_failure(server, &error))
}

fn describe_failure(server: &str, error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if status.code == 401 => format!(
            "API server {server} rejected the credentials; check the token or certificate in the \
             kubeconfig"
        ),
        kube::Error::Api(status) => {
            format!("API server {server} rejected the request: {}", status.message)
        }
        error => format!("API server {server} is unavailable: {}", chain(root_cause(error))),
    }
}

async fn crds_are_served(client: &Client, server: &str) -> Result<(), String> {
    let wanted: Vec<&str> = CRD_FILES.iter().map(|file| file.trim_end_matches(".yaml")).collect();
    let missing: Vec<&str> = match client.list_api_group_resources(names::API_VERSION).await {
        Ok(list) => {
            let served = |plural: &&str| list.resources.iter().any(|r| r.name == **plural);
            wanted.into_iter().filter(|plural| !served(plural)).collect()
        }
        Err(error) if is_not_found(&error) => wanted,
        Err(error) => return Err(describe_failure(server, &error)),
    };
    if missing.is_empty() {
        return Ok(());
    }
    let (missing, group) = (missing.join(", "), names::GROUP);
    Err(format!("the CRDs {missing} of {group} are not installed; run: {APPLY_CRDS}"))
}

/// Returns those that the operator lacks, as arguments for `kubectl auth can-i`.
pub async fn missing_permissions(
    client: &Client,
    needed: Vec<RequiredPermission>,
) -> kube::Result<Vec<String>> {
    let api: Api<SelfSubjectAccessReview> = Api::all(client.clone());
    let reviews = needed.into_iter().map(|need| {
        let api = api.clone();
        async move {
            let review = api.create(&PostParams::default(), &review(&need)).await?;
            let allowed = review.status.is_some_and(|status| status.allowed);
            kube::Result::Ok((!allowed).then(|| can_i_arguments(&need)))
        }
    });
    try_join_all(reviews).await.map(|all| all.into_iter().flatten().collect())
}

async fn has_permissions(client: &Client, server: &str) -> Result<(), String> {
    let missing = missing_permissions(client, operator_permissions()).await;
    let missing = missing.map_err(|error| describe_failure(server, &error))?;
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the operator lacks {}: {}; check that it runs as {}, and run: {APPLY_RBAC}",
        counted(missing.len(), "permission"),
        abbreviate(&missing),
        names::OPERATOR_USER,
    ))
}

/// The guard accepts only the operator's ServiceAccount. With an administrator's kubeconfig, the
/// operator's writes would be denied.
async fn is_the_operator(client: &Client, server: &str) -> Result<(), String> {
    let api: Api<SelfSubjectReview> = Api::all(client.clone());
    let review = api.create(&PostParams::default(), &SelfSubjectReview::default()).await;
    let review = review.map_err(|error| describe_failure(server, &error))?;
    let user = review.status.and_then(|status| status.user_info).and_then(|user| user.username);
    match user.unwrap_or_default() {
        user if user == names::OPERATOR_USER => Ok(()),
        user => Err(format!(
            "the operator runs as {user:?}, but the guard accepts only {}; create a kubeconfig \
             for that ServiceAccount, see docs/trial.md",
            names::OPERATOR_USER
        )),
    }
}

async fn namespace_exists(client: &Client, server: &str) -> Result<(), String> {
    let name = names::OPERATOR_NAMESPACE;
    match Api::<Namespace>::all(client.clone()).get_opt(name).await {
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err(format!("namespace {name} does not exist; run: {APPLY_RBAC}")),
        Err(error) => Err(describe_failure(server, &error)),
    }
}

fn review(need: &RequiredPermission) -> SelfSubjectAccessReview {
    SelfSubjectAccessReview {
        spec: SelfSubjectAccessReviewSpec {
            resource_attributes: Some(ResourceAttributes {
                group: Some(need.group.to_owned()),
                resource: Some(need.resource.to_owned()),
                verb: Some(need.verb.to_owned()),
                namespace: need.namespace.map(str::to_owned),
                name: need.name.map(str::to_owned),
                ..Default::default()
            }),
            ..Default::default()
        },
        ..Default::default()
    }
}

/// Formats a permission as arguments for `kubectl auth can-i`.
fn can_i_arguments(need: &RequiredPermission) -> String {
    let RequiredPermission { group, resource, verb, namespace, name } = need;
    let dot = if group.is_empty() || *group == "*" { "" } else { "." };
    let group = if *group == "*" { "" } else { group };
    let name = name.map_or(String::new(), |name| format!("/{name}"));
    let scope = namespace.map_or(String::new(), |namespace| format!(" -n {namespace}"));
    format!("{verb} {resource}{dot}{group}{name}{scope}")
}

async fn crds_are_current(client: &Client, server: &str) -> Result<(), String> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let mut newer = vec![];
    for needed in crds() {
        let name = needed.name_any();
        let live = api.get(&name).await.map_err(|error| describe_failure(server, &error))?;
        let found = differences(&needed, &live);
        if !found.lacks.is_empty() {
            // The API server silently prunes fields that the CRD does not define.
            return Err(format!(
                "CRD {name} is outdated or belongs to another product: it lacks {}; the operator \
                 waits until you run: {APPLY_CRDS}",
                abbreviate(&found.lacks)
            ));
        }
        if !found.unknown.is_empty() {
            newer.push(format!("{name} ({})", abbreviate(&found.unknown)));
        }
    }
    if !newer.is_empty() {
        tracing::warn!(
            "the CRDs are newer than this operator, which ignores their additional fields: {}",
            newer.join(", ")
        );
    }
    Ok(())
}

fn abbreviate(all: &[String]) -> String {
    let first = all[..all.len().min(MAX_NAMES)].join(", ");
    match all.len().saturating_sub(MAX_NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Returns the root cause, because the outer errors only name library layers.
fn root_cause<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    let mut error = error;
    while let Some(cause) = error.source() {
        error = cause;
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_permissions_like_kubectl() {
        let all: Vec<String> = operator_permissions().iter().map(can_i_arguments).collect();
        for one in [
            "list *",
            "delete sites.reprieve.dev",
            "delete namespaces",
            "update leases.coordination.k8s.io/reprieve -n reprieve-system",
        ] {
            assert!(all.iter().any(|permission| permission == one), "{one}: {all:?}");
        }
        assert_eq!(abbreviate(&all[..2]), "get *, list *");
        assert_eq!(abbreviate(&all[..5]), "get *, list *, watch * and 2 more");
    }
}
