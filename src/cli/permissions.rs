//! Checks a permission before a command asks the user anything.

use anyhow::{Result, bail};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use kube::api::PostParams;
use kube::{Api, Client, Resource};
use serde_json::json;

/// Fails if the API server says that the user lacks this verb, and names the shipped role that has it.
/// A failed check is ignored, because the write itself is authorized anyway.
pub async fn require<K: Resource<DynamicType = ()>>(
    client: &Client,
    verb: &str,
    name: &str,
    role: &str,
) -> Result<()> {
    let resource = K::plural(&());
    let attributes =
        json!({ "group": K::group(&()), "resource": resource, "verb": verb, "name": name });
    let review: SelfSubjectAccessReview =
        serde_json::from_value(json!({ "spec": { "resourceAttributes": attributes } }))?;
    let params = PostParams::default();
    let answer = Api::all(client.clone()).create(&params, &review).await;
    if answer.ok().and_then(|it| it.status).is_none_or(|status| status.allowed) {
        return Ok(());
    }
    let review = Api::all(client.clone()).create(&params, &SelfSubjectReview::default()).await;
    let user = review
        .ok()
        .and_then(|it| it.status?.user_info?.username)
        .unwrap_or_else(|| "USER".to_owned());
    bail!(
        "forbidden: User {user:?} cannot {verb} {resource}. An administrator can grant the permission with: \
         kubectl create clusterrolebinding NAME --clusterrole={role} --user={user}"
    )
}
