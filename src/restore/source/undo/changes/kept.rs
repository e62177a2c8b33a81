//! Finds the fields that keep their later values when an object goes back.

use serde_json::Value;

use super::decide::{Cause, Facts};
use super::state::{self, Workload};
use super::workloads::{Workloads, may_write};
use crate::cluster::Result;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{entries, program};
use crate::cluster::objects::routine::changes::{copy_field, differing_leaves};
use crate::cluster::objects::third_party::suspensions;
use crate::kinds::Time;
use crate::restore::source::undo::facts::Version;
use crate::restore::source::undo::fleet::Undo;

/// An earlier object with some later values.
pub struct Kept {
    pub object: Value,
    pub cause: Cause,
}

/// `claims` are the PVCs that the undo restores.
pub async fn find(
    workloads: &mut Workloads<'_>,
    facts: &Facts<'_>,
    target: &Version,
    live: Option<&Value>,
    claims: &[&Version],
) -> Result<Option<Kept>> {
    let Workloads { undo, archives, .. } = *workloads;
    let key = &target.key;
    let last = match (live, facts.deletions().last()) {
        (Some(live), _) => live.clone(),
        (None, Some(deleted)) if deleted.revision != target.revision => {
            archives.load(undo.store, deleted).await?
        }
        (None, _) => return Ok(None),
    };

    let suspended = if facts.is_named { vec![] } else { suspensions(key, &last) };
    let mut its: Vec<&Workload> = vec![];
    if entries(&last).any(|entry| program(entry).is_some()) {
        its.extend(workloads.beside(key).await?.iter().filter(|it| it.has(key, &last)));
    }
    if suspended.is_empty() && its.is_empty() {
        return Ok(None);
    }

    let earlier = &archives.load(undo.store, target).await?;
    let mut object = earlier.clone();
    suspended.iter().for_each(|field| copy_field(&last, &mut object, field));
    let mut cause = (object != *earlier).then_some(Cause::Suspension);

    let current = &match rewind_time(undo, &its, claims).and_then(|time| facts.version_at(time)) {
        Some(version) => archives.load(undo.store, version).await?,
        None => last,
    };
    let is_writable = may_write(undo.ctx, &its, key).await?;
    let state = state::Facts { key, earlier, current, workloads: &its, is_writable };
    for field in
        differing_leaves(&canonical_form(earlier.clone()), &canonical_form(current.clone()))
    {
        if !its.is_empty() && state.is_state(&field) {
            copy_field(current, &mut object, &field);
            cause = Some(Cause::State);
        }
    }
    Ok(cause.map(|cause| Kept { object, cause }))
}

/// Returns the moment to which the undo takes all volumes of these workloads back, if it does.
fn rewind_time(undo: &Undo<'_>, workloads: &[&Workload], claims: &[&Version]) -> Option<Time> {
    let volumes = &undo.disks.volumes;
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
