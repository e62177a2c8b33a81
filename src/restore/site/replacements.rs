//! Finds the existing PVCs to which a restore from a backup must give another volume: those whose
//! disk is lost, and those from a deployment or an earlier try. Each gets the source that it would
//! get if it were missing.

use std::collections::BTreeSet;

use kube::Api;

use super::attempt::Interrupted;
use super::context::RollbackPreview;
use crate::cluster::client::impersonate::app_binding;
use crate::cluster::create_if_absent;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::kinds::{ClaimContent, ClaimResult, ClaimSource, Reason, Restore, RollbackClaim};
use crate::restore::archive::Plan;
use crate::restore::objects::volumes::wanted;
use crate::restore::serving::path_of;
use crate::restore::site::swapped::has_swapped;
use crate::restore::volume::Provider;
use crate::restore::volume::decide::{Chosen, predict, present};
use crate::restore::volume::facts::{Facts, Source, Stop, Unusable, Wanted};

struct Replacement {
    key: ObjectKey,
    /// Why its disk counts as lost.
    loss: Option<String>,
    current: Option<String>,
    is_second_try: bool,
    /// The facts as they would be without the PVC.
    facts: Facts,
}

impl Replacement {
    /// A volume that works is better than an empty one.
    fn gains_from(&self, chosen: &Chosen) -> bool {
        self.loss.is_some()
            || match self.is_second_try {
                true => matches!(chosen.result.source, ClaimSource::Snapshot | ClaimSource::Store),
                false => chosen.source != Source::Empty,
            }
    }

    fn cause(&self) -> &str {
        self.loss.as_deref().unwrap_or(match self.is_second_try {
            true => "it has the data of a later backup",
            false => "it was deployed before the restore, without its data",
        })
    }

    fn refusal(&self, plan: &Plan, why: &str) -> Interrupted {
        let why = format!("{}; {why}", self.cause());
        Interrupted::Failed(vec![plan.notice(&self.key, Reason::DiskMissing, why)])
    }
}

/// Whether a static volume was applied again for the same disk, which may have newer data.
async fn has_former_storage(provider: &Provider<'_>, facts: &Facts) -> Result<bool, Stop> {
    let recorded = provider.manifest(&facts.wanted.claim, facts.wanted.volume.as_deref()).await?;
    let former = recorded.and_then(|(manifest, _)| Volume::of(&manifest).storage);
    let mut bound = facts.live.iter().flat_map(|it| &it.volume);
    Ok(former.is_some() && bound.any(|it| it.storage == former))
}

async fn observe(
    provider: &Provider<'_>,
    plan: &Plan,
    key: &ObjectKey,
    swaps: &[Restore],
) -> Result<Option<Replacement>, Stop> {
    let live =
        untyped::get(&provider.ctx.client, &key.kind, key.namespace.as_deref(), &key.name).await?;
    let Some(live) = live.filter(|it| it["metadata"]["deletionTimestamp"].is_null()) else {
        return Ok(None);
    };

    let wanted = Wanted { controller: None, ..wanted(plan, key) };
    let existing = provider.observe_existing(wanted.clone(), Some(&live)).await?;
    let loss = existing.loss();
    let is_placeholder = plan.is_redeployed(key)
        && !present(&existing).has_data()
        && plan.claims.content(&wanted.claim) != ClaimContent::Scratch
        && !has_former_storage(provider, &existing).await?;
    let is_second_try = plan.is_second_try
        && plan.claims.content(&wanted.claim) == ClaimContent::Data
        && !has_swapped(swaps, key)
        && ClaimResult::recorded_on(&live).is_none_or(|(by, _)| by != provider.owner.uid);
    if loss.is_none() && !is_placeholder && !is_second_try {
        return Ok(None);
    }

    let current = existing.live.and_then(|it| it.volume_name);
    let mut facts = provider.observe(wanted, None, &live).await?;
    if current == facts.wanted.volume {
        facts.failed.push((Source::Original, Unusable::Absent(String::new())));
    }
    let has_no_copy = is_second_try && loss.is_none() && predict(&facts).is_err();
    Ok((!has_no_copy).then(|| Replacement {
        key: key.clone(),
        loss,
        current,
        is_second_try,
        facts,
    }))
}

async fn find(
    provider: &Provider<'_>,
    plan: &Plan,
    swaps: &[Restore],
) -> Result<Vec<Replacement>, Stop> {
    let with_data = plan.items().filter(|(_, item)| item.data_name().is_some());
    let mut all = vec![];
    for key in with_data.map(|(key, _)| key).collect::<BTreeSet<_>>() {
        all.extend(observe(provider, plan, key, swaps).await?);
    }
    Ok(all)
}

/// Describes each replacement for a dry run, and adds the source of its data to `results`.
pub async fn preview(
    provider: &Provider<'_>,
    plan: &Plan,
    swaps: &[Restore],
    results: &mut Vec<ClaimResult>,
) -> Result<RollbackPreview, Interrupted> {
    let mut all = RollbackPreview::new();
    for it in find(provider, plan, swaps).await? {
        let outcome = match predict(&it.facts) {
            Err((_, why)) => Err(format!("{}; {why}", it.cause())),
            Ok(chosen) if !it.gains_from(&chosen) => continue,
            Ok(Chosen { result, .. }) => {
                let kept = it.current.iter().map(|name| format!(", and its volume {name} is kept"));
                let workloads = plan.index.workloads_of(&it.key).filter(|it| it.kind != "App");
                let effects =
                    kept.chain(workloads.map(|it| format!("; {} is restarted", path_of(it))));
                results.push(result.clone());
                Ok(format!(
                    "{}; its workloads restart{}; {}",
                    it.cause(),
                    String::from_iter(effects),
                    result.message
                ))
            }
        };
        all.insert(it.key.claim_name(), outcome);
    }
    Ok(all)
}

/// Tests the old disks, and returns the PVCs for a rollback. Fails if one has no source.
pub async fn prepare(
    provider: &Provider<'_>,
    plan: &Plan,
    swaps: &[Restore],
) -> Result<Vec<RollbackClaim>, Interrupted> {
    let mut claims = vec![];
    let mut waiting = None;
    for it in find(provider, plan, swaps).await? {
        let chosen = match provider.choose_tested(it.facts.clone()).await {
            Ok(chosen) if it.gains_from(&chosen) => chosen,
            Ok(_) => continue,
            Err(Stop::Failed(_, why)) => return Err(it.refusal(plan, &why)),
            Err(wait) => {
                waiting = Some(wait);
                continue;
            }
        };

        // The disk may only be out of reach.
        if let Some(volume) = it.loss.as_ref().and(it.current.as_ref()) {
            provider.keep_disk(volume).await?;
        }

        // A rollback deletes the PVC with the permissions of the Site.
        let namespace = it.key.namespace.as_deref().unwrap_or_default();
        let bindings = Api::namespaced(provider.ctx.client.clone(), namespace);
        create_if_absent(&bindings, &app_binding(namespace)).await?;

        let volume = chosen.result.volume.filter(|_| !matches!(chosen.source, Source::Store(_)));
        claims.push(RollbackClaim { claim: it.key.claim_name(), volume });
    }
    waiting.map_or(Ok(claims), |wait| Err(wait.into()))
}
