//! Says which existing PVCs get which volume, and plans the rollback that does so.

use std::collections::{BTreeSet, HashMap};

use serde_json::json;

use super::live::Live;
use super::reads::Answer;
use super::value::Swap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::{Restore, RestoreIds, RollbackClaim, names};
use crate::restore::archive::Plan;
use crate::restore::archive::plan::is_named;
use crate::restore::gate::facts::{Consent, Mandate};
use crate::restore::objects::volumes::wanted;
use crate::restore::rollback;
use crate::restore::site::attempt::{Interrupted, Seen};
use crate::restore::site::replacements::{self, Change};
use crate::restore::site::swapped::{outcome, plans};
use crate::restore::volume::dead_disks::Probe;
use crate::restore::volume::decide::needs_rebinding;

/// The limit of `spec.rollback.claims`.
const MAX_CLAIMS: usize = 32;
/// A rollback can fail while controllers still react to the deletion, so it is repeated.
pub const MAX_RETRIES: usize = 4;

/// Whether a known operator is at work for this PVC, so that even creating it needs a rollback.
fn has_running_owner(plan: &Plan, seen: &HashMap<ObjectKey, Seen>, claim: &ObjectKey) -> bool {
    let owner = plan.index.owner_of(claim).filter(|owner| rules_of(owner).pods.is_some());
    owner.is_some_and(|owner| {
        plan.owner_uids.contains_key(&owner)
            || seen.get(&owner).is_some_and(|it| !it.live.unfinished)
    })
}

/// `ended` are the Site's earlier rollbacks. Only a run mounts a disk in order to test it.
pub async fn plan(
    live: &Live<'_>,
    seen: &HashMap<ObjectKey, Seen>,
    ended: &[Restore],
) -> Answer<Swap> {
    let Live { context, writer, plan, .. } = *live;
    let probe = if context.is_dry_run { Probe::Events } else { Probe::Mount };
    let changes = changes(live, seen, ended, probe).await?;

    let mut swap = Swap::default();
    for change in &changes {
        swap.claims.insert(change.key.clone(), change.effect.clone());
        swap.volumes.extend(change.data.clone());
        swap.lost_volumes.extend(change.lost_volume.clone());
    }
    if changes.is_empty() || changes.iter().any(|it| it.effect.is_err()) {
        return Ok(swap);
    }
    if let Some(why) = why_given_up(plan, ended) {
        swap.claims.values_mut().for_each(|it| *it = Err(why.clone()));
        return Ok(swap);
    }

    let next = rollback_of(live, &changes, seen, ended).await?;
    // The rollback of a lost Site can be planned only once that exists, and has its permissions.
    let is_ready = |key: &ObjectKey| {
        plan.is_in_running_part(key) || plan.is_redeployed(key) && !context.is_dry_run
    };
    if !context.rules.has_backup() || changes.iter().all(|it| is_ready(&it.key)) {
        let preview = Box::pin(rollback::preview(context, next.clone())).await?;
        for (key, planned) in preview.claims {
            let known = swap.claims.entry(key).or_insert(Ok(String::new()));
            if planned.is_err() || known.as_ref().is_ok_and(String::is_empty) {
                *known = planned;
            }
        }
        swap.is_refused_by_rollback = swap.claims.values().all(Result::is_err);
        swap.state = preview.state;
        swap.workloads = preview.workloads;
    } else {
        let workloads = changes.iter().flat_map(|it| plan.index.workloads_of(&it.key));
        swap.workloads = workloads.filter(|it| it.kind != "App").cloned().collect();
        for Change { key, .. } in &changes {
            if let Some(claim) = context.read_claim(&key.claim_name()).await?
                && let Err(why) = rollback::check_finalizers(&claim)
            {
                swap.claims.insert(key.clone(), Err(why));
            }
        }
    }

    // A member that is left alone may well have a dead disk. A replacement has tested its own.
    let accepted = changes.iter().filter(|it| it.data.is_none() && swap.claims[&it.key].is_ok());
    let named = accepted.filter_map(|it| Some((it.key.claim_name(), it.volume.clone()?)));
    swap.dead_disks = writer.provider().dead_disks(&Vec::from_iter(named), probe).await?;
    swap.rollback = Some(next);
    Ok(swap)
}

