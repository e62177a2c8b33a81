//! Reads the workloads of a namespace, and what their Pods may write.

use std::collections::BTreeSet;

use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::Api;

use super::state::Workload;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Result};

const KINDS: [(&str, &str, &str); 3] = [
    ("apps/v1", "StatefulSet", "statefulsets"),
    ("apps/v1", "Deployment", "deployments"),
    ("v1", "Pod", "pods"),
];

pub async fn list(ctx: &Context, namespace: &str) -> Result<Vec<Workload>> {
    let namespaces = BTreeSet::from([namespace.to_owned()]);
    let mut all = vec![];
    for (version, kind, plural) in KINDS {
        let kind = api_kind(version, kind, plural, true);
        let listed = in_namespaces(&ctx.bulk, &kind, &namespaces, |it| Workload::of(&it)).await;
        all.extend(
            listed.map_err(|error| Error::other("list workloads", error))?.into_iter().flatten(),
        );
    }
    Ok(all)
}

/// Whether the Pods of one of these workloads have the permission to change an object.
pub async fn may_write(ctx: &Context, workloads: &[&Workload], key: &ObjectKey) -> Result<bool> {
    let kind = ctx.kind_of(key).await?;
    let Some((kind, namespace)) = kind.zip(key.namespace.as_ref()) else { return Ok(false) };

    let accounts: BTreeSet<_> = workloads.iter().map(|it| &it.account).collect();
    for account in accounts {
        for verb in ["patch", "update"] {
            let attributes = ResourceAttributes {
                verb: Some(verb.to_owned()),
                group: Some(key.group.clone()),
                resource: Some(kind.resource.plural.clone()),
                namespace: Some(namespace.clone()),
                name: Some(key.name.clone()),
                ..Default::default()
            };
            let spec = SubjectAccessReviewSpec {
                user: Some(format!("system:serviceaccount:{namespace}:{account}")),
                groups: Some(vec![format!("system:serviceaccounts:{namespace}")]),
                resource_attributes: Some(attributes),
                ..Default::default()
            };

            let review = SubjectAccessReview { spec, ..Default::default() };
            let answer = Api::all(ctx.bulk.clone()).create(&Default::default(), &review).await;
            if answer
                .during(format!("check who may write {key}"))?
                .status
                .is_some_and(|it| it.allowed)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
