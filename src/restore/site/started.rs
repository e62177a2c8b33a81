//! Waits for workloads whose readiness the archive does not cover: those that the Restore has
//! restarted, and the databases of an undo, whose Pods are not in the journal.

use std::collections::BTreeSet;

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::third_party::rules_of;
use crate::hold::operated::list_operated;
use crate::hold::read::list_workloads;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::Plan;
use crate::restore::job::failure;

/// Returns the known custom resources that the plan restores, or whose PVCs it restores.
fn operated_in(plan: &Plan) -> impl Iterator<Item = String> {
    let owners = plan.items().filter_map(|(key, _)| match key.is_pvc() {
        true => plan.index.owner_of(key),
        false => Some(key.clone()),
    });
    owners.filter(|key| rules_of(key).pods.is_some()).map(|key| key.to_string())
}

impl RestoreContext {
    /// `paths` are the restarted workloads. Returns a failure for each workload that is not ready
    /// once the wait has expired.
    pub async fn check_started(
        &self,
        plan: &Plan,
        mut paths: BTreeSet<String>,
        wait_expired: bool,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        if self.options.is_undo {
            paths.extend(operated_in(plan));
        }
        let namespaces: BTreeSet<_> =
            paths.iter().filter_map(|path| path.split('/').nth(1)).map(str::to_owned).collect();
        if namespaces.is_empty() {
            return Ok(vec![]);
        }

        let mut unready = list_workloads(&self.cluster.client, &namespaces, |held, live| {
            Some((held.path(), readiness(live).waiting_for()?.to_owned()))
        })
        .await?;
        let operated = list_operated(&self.cluster, &namespaces).await?;
        unready.extend(operated.iter().map(|it| Some((it.key.to_string(), it.waiting_for()?))));

        let mut failures = vec![];
        for (path, why) in unready.into_iter().flatten().filter(|(path, _)| paths.contains(path)) {
            let why = format!("{path} is not ready: {why}");
            if !wait_expired {
                return Err(Interrupted::Waiting(Reason::WaitingForReady, why));
            }
            failures.push(failure(&plan.name, None, Reason::WaitingForReady, why));
        }
        Ok(failures)
    }
}
