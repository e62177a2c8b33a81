//! Labels the CRDs of which Sites have objects, so that the guard denies their deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::cluster::{Context, During, Loop, Result, Shutdown, repeat};
use crate::fleet::Fleet;
use crate::fleet::inventory::Inventories;
use crate::kinds::{Time, names};

const TICK: Duration = Duration::from_secs(2);

/// The inputs from which the labels follow.
#[derive(Default, PartialEq)]
struct Wanted {
    is_on: bool,
    full_round: Option<Time>,
    kinds: BTreeSet<String>,
}

struct UsedCrds {
    ctx: Context,
    fleet: Fleet,
    inventories: Inventories,
    was_on: bool,
    applied: Option<Wanted>,
}

pub async fn run(ctx: Context, fleet: Fleet, inventories: Inventories, down: Shutdown) {
    let crds = UsedCrds { ctx: ctx.clone(), fleet, inventories, was_on: false, applied: None };
    repeat(ctx, crds, down).await;
}

impl Loop for UsedCrds {
    const NAME: &str = "crd-guard";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        let is_on = self.fleet.rows().policy(names::DEFAULT_POLICY).map(|it| it.protect_crds);
        let Some(is_on) = is_on else { return Ok(TICK) };
        if !std::mem::replace(&mut self.was_on, is_on) && is_on {
            self.inventories.count_all();
        }

        let mut wanted = Wanted { is_on, ..Wanted::default() };
        if is_on {
            wanted.full_round = self.inventories.last_full_round();
            wanted.kinds = self.inventories.kinds();
        }
        if self.applied.as_ref() != Some(&wanted) {
            self.applied = None;
            label(&self.ctx, &wanted.kinds, !is_on || wanted.full_round.is_some()).await?;
            self.applied = Some(wanted);
        }
        Ok(TICK)
    }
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
    // One CRD that cannot be labelled must not leave the others unprotected.
    let mut result = Ok(());
    for crd in api.list_metadata(&ListParams::default()).await.during("list CRDs")? {
        let (name, has_label) = (crd.name_any(), crd.labels().contains_key(names::LABEL_IN_USE));
        if has_label != wanted.contains(&name) && (is_complete || !has_label) {
            let patch = json!({ "metadata": { "labels": { (names::LABEL_IN_USE): (!has_label).then_some("true") } } });
            let patched =
                api.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(patch)).await;
            result = result.and(patched.map(drop).during(format!("label CRD {name}")));
        }
    }
    result
}
