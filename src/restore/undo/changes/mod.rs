//! Adds the changed objects of one Site to its undo.

pub mod cause;
pub mod decide;
pub mod facts;
pub mod helm;
mod kept;
mod later_work;
mod needs;
mod neighbours;
mod object;
mod planned;
pub mod reads;
pub mod recorded;
mod reverse;
pub mod state;
mod third_value;
pub mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use self::neighbours::Workloads;
use self::object::Planner;
pub use self::planned::Planned;
use self::reads::Scope;
use self::recorded::Recorded;
use super::decide::{Facts, Selected, select};
use super::failures;
use crate::cluster::Result;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::Routine;
use crate::journal::facts::{Origin, Version};

/// Returns the versions that come back, and the rest of the plan.
pub async fn plan<'a>(
    scope: &Scope<'a>,
    recorded: &'a Recorded,
    deletions: Facts<'a>,
) -> Result<(Selected<'a>, Planned)> {
    let mut selected = select(&deletions);
    if !scope.request.changes {
        return Ok((selected, Planned::default()));
    }

    let mut planned = add_changes(scope, recorded, deletions.versions, &mut selected).await?;
    if !planned.needed.is_empty() {
        let wider = select(&Facts { needed: planned.needed.clone(), ..deletions });
        planned.add_needed(&mut selected, wider);
    }
    Ok((selected, planned))
}

/// Puts the state from before the selected events into `selected`, which has the deleted objects.
async fn add_changes<'a>(
    scope: &Scope<'a>,
    recorded: &'a Recorded,
    deleted: &'a [Version],
    selected: &mut Selected<'a>,
) -> Result<Planned> {
    let mut claims = vec![];
    for claim in selected.restored.iter().filter(|it| it.key.is_pvc() && scope.is_selected(&it.key))
    {
        let live = scope.live(&claim.key).await?;
        // A PVC that was created again keeps its new volume if the old one is gone.
        let has_volume = claim.volume.iter().any(|it| scope.volumes.contains_key(it));
        let goes_back = live.is_none_or(|it| has_volume && !created_by_us(&it, ""));
        claims.extend(goes_back.then_some(*claim));
    }
    let mut deletions = BTreeMap::<_, Vec<_>>::new();
    for version in deleted.iter().filter(|it| it.origin == Origin::Deletion) {
        deletions.entry(&version.key).or_default().push(version);
    }
    let chosen: BTreeMap<_, _> = selected.restored.drain(..).map(|it| (&it.key, it)).collect();
    let written = recorded.versions.keys().chain(recorded.busy.keys());
    let keys: BTreeSet<_> = written
        .chain(selected.renewed.keys().copied())
        .chain(chosen.keys().copied())
        .filter(|key| scope.is_selected(key))
        .collect();

    let events = recorded.versions.values().flatten().chain(deleted);
    let writers = events
        .filter(|it| scope.request.selects(it) && !scope.request.spares(it))
        .map(|it| &it.details.writer)
        .collect();
    let workloads = Workloads::new(scope, deleted);
    let mut planner = Planner {
        scope,
        recorded,
        deletions,
        claims,
        workloads,
        chosen,
        planned: Planned::default(),
        request: scope.request,
        removed_autoscalers: vec![],
        superseded: selected.superseded.keys().copied().collect(),
        writers,
    };
    let mut keys = Vec::from_iter(keys);
    keys.sort_by_key(|key| key.group != "autoscaling");
    for key in keys {
        Box::pin(planner.add(key, selected.renewed.get(key).copied())).await?;
    }
    planner.add_passwords().await?;

    let Planner { chosen, mut planned, writers, .. } = planner;
    for (release, (period, keys)) in std::mem::take(&mut planned.releases) {
        match scope.reads.helm_rollback(&release, period).await? {
            Some(command) => planned.rollbacks.push(command),
            None => planned.deployed.entry("helm".to_owned()).or_default().extend(keys),
        }
    }
    if scope.include.is_empty() && scope.exclude.is_empty() {
        planned.takes_back = writers.into_iter().filter_map(|it| it.restore().cloned()).collect();
    }

    selected.routine.retain(|(key, class)| *class != Routine::Renewal || !chosen.contains_key(key));
    selected.restored.extend(chosen.into_values());

    let gap = joined_gap(scope, &recorded.gaps);
    planned.gap = gap.map(|gap| failures::unrecorded_changes(scope.site, &gap));
    Ok(planned)
}

/// Returns one gap for all those that concern the period and the selected kinds.
fn joined_gap(scope: &Scope<'_>, all: &[Gap]) -> Option<Gap> {
    let is_selected = |qualified: &String| {
        let (kind, group) = qualified.split_once('.').unwrap_or((qualified, ""));
        scope.include.is_empty()
            || scope.include.iter().any(|it| {
                it.selects(
                    group,
                    kind,
                    it.namespace.as_deref(),
                    it.name.as_deref().unwrap_or_default(),
                )
            })
    };
    let is_relevant = |gap: &&Gap| {
        scope.request.until_time.is_none_or(|until| gap.from <= until)
            && gap.kind.iter().all(is_selected)
            && !(scope.request.has_entries() && gap.fault == Fault::Unrecorded)
    };

    all.iter().filter(is_relevant).cloned().reduce(|joined, next| Gap {
        from: joined.from.min(next.from),
        to: joined.to.max(next.to),
        kind: joined.kind.filter(|kind| next.kind.as_ref() == Some(kind)),
        ..next
    })
}