/// Returns the PVCs of the next rollback. An undo names each volume, and its rollback includes the missing
/// PVCs, which a restarted StatefulSet would create empty. A backup has several sources for a PVC.
pub async fn changes(
    live: &Live<'_>,
    seen: &HashMap<ObjectKey, Seen>,
    ended: &[Restore],
    probe: Probe,
) -> Answer<Vec<Change>> {
    let Live { context, writer, plan, .. } = *live;
    let claims = BTreeSet::from_iter(plan.items().map(|(key, _)| key).filter(|key| key.is_pvc()));
    if context.rules.has_backup() {
        let existing = Vec::from_iter(claims.into_iter().filter(|key| seen.contains_key(key)));
        return replacements::find(writer.provider(), plan, &existing, ended, probe).await;
    }

    let is_taken = |key: &ObjectKey| {
        seen.get(key).map_or_else(|| has_running_owner(plan, seen, key), |it| !it.same)
    };
    if !claims.iter().any(|key| is_taken(key)) {
        return Ok(vec![]);
    }

    let mut changes = vec![];
    let mut is_needed = false;
    for key in claims {
        let claim = context.read_claim(&key.claim_name()).await?;
        let facts = writer.provider().observe_existing(wanted(plan, key), claim.as_ref()).await?;
        if needs_rebinding(&facts) {
            is_needed |= claim.is_some() || has_running_owner(plan, seen, key);
            changes.push(Change {
                key: key.clone(),
                is_replaced: facts.live.iter().any(|it| it.volume_name != facts.wanted.volume),
                volume: facts.wanted.volume,
                effect: Ok(String::new()),
                data: None,
                lost_volume: None,
            });
        }
    }
    Ok(if is_needed { changes } else { vec![] })
}

fn why_given_up(plan: &Plan, ended: &[Restore]) -> Option<String> {
    let last = ended.last()?;
    if !last.spec.cancel && ended.len() <= MAX_RETRIES + plan.index.claims.len() / MAX_CLAIMS {
        return None;
    }

    Some(match outcome(last) {
        (true, _) => "its PVCs are deleted again and again; stop that first".to_owned(),
        (false, why) => why,
    })
}

async fn rollback_of(
    live: &Live<'_>,
    changes: &[Change],
    seen: &HashMap<ObjectKey, Seen>,
    ended: &[Restore],
) -> Answer<Restore> {
    let Live { context, job, plan, .. } = *live;
    let mut replaced = changes.iter().filter(|it| it.is_replaced).map(|it| &it.key);
    let has_backup = context.rules.has_backup();
    let consent = if has_backup && changes.iter().all(|it| !plan.is_in_running_part(&it.key)) {
        Consent::Redeployed
    } else if replaced.all(|key| is_named(&context.selection.include, key)) {
        Consent::Named
    } else {
        Consent::None
    };

    let (now, later) = changes.split_at(changes.len().min(MAX_CLAIMS));
    let mut returning = BTreeSet::from_iter(later.iter().map(|it| it.key.clone()));
    if has_backup {
        let swapped = plans(ended).flat_map(|it| &it.volumes);
        returning.extend(swapped.map(|it| ObjectKey::of_claim(&it.claim)));
    } else {
        let ours = seen.iter().filter(|(key, it)| key.is_pvc() && it.is_ours).map(|(key, _)| key);
        returning.extend(ours.filter(|key| changes.iter().all(|it| it.key != **key)).cloned());
    }

    let claims = now
        .iter()
        .map(|it| RollbackClaim { claim: it.key.claim_name(), volume: it.volume.clone() });
    let owner = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "name": context.restore, "uid": context.uid });
    let mandate = json!(Mandate { consent, returning }).to_string();
    let rollback = json!({
        "metadata": {
            "name": context.rollback_name(job, ended.len()),
            "ownerReferences": [owner],
            "annotations": { (names::ANNOTATION_CONSENT): mandate },
        },
        "spec": {
            "source": { "sites": { "ids": [job.site.id] } },
            "rollback": { "claims": Vec::from_iter(claims) },
            "acceptDataLoss": context.accept_data_loss,
            "data": { "skipSafetyBackup": context.options.skips_safety },
        },
    });
    let mut next: Restore = serde_json::from_value(rollback).expect("a valid Restore");

    if has_backup {
        let entry = context.store.entry_of(&job.backup.location).await;
        let entry = entry.map_err(|error| Interrupted::unreadable(job, &error))?;
        let at_time = entry.map(|it| it.time).or(plan.index.time);
        next.spec.source.sites = Some(RestoreIds { ids: vec![job.site.id.clone()], at_time });
        next.spec.data = Some(context.data.clone());
        // This Restore has checked that the purge was of the same tenant, but the Site does not show that yet.
        next.spec.include_purged = context.include_purged || context.names_request;
    }
    Ok(next)
}
