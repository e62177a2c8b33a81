//! Says what a restore or an undo expects of a tenant, and waits for it.

use std::time::{Duration, Instant};

use super::attempt::{AttemptProgress, Created, Interrupted, WAIT_TIMEOUT};
use super::context::RestoreContext;
use super::recreated::GRACE;
use super::swapped;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::{Plan, notice};
use crate::restore::job::failure;
use crate::restore::serving::{self, Expected, MissingPods, Need, Problem, path_of};

/// A workload may have been starting if its status had changed this shortly before the backup. This is
/// a Deployment's default progress deadline.
const STARTING_SECONDS: i64 = 600;
/// How long a restore waits for such a workload.
const START_TIMEOUT: Duration = Duration::from_secs(120);

impl RestoreContext {
    /// Returns a failure for each problem, once waiting cannot help or the wait has expired.
    /// `namespaces` are those that the recovery answers for.
    pub async fn check_serving(
        &self,
        plan: &Plan,
        namespaces: Vec<String>,
        created: &Created,
        progress: &mut AttemptProgress,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let remaining = self.check_removed(&plan.name, created, progress.wait_expired).await?;
        let mut expected = self.expected(plan, created);
        expected.namespaces.extend(namespaces);
        expected.workloads.extend(created.restarted.iter().map(|key| (path_of(key), Need::Ready)));
        for key in progress.overwritten.keys().filter(|key| key.group == "apps") {
            if plan.item(key).is_some_and(|it| it.state == ObjectState::Ready) {
                expected.workloads.insert(path_of(key), Need::Ready);
            }
        }
        swapped::plans(&progress.swaps).for_each(|plan| expected.add_rollback(plan));

        let problems = serving::check(&self.cluster, &expected).await?;
        if let Some(problem) = problems.iter().find(|it| it.may_pass && !progress.wait_expired) {
            return Err(Interrupted::waiting(Reason::WaitingForReady, problem));
        }

        if progress.awaits_starting_since.get_or_insert_with(Instant::now).elapsed() < START_TIMEOUT
        {
            self.await_starting(plan, created).await?;
        }
        let describe = |problem: Problem| match problem.key.group.as_str() {
            "" => notice(&plan.name, &problem.key, "v1", Reason::WaitingForReady, problem.why),
            "apps" => {
                notice(&plan.name, &problem.key, "apps/v1", Reason::WaitingForReady, problem.why)
            }
            _ => failure(&plan.name, None, Reason::WaitingForReady, problem.to_string()),
        };
        Ok(problems.into_iter().map(describe).chain(remaining).collect())
    }

    /// Waits until each created custom resource has as many ready Pods as it had in service. Returns
    /// failures for the others once the wait has expired.
    pub async fn check_operators(
        &self,
        plan: &mut Plan,
        created: &Created,
        wait_expired: bool,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let restored = plan
            .index
            .serving
            .iter()
            .filter(|(key, _)| plan.item(key).is_some() && created.is_new(key));
        let wanted = restored.map(|(key, it)| (key.clone(), it.pods)).collect();
        let archived_owner = |key: &_| plan.index.owner_of(key);
        let missing = serving::missing_pods(&self.cluster, &wanted, archived_owner).await?;

        let is_late = created.at.is_none_or(|at| at.elapsed() >= GRACE);
        let mut failures = vec![];
        let mut notices = vec![];
        for MissingPods { key, why, has_pods } in missing {
            let archived = plan.index.serving[&key];
            let is_absent = !has_pods && !archived.was_paused && is_late;
            if !wait_expired && !is_absent {
                return Err(Interrupted::Waiting(Reason::WaitingForReady, format!("{key}: {why}")));
            }

            if is_absent && archived.is_assumed {
                let why = "has PVCs, but no Pod; if it should run any, see the log of its operator";
                notices.push(plan.notice(&key, Reason::NotRecreated, why.to_owned()));
            } else {
                let why = format!("restored, but not ready: {why}");
                failures.push(plan.notice(&key, Reason::WaitingForReady, why));
            }
        }
        plan.notices.extend(notices);
        Ok(failures)
    }

    /// Waits for the first Pod of each workload that the backup saw starting, as a backup on change
    /// often does. It may have been broken instead, so the end of this wait is no failure.
    async fn await_starting(&self, plan: &Plan, created: &Created) -> Result<(), Interrupted> {
        let could_time_out =
            created.at.is_none_or(|at| at.elapsed() + START_TIMEOUT > WAIT_TIMEOUT);
        // The archive of an undo already marks such a workload as ready.
        if !self.rules.has_backup() || could_time_out {
            return Ok(());
        }
        let mut expected = Expected::default();
        for (key, item) in plan.items() {
            let earliest = plan.index.time_of(key).map(|time| time.plus_seconds(-STARTING_SECONDS));
            if item.unready_since > earliest && created.is_new(key) && !plan.index.is_revision(key)
            {
                expected.namespaces.extend(key.namespace.clone());
                expected.workloads.insert(path_of(key), Need::Ready);
            }
        }
        let problems = serving::check(&self.cluster, &expected).await?;
        match problems.iter().find(|it| it.may_pass && it.is_outage) {
            Some(problem) => Err(Interrupted::waiting(Reason::WaitingForReady, problem)),
            None => Ok(()),
        }
    }

    fn expected(&self, plan: &Plan, created: &Created) -> Expected {
        // Unlike a backup, the journal does not say what was serving, but it has the time of the accident.
        let knows_accident = !self.rules.has_backup();
        // A workload may need an object that the user has left out.
        let is_whole = self.selection.include.is_empty() && self.selection.exclude.is_empty();
        let was_deployed = self.rules.overwrites_newcomers()
            && created.existed.iter().any(|key| key.group == "apps");
        let services = || plan.items().map(|(key, _)| key).filter(|key| key.is("", "Service"));

        let mut expected = Expected {
            disturbed_since: plan
                .index
                .time
                .filter(|_| is_whole && (knows_accident || was_deployed)),
            archived_services: services()
                .filter(|it| plan.index.served.contains(it))
                .cloned()
                .collect(),
            restored_services: services().cloned().collect(),
            served_since: plan
                .index
                .time
                .map(|time| if is_whole { time } else { self.created })
                .filter(|_| knows_accident),
            covers_everything: knows_accident && is_whole,
            has_removed_workloads: created.removed.iter().any(|key| key.group == "apps"),
            ..Expected::default()
        };

        // Any other restore has awaited the workloads that it has created, while it read them back.
        for (key, item) in plan.items().filter(|_| knows_accident || was_deployed) {
            let is_workload = key.group == "apps" && key.kind != "ReplicaSet";
            if is_workload && item.state == ObjectState::Ready {
                expected.workloads.insert(path_of(key), Need::Ready);
            } else if is_workload || can_be_marked(&key.group) {
                expected.workloads.entry(path_of(key)).or_insert(Need::Nothing);
            }

            // The journal does not have the Pods of a database.
            let owner = if key.is_pvc() { plan.index.owner_of(key) } else { Some(key.clone()) };
            let database = owner.filter(|it| knows_accident && rules_of(it).pods.is_some());
            expected.workloads.extend(database.map(|it| (path_of(&it), Need::Ready)));
        }
        expected
    }
}
