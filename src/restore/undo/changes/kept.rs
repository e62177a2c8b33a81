//! Finds the fields that keep their later values when an object goes back.

use serde_json::Value;

use super::cause::Cause;
use super::facts::Facts;
use super::neighbours::Workloads;
use super::reads::Scope;
use super::state::{self, Workload};
use crate::cluster::Result;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{entries, program};
use crate::cluster::objects::routine::changes::{Content, copy_field, differing_leaves};
use crate::cluster::objects::third_party::suspensions;
use crate::hold::operated::{Described, is_among};
use crate::journal::facts::Version;
use crate::kinds::Time;

/// An earlier object with some later values.
pub struct Kept {
    pub object: Value,
    pub cause: Cause,
}

#[derive(Default)]
pub struct Adjustment {
    pub kept: Option<Kept>,
    /// The PVCs whose earlier data the recorded state fits, if that goes back too.
    pub volumes: Vec<ObjectKey>,
    pub is_only_state: bool,
}

/// `claims` are the PVCs that the undo restores.
pub async fn find(
    workloads: &mut Workloads<'_>,
    facts: &Facts<'_>,
    target: &Version,

    claims: &[&Version],
) -> Result<Adjustment> {
    let scope = workloads.scope;
    let key = &target.key;
    let live = facts.live.as_ref().map(|it| &it.object);
    let last = match (live, facts.deletions().last()) {
        (Some(live), _) => live.clone(),
        (None, Some(deleted)) if deleted.revision != target.revision => scope.load(deleted).await?,
        (None, _) => return Ok(Adjustment::default()),
    };

    // A run of a Job cannot be taken back, so an entry's ID is not enough to resume one.
    let runs_jobs = key.group == "batch" || key.is("argoproj.io", "CronWorkflow");
    let may_resume = facts.is_named || facts.is_reviewed() && !runs_jobs;
    let suspended = if may_resume { vec![] } else { suspensions(key, &last) };
    let declared =
        scope.described.iter().flat_map(Described::state).filter(|(object, _)| object == key);
    let declared: Vec<String> = declared.flat_map(|(_, fields)| fields).collect();
    let mut its: Vec<&Workload> = vec![];
    if !declared.is_empty() || entries(&last).any(|entry| program(entry).is_some()) {
        let all = workloads.beside(key).await?;
        its.extend(all.iter().filter(|it| it.tie_to(key, &last).is_some()));
    }
    let may_have_state = !its.is_empty() || !declared.is_empty();

    if suspended.is_empty() && !may_have_state {
        return Ok(Adjustment::default());
    }

    let earlier = &scope.load(target).await?;
    let mut object = earlier.clone();
    suspended.iter().for_each(|field| copy_field(&last, &mut object, field));
    let kept_for = if facts.is_reviewed() { Cause::MissedRun } else { Cause::Suspension };
    let mut cause = (object != *earlier).then_some(kept_for);

    if !may_have_state {
        return Ok(Adjustment {
            kept: cause.map(|cause| Kept { object, cause }),
            ..Adjustment::default()
        });
    }

    let is_writable = scope.reads.may_write(&its, key).await?;
    let state_of = |current: &Value| {
        let state = state::Facts { key, earlier, current, workloads: &its, is_writable };
        let [before, after] = [earlier, current].map(|it| canonical_form(it.clone()));
        let mut fields = differing_leaves(&before, &after);
        fields.retain(|field| state.is_state(field) || is_among(field, &declared));
        fields
    };

    let mut volumes = vec![];
    let closest = state::closest(&its, key, &last);
    let mut without_state = last.clone();
    state_of(&last).iter().for_each(|field| copy_field(earlier, &mut without_state, field));
    let is_only_state = Content::of(&without_state) == Content::of(earlier);
    let mut current = last;
    if let Some(version) =
        rewind_time(scope, &closest, claims).and_then(|time| facts.version_at(time))
    {
        let rewound = scope.load(version).await?;
        if !state_of(&current).is_empty() {
            let theirs =
                claims.iter().filter(|claim| closest.iter().any(|it| it.has_claim(&claim.key)));
            volumes.extend(theirs.map(|claim| claim.key.clone()));
        }
        current = rewound;
    }
    for field in state_of(&current) {
        copy_field(&current, &mut object, &field);
        cause = Some(Cause::State);
    }
    Ok(Adjustment {
        kept: cause.map(|cause| Kept { object, cause }),
        is_only_state: is_only_state && !volumes.is_empty(),
        volumes,
    })
}

/// Returns the moment to which the undo takes all volumes of these workloads back, if it does.
fn rewind_time(scope: &Scope<'_>, workloads: &[&Workload], claims: &[&Version]) -> Option<Time> {
    let volumes = scope.volumes;
    let is_theirs = |claim: &ObjectKey| workloads.iter().any(|it| it.has_claim(claim));
    let left = |claim: &Version| {
        volumes.get(claim.volume.as_ref()?).map_or(Some(claim.seen), |it| it.released)
    };
    let returning: Vec<_> = claims
        .iter()
        .filter(|it| is_theirs(&it.key))
        .filter_map(|it| Some((&it.key, left(it)?)))
        .collect();
    let time = returning.iter().map(|(_, time)| *time).max()?;

    let mut bound = volumes.values().filter(|it| it.is_bound).filter_map(|it| it.claim.as_deref());
    let has_survivor = bound.any(|claim| {
        let (namespace, name) = split_claim(claim);
        let key = ObjectKey::new("", "PersistentVolumeClaim", Some(namespace), name);
        is_theirs(&key) && returning.iter().all(|(other, _)| **other != key)
    });
    (!has_survivor).then_some(time)
}
