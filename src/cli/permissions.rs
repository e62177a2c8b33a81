//! Checks a permission before a command asks the user anything.

use anyhow::{Result, bail};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::api::PostParams;
use kube::{Api, Client, Resource};

/// Fails if the API server says that the user lacks this verb, and names the shipped role that has it.
pub async fn require<K: Resource<DynamicType = ()>>(
    client: &Client,
    verb: &str,
    name: &str,
    role: &str,
) -> Result<()> {
    if is_allowed::<K>(client, verb, name).await {
        return Ok(());
    }

    let resource = K::plural(&());
    let params = PostParams::default();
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

/// Returns true after a failed check too, because the write itself is authorized anyway.
pub async fn is_allowed<K: Resource<DynamicType = ()>>(
    client: &Client,
    verb: &str,
    name: &str,
) -> bool {
    let mut review = SelfSubjectAccessReview::default();
    review.spec.resource_attributes = Some(ResourceAttributes {
        group: Some(K::group(&()).into()),
        resource: Some(K::plural(&()).into()),
        verb: Some(verb.into()),
        name: Some(name.into()),
        ..Default::default()
    });

    let answer = Api::all(client.clone()).create(&PostParams::default(), &review).await;
    answer.ok().and_then(|it| it.status).is_none_or(|status| status.allowed)
}
