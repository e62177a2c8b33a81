//! Describes the PVCs and workloads of a rollback for the verdict, and names the PVCs that it leaves alone. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::facts::{Facts, Source};
use super::plan::Refusals;
use crate::cluster::objects::disks::members::without_ordinal;

use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reason, RestoreFailure, RollbackStatus};
use crate::restore::archive;
use crate::restore::job::failure;
use crate::restore::serving::{Expected, has_known_pods};
use crate::restore::verdict::{Asked, Claim, Outcome};

const MAX_NOTICES: usize = 50;

fn is_planned(plan: &RollbackStatus, claim: &str) -> bool {
    plan.volumes.iter().any(|it| it.claim == claim)
}

fn names_claims(facts: &Facts) -> bool {
    facts.restore.spec.rollback.as_ref().is_some_and(|it| !it.claims.is_empty())
}

/// Whether a PVC outside the plan has data that the Site's backups should save.
pub fn has_data(facts: &Facts, claim: &str, live: &Value) -> bool {
    ClaimData::of(live).is_some()
        && facts.site.iter().all(|it| !it.spec.is_scratch(claim) && !it.spec.excludes(claim))
}

/// Returns the PVCs outside the plan that its workloads use.
fn others(facts: &Facts, plan: &RollbackStatus) -> Vec<Claim> {
    let is_used = |claim| {
        facts.workloads.iter().any(|it| plan.workloads.contains(&it.path()) && it.uses(claim))
            || facts
                .operated
                .iter()
                .any(|it| plan.workloads.contains(&it.key.to_string()) && it.uses(claim))
    };
    let all =
        facts.all_claims.iter().filter(|(claim, _)| !is_planned(plan, claim) && is_used(claim));
    all.map(|(claim, live)| {
        let asked = if has_data(facts, claim, live) { Asked::Data } else { Asked::Nothing };
        Claim::of(claim, asked, Some(live), &facts.owner().uid)
    })
    .collect()
}

/// Returns a notice for each refused PVC, and for state that stays.
pub fn notices(facts: &Facts, plan: &RollbackStatus, refusals: Refusals) -> Vec<RestoreFailure> {
    let refused = refusals
        .into_iter()
        .map(|(claim, why)| of_claim(&plan.site, &claim, Reason::RollbackRefused, why));

    let state = facts.state.left.iter().take(MAX_NOTICES).map(|(key, cause)| {
        let why = format!(
            "the state in {key} does not go back, and may not fit the volumes, because {cause}"
        );
        failure(&plan.site, None, Reason::ChangesNotUndone, why)
    });
    let rolling = facts
        .workloads
        .iter()
        .filter(|it| it.between_revisions && plan.workloads.contains(&it.path()));
    let rolling = rolling.map(|it| {
        let why = format!(
            "{} is in a rollout, and its Pods start again with the newest template",
            it.describe()
        );
        failure(&plan.site, None, Reason::Restarted, why)
    });
    let copied = plan.volumes.iter().filter(|it| it.volume.is_none() && plan.volumes.len() > 1);
    let apart = BTreeSet::from_iter(
        copied.filter_map(|it| facts.data.get(&it.claim)?.backup.saved_separately.clone()),
    );
    refused
        .chain(apart.into_iter().map(|why| failure(&plan.site, None, Reason::SavedSeparately, why)))
        .chain(rolling)
        .chain(state)
        .collect()
}

fn of_claim(site: &str, claim: &str, reason: Reason, why: String) -> RestoreFailure {
    archive::notice(site, &ObjectKey::of_claim(claim), "v1", reason, why)
}

/// Returns a notice for each PVC of the Site that stays as it is.
pub fn left_alone(facts: &Facts, source: &Source, plan: &RollbackStatus) -> Vec<RestoreFailure> {
    let entry = source.entry.as_ref().filter(|_| !names_claims(facts));
    let why = |claim: &String| match entry {
        None => "the rollback does not name it".to_owned(),
        Some(entry) if entry.failed.contains(claim) => {
            format!("backup {} is partial and has no data of it", entry.backup)
        }
        Some(entry) => format!("backup {} has no snapshot or copy of it", entry.backup),
    };
    let notice = |claim: &String| {
        let saved = if plan.saved_claims.contains(claim) {
            ". It is saved first, because an outdated member of its workload can overwrite it"
        } else {
            ""
        };
        of_claim(
            &plan.site,
            claim,
            Reason::Excluded,
            format!("keeps its current data, because {}{saved}", why(claim)),
        )
    };
    facts
        .all_claims
        .keys()
        .filter(|claim| !is_planned(plan, claim))
        .take(MAX_NOTICES)
        .map(notice)
        .collect()
}

/// Whether two members get data that was saved while they ran. One that is ahead may never start.
pub fn has_loose_members(plan: &RollbackStatus) -> bool {
    let mut in_use = plan.volumes.iter().filter(|it| it.data.iter().any(|it| it.in_use));
    let mut seen = BTreeSet::new();
    in_use.any(|it| !seen.insert(without_ordinal(&it.claim)))
}

/// A rollback of all PVCs also answers for the Services that have failed since its backup.
pub fn expected(facts: &Facts, plan: &RollbackStatus) -> Expected {
    let started = facts.restore.status.as_ref().and_then(|it| it.start_time);
    let of_data = plan
        .volumes
        .iter()
        .filter(|_| !names_claims(facts))
        .filter_map(|it| it.data.as_ref()?.time);
    let mut expected = Expected {
        namespaces: facts.site.iter().flat_map(|site| site.namespace_names()).collect(),
        served_since: of_data.chain(started).min(),
        ..Expected::default()
    };
    expected.add_rollback(plan);
    expected
}

/// Describes a rollback that has started its workloads again.
pub fn outcome(facts: &Facts, plan: &RollbackStatus) -> Outcome {
    let planned = plan.volumes.iter().map(|it| {
        let live = facts.claims.get(&it.claim);
        let mut claim = Claim::of(&it.claim, Asked::Replacement, live, &facts.owner().uid);
        // A PVC that no Pod uses may stay unbound. Its snapshot is kept until then.
        claim.is_binding |= live.is_some_and(|it| it["status"]["phase"] != "Bound")
            && !facts.users.is_unused(&it.claim);
        claim
    });
    let existing = facts
        .workloads
        .iter()
        .map(|it| it.path())
        .chain(facts.operated.iter().map(|it| it.key.to_string()));
    let existing: Vec<_> = existing.collect();
    let is_lacking = |path: &String| has_known_pods(path) && !existing.contains(path);

    Outcome {
        claims: planned.chain(others(facts, plan)).collect(),
        not_ready: facts.problems.first().map(ToString::to_string),
        lacks_objects: plan.workloads.iter().any(is_lacking),
        accepts_loss: facts.restore.spec.accept_data_loss,
    }
}
