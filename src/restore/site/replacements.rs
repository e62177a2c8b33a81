//! Finds the existing PVCs to which a restore from a backup must give another volume: those whose
//! disk is lost, and those from a deployment or an earlier try. Each gets the source that it would
//! get if it were missing.

use super::attempt::Interrupted;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::kinds::{ClaimContent, ClaimResult, ClaimSource, Restore};
use crate::restore::archive::{Item, Plan};
use crate::restore::objects::volumes::wanted;
use crate::restore::site::swapped::has_swapped;
use crate::restore::volume::Provider;
use crate::restore::volume::dead_disks::Probe;
use crate::restore::volume::decide::{Chosen, predict, present};
use crate::restore::volume::facts::{Facts, Source, Stop, Unusable, Wanted};

/// A PVC for a rollback.
pub struct Change {
    pub key: ObjectKey,
    /// The existing volume that it gets, unless it gets the data of the backup.
    pub volume: Option<String>,
    /// Whether it gives a volume up.
    pub is_replaced: bool,
    /// What happens to it, or why it has no source. It is empty if only the rollback can say that.
    pub effect: Result<String, String>,
    pub data: Option<ClaimResult>,
    /// The volume that it has now, if that may only be out of reach.
    pub lost_volume: Option<String>,
}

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

    fn change(self, chosen: Result<Chosen, String>) -> Change {
        let kept = self.current.iter().map(|name| format!(", and its volume {name} is kept"));
        let kept = String::from_iter(kept);
        let effect = match &chosen {
            Ok(it) => {
                Ok(format!("{}; its workloads restart{kept}; {}", self.cause(), it.result.message))
            }
            Err(why) => Err(format!("{}; {why}", self.cause())),
        };

        let chosen = chosen.ok();
        let bound = chosen.as_ref().filter(|it| !matches!(it.source, Source::Store(_)));
        Change {
            key: self.key,
            volume: bound.and_then(|it| it.result.volume.clone()),
            is_replaced: true,
            effect,
            data: chosen.map(|it| it.result),
            lost_volume: self.loss.and(self.current),
        }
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

/// Whether a Site that lacks no object has a PVC to replace.
pub async fn is_needed(provider: &Provider<'_>, plan: &Plan) -> Result<bool, Interrupted> {
    let claims = Vec::from_iter(plan.items().map(|(key, _)| key).filter(|key| key.is_pvc()));
    Ok(!find(provider, plan, &claims, &[], Probe::Events).await?.is_empty())
}

/// Returns those of the `claims` that get another volume, or have no source for one.
pub async fn find(
    provider: &Provider<'_>,
    plan: &Plan,
    claims: &[&ObjectKey],
    swaps: &[Restore],
    probe: Probe,
) -> Result<Vec<Change>, Interrupted> {
    let mut all = vec![];
    let mut waiting = None;
    for key in claims.iter().filter(|key| plan.item(key).and_then(Item::data_name).is_some()) {
        let Some(it) = observe(provider, plan, key, swaps).await? else { continue };
        let chosen = match probe {
            Probe::Mount => provider.choose_tested(it.facts.clone()).await,
            Probe::Events => predict(&it.facts).map_err(|(reason, why)| Stop::Failed(reason, why)),
        };

        match chosen {
            Ok(chosen) if it.gains_from(&chosen) => all.push(it.change(Ok(chosen))),
            Ok(_) => {}
            Err(Stop::Failed(_, why)) => all.push(it.change(Err(why))),
            // The tests of the other disks start meanwhile.
            Err(wait) => waiting = Some(wait),
        }
    }
    waiting.map_or(Ok(all), |wait| Err(wait.into()))
}
