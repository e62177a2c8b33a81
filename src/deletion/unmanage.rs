//! Performs the steps that release a Site or some of its namespaces from Reprieve.

use std::fmt::Debug;

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::decide::step::UnmanageStep;
use super::gates::token::ReleaseToken;
use crate::cluster::{
    Context, Result, orphan_if_unchanged, patch_if_unchanged, patch_status_if_unchanged,
};
use crate::kinds::{App, Site, names};

pub(super) async fn apply(
    ctx: &Context,
    _permit: &ReleaseToken,
    step: &UnmanageStep,
) -> Result<()> {
    use UnmanageStep::{Finish, Mark, Orphan, Unlabel};
    tracing::info!(?step, "release");
    let client = ctx.once.clone();
    match step {
        Unlabel(_) => write(&Api::<Namespace>::all(client), step).await,
        Mark(Some(namespace), ..) | Orphan(Some(namespace), _) | Finish(Some(namespace), ..) => {
            write(&Api::<App>::namespaced(client, namespace), step).await
        }
        _ => write(&Api::<Site>::all(client), step).await,
    }
}

async fn write<K>(api: &Api<K>, step: &UnmanageStep) -> Result<()>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let (object, mut patch) = match step {
        UnmanageStep::Orphan(_, object) => return orphan_if_unchanged(api, object).await.map(drop),
        UnmanageStep::Mark(_, object, mark) => (object, json!({ "status": { "deletion": mark } })),
        UnmanageStep::SetOwned(site, owned) => (site, json!({ "status": { "namespaces": owned } })),
        UnmanageStep::SetListed(site, listed) => {
            (site, json!({ "spec": { "namespaces": listed } }))
        }
        UnmanageStep::Finish(_, object, left) => {
            (object, json!({ "metadata": { "finalizers": left } }))
        }
        UnmanageStep::Unlabel(namespace) => {
            let labels = json!({ (names::LABEL_SITE): null });
            let annotations = json!({
                (names::ANNOTATION_ADOPT): null,
                (names::ANNOTATION_DECIDED_CLAIMS): null,
                (names::ANNOTATION_RELEASED): namespace.uid,
            });
            (namespace, json!({ "metadata": { "labels": labels, "annotations": annotations } }))
        }
    };
    match patch.get_mut("status").map(serde_json::Value::take) {
        Some(status) => {
            let operation = format!("update the status of {}", object.name);
            patch_status_if_unchanged(api, object, status, operation).await.map(drop)
        }
        None => patch_if_unchanged(api, object, patch).await.map(drop),
    }
}
