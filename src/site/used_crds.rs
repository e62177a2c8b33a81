//! Labels the CRDs of which Sites have objects, so that the guard denies their deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use super::inventory::Inventories;
use super::watch::Fleet;
use crate::cluster::{Context, During, Result, Shutdown};
use crate::kinds::names;

const TICK: Duration = Duration::from_secs(2);

pub(super) async fn run(ctx: Context, fleet: Fleet, inventories: Inventories, down: Shutdown) {
    let work = async {
        fleet.wait_for_sync().await;
        let (mut was_on, mut applied) = (false, None);
        loop {
            tokio::time::sleep(TICK).await;
            // A missing policy changes nothing, because the cascade that is about to reach the CRDs may have taken it.
            let policy = fleet.rows().policies.get(names::DEFAULT_POLICY).cloned().flatten();
            let Some(is_on) = policy.map(|it| it.protect_crds) else { continue };
            if !std::mem::replace(&mut was_on, is_on) && is_on {
                inventories.count_all();
            }
            let wanted = is_on.then(|| (inventories.last_full_round(), inventories.kinds()));
            if applied.as_ref() == Some(&wanted) {
                continue;
            }
            let (full_round, used) = wanted.clone().unwrap_or_default();
            match label(&ctx, &used, !is_on || full_round.is_some()).await {
                Ok(()) => applied = Some(wanted),
                Err(error) => tracing::warn!("cannot label the CRDs that Sites use: {error}"),
            }
        }
    };
    tokio::select! { () = work => {}, () = down.wait() => {} }
}

/// Removes a label only if `used` is complete.
async fn label(ctx: &Context, used: &BTreeSet<String>, is_complete: bool) -> Result<()> {
    let kinds = ctx.available_kinds(TICK).await?;
    let kinds = kinds.namespaced_data().chain(kinds.cluster_scoped_data()).map(|it| &it.resource);
    let kinds = kinds.filter(|it| {
        it.group != names::GROUP && used.contains(&format!("{}.{}", it.kind, it.group))
    });
    let wanted: BTreeSet<_> = kinds.map(|it| format!("{}.{}", it.plural, it.group)).collect();
    let api = Api::<CustomResourceDefinition>::all(ctx.client.clone());
    for crd in api.list_metadata(&ListParams::default()).await.during("list CRDs")? {
        let (name, has_label) = (crd.name_any(), crd.labels().contains_key(names::LABEL_IN_USE));
        if has_label != wanted.contains(&name) && (is_complete || !has_label) {
            let patch = json!({ "metadata": { "labels": { (names::LABEL_IN_USE): (!has_label).then_some("true") } } });
            api.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(patch))
                .await
                .during(format!("label CRD {name}"))?;
        }
    }
    Ok(())
}
