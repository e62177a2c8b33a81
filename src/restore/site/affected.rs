//! Waits for the workloads that an accident has left unready, although the undo did not create them.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use serde_json::Value;

use super::attempt::Interrupted;
use super::context::RestoreContext;
use super::verify::not_ready;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::readiness::{ObjectState, readiness, status_changed};
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::archive::{Plan, notice};

const KINDS: [(&str, &str); 3] =
    [("Deployment", "deployments"), ("StatefulSet", "statefulsets"), ("DaemonSet", "daemonsets")];

enum Problem {
    Unready(String),
    /// A paused Deployment has lost its ReplicaSets, so waiting does not help.
    Paused,
}

impl RestoreContext {
    /// Returns a failure for each workload that is not ready once the wait has expired.
    pub async fn check_affected(
        &self,
        plan: &Plan,
        wait_expired: bool,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        let namespaces: BTreeSet<_> =
            plan.items().filter_map(|(key, _)| key.namespace.clone()).collect();
        let kinds = KINDS.map(|(kind, plural)| api_kind("apps/v1", kind, plural, true));
        let check = |live: Value| {
            let key = ObjectKey::of(&live)?;
            self.problem_of(plan, &key, &live).map(|problem| (key, problem))
        };
        let lists = kinds
            .each_ref()
            .map(|kind| in_namespaces(&self.cluster.client, kind, &namespaces, check));

        let mut failures = vec![];
        for (key, problem) in try_join_all(lists).await?.into_iter().flatten().flatten() {
            let why = match problem {
                Problem::Unready(why) if !wait_expired => {
                    return Err(Interrupted::Waiting(
                        Reason::WaitingForReady,
                        format!("{key}: {why}"),
                    ));
                }
                Problem::Unready(why) => format!("is not ready after the recovery: {why}"),
                Problem::Paused => "has no Pods until you resume its rollout".to_owned(),
            };
            failures.push(notice(&plan.name, &key, "apps/v1", Reason::WaitingForReady, why));
        }
        Ok(failures)
    }

    fn problem_of(&self, plan: &Plan, key: &ObjectKey, live: &Value) -> Option<Problem> {
        let Some(item) = plan.item(key) else {
            // A workload may need an object that the user has left out.
            let is_whole = self.selection.include.is_empty() && self.selection.exclude.is_empty();
            let is_affected = is_whole && status_changed(live) >= plan.index.time;
            let why = readiness(live).waiting_for()?.to_owned();
            return is_affected.then_some(Problem::Unready(why));
        };

        let spec = &live["spec"];
        if spec["paused"] == true && spec["replicas"] != 0 && live["status"]["replicas"].is_null() {
            return Some(Problem::Paused);
        }
        not_ready(item, live).filter(|_| item.state == ObjectState::Ready).map(Problem::Unready)
    }
}
