//! Lists the plan of one Site in a rollback of several.

use std::collections::BTreeSet;

use kube::{Api, ResourceExt};
use serde_json::Value;

use super::report::{Listed, Row};
use crate::cluster::list_where;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::ObjectOutcome::{Restart, Revert, Skip};
use crate::kinds::format::counted;
use crate::kinds::{Command, Reason, Restore, RestoreFailure, RollbackVolume};
use crate::restore::job::{Job, failure};
use crate::restore::mass_rollback::plan::Planned;
use crate::restore::plan::reads::Answer;
use crate::restore::serving::facts::key_of;
use crate::restore::site::context::RestoreContext;
use crate::restore::source::{self, Facts};
use crate::snapshots::objects::quantity;

pub async fn list(context: &RestoreContext, job: &Job, listed: &mut Listed) -> Answer<()> {
    let (plan, notices) = match context.plan_rollback(job).await? {
        Planned::Due(plan, notices) => (plan, notices),
        Planned::Made(writes) => {
            listed.writes = writes.into_made();
            let why = context.needs_no_rollback();
            listed.notices.push(failure(&job.name, None, Reason::NothingToRestore, why));
            return Ok(());
        }
    };
    listed.writes = context.writes_of(&plan);

    for planned in &plan.volumes {
        let gets = planned.data.as_ref().map_or("", |it| &it.message);
        listed.rows.push(Row::new(&ObjectKey::of_claim(&planned.claim), Revert, gets));
        listed.volumes.extend(planned.data.clone());
    }
    for key in plan.workloads.iter().filter_map(|it| key_of(it)) {
        listed.rows.push(Row::new(&key, Restart, "is stopped while its PVCs get their volumes"));
    }
    for key in plan.state_objects().iter().filter_map(|it| it.parse().ok()) {
        listed.rows.push(Row::new(&key, Revert, "its state goes back with its volumes"));
    }
    for claim in &plan.saved_claims {
        let why = "keeps newer data than the other PVCs of its workload, and is saved first";
        listed.rows.push(Row::new(&ObjectKey::of_claim(claim), Skip, why).warning());
    }

    let oldest = listed.volumes.iter().filter_map(|it| it.time).min();
    listed.given_up_seconds = Some(oldest.map_or(0, |it| context.cluster.now().seconds_since(it)));
    listed.extra_bytes = plan.volumes.iter().filter_map(extra_bytes).sum();
    listed.is_interrupted = plan.interrupts;
    listed.notices = notices;
    Ok(())
}

fn extra_bytes(planned: &RollbackVolume) -> Option<i64> {
    if planned.volume.is_some() || planned.kept_volume.is_none() {
        return None;
    }
    let manifest: Value = serde_json::from_str(&planned.manifest).ok()?;
    Some(quantity(manifest["spec"]["resources"]["requests"]["storage"].as_str()?)? as i64)
}

/// Names a rollback that has started for one of the same Sites. The two would stop each other.
pub async fn running_already(context: &RestoreContext, own: &Restore) -> Option<RestoreFailure> {
    let ids_of = |it: &Restore| {
        BTreeSet::from_iter(it.spec.source.sites.iter().flat_map(|it| it.ids.clone()))
    };
    let ids = ids_of(own);
    let is_running = |it: &Restore| {
        let has_begun = it.status.as_ref().is_some_and(|it| it.start_time.is_some());
        it.leads_rollbacks() && has_begun && !it.has_ended() && !ids.is_disjoint(&ids_of(it))
    };

    let api = Api::all(context.cluster.client.clone());
    let other = match list_where(&api, "list Restores", is_running).await {
        Ok(all) => all.first()?.name_any(),
        Err(error) => return Some(failure("", None, Reason::Progressing, error.to_string())),
    };
    let why = format!(
        "Restore {other} is still rolling some of these Sites back. To see its progress, run"
    );
    Some(
        failure("", None, Reason::RollbackRefused, why)
            .with_command(Some(Command::Explain { restore: &other })),
    )
}

/// Returns the command for the Sites that these failures do not concern.
pub fn for_the_others(facts: &Facts, failures: &[RestoreFailure]) -> Option<RestoreFailure> {
    let spec = &facts.restore.spec;
    let jobs = source::scope(facts).ok()?.jobs;
    let others = jobs.iter().filter(|job| failures.iter().all(|it| it.site != job.name));
    let ids = Vec::from_iter(others.map(|it| it.site.id.as_str()));
    if ids.is_empty() || ids.len() == spec.source.sites.as_ref()?.ids.len() {
        return None;
    }

    let why = format!("no Site is rolled back. For the other {}, run", counted(ids.len(), "Site"));
    Some(
        failure("", None, Reason::RollbackRefused, why)
            .with_command(Some(Command::RollbackOf { ids, spec })),
    )
}
