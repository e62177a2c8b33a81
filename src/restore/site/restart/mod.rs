//! Restarts the workloads whose Pods hold the value of a reverted object or the token of a deleted
//! ServiceAccount, or else names the command for that.

mod decide;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use self::decide::{Reader, can_roll, time_of};
use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use super::swap;
use crate::cluster::client::request;
use crate::cluster::describe;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::{self, api_kind};
use crate::kinds::{Reason, Restore, Time};
use crate::restore::archive::Plan;
use crate::restore::archive::derived::owner_of;
use crate::restore::job::{Job, failure};
use crate::restore::objects::outcome::is_transient;

/// Flux removes the fields of kubectl's managers, which would restart the Pods a second time.
const MANAGER: &str = "reprieve-restart";

/// The outdated Pods of one workload.
struct Outdated {
    /// The workload, if it is in the API group `apps`.
    live: Value,
    pods: Vec<String>,
    cause: ObjectKey,
}

/// An object that Pods may hold in an outdated form. With a period, only those that have started in it do.
type Cause<'a> = (&'a ObjectKey, Option<(Time, Time)>);

impl RestoreContext {
    fn causes<'a>(
        &self,
        job: &'a Job,
        plan: &'a Plan,
        reverted: &'a [ObjectKey],
        created: &Created,
    ) -> Vec<Cause<'a>> {
        // In an undo, a controller may have been quicker to recreate a ServiceAccount.
        let accounts = plan.items().map(|(key, _)| key).filter(|key| {
            key.is("", "ServiceAccount")
                && plan.is_in_running_part(key)
                && (self.options.is_undo || created.is_new(key))
        });
        let values = reverted.iter().filter(|key| {
            (key.is("", "Secret") || key.is("", "ConfigMap"))
                && job.overwrites.get(key).is_none_or(|it| !it.keeps_values)
        });
        let repaired = job.follow_up.repaired.iter().map(|(key, period)| (key, Some(*period)));
        accounts.chain(values).map(|key| (key, None)).chain(repaired).collect()
    }

    /// For a dry run, returns the workloads that would be restarted, each with its cause.
    pub async fn planned_restarts(
        &self,
        job: &Job,
        plan: &Plan,
        reverted: &[ObjectKey],
    ) -> Result<Vec<(ObjectKey, ObjectKey)>, Interrupted> {
        let causes = self.causes(job, plan, reverted, &Created::default());
        if !self.restart || causes.is_empty() {
            return Ok(vec![]);
        }
        let outdated = self.find_outdated(&causes).await?;
        Ok(outdated
            .into_iter()
            .filter(|(_, it)| can_roll(&it.live))
            .map(|(key, it)| (key, it.cause))
            .collect())
    }

    /// Adds its results to `created`. The workloads that `swaps` have restarted have read the reverted values.
    pub async fn restart_readers(
        &self,
        job: &Job,
        plan: &Plan,
        reverted: &[ObjectKey],
        swaps: &[Restore],
        created: &mut Created,
    ) -> Result<(), Interrupted> {
        let causes = self.causes(job, plan, reverted, created);
        if causes.is_empty() {
            return Ok(());
        }

        let swapped = swap::restarted(swaps);
        for (key, outdated) in self.find_outdated(&causes).await? {
            let path = format!("{}/{}", key.kind, key.claim_name());
            let is_fresh = swapped.contains(&path)
                || swapped.contains(&key.to_string())
                || plan.item(&key).is_some() && created.is_new(&key);
            if is_fresh && outdated.cause.kind != "ServiceAccount" || created.removed.contains(&key)
            {
                continue;
            }

            let report =
                |reason, what: String| failure(&plan.name, None, reason, format!("{path} {what}"));
            let held = match outdated.cause.kind.as_str() {
                "ServiceAccount" => format!("a token of the deleted {}", outdated.cause),
                _ => format!("the previous value of {}", outdated.cause),
            };
            let advice = format!("still holds {held}; {}", advice(&key, &outdated));
            if !(self.restart || plan.is_redeployed(&key)) || !can_roll(&outdated.live) {
                created.notices.push(report(Reason::RestartNeeded, advice));
                continue;
            }
            match self.roll(&key, &outdated.live).await {
                Ok(()) => {
                    created.notices.push(report(
                        Reason::Restarted,
                        format!("was restarted, because it held {held}"),
                    ));
                    created.restarted.push(path);
                }
                Err(error) if is_transient(&error) => return Err(error.into()),
                Err(error) => {
                    let why =
                        format!("could not be restarted ({}), and {advice}", describe(&error));
                    created.refused.push(report(Reason::RestartNeeded, why));
                }
            }
        }
        Ok(())
    }

    async fn find_outdated(
        &self,
        causes: &[Cause<'_>],
    ) -> Result<BTreeMap<ObjectKey, Outdated>, Interrupted> {
        let client = &self.cluster.client;
        let namespaces: BTreeSet<_> =
            causes.iter().filter_map(|(key, _)| key.namespace.clone()).collect();
        let pods = api_kind("v1", "Pod", "pods", true);
        let readers = in_namespaces(client, &pods, &namespaces, |pod| Reader::of(&pod)).await?;
        let mut readers: Vec<_> = readers.into_iter().flatten().collect();

        let mut all = BTreeMap::new();
        for &(cause, period) in causes {
            if !readers.iter().any(|reader| reader.reads.contains(cause)) {
                continue;
            }
            let live =
                untyped::get(client, &cause.kind, cause.namespace.as_deref(), &cause.name).await?;
            // A dry run has not created its ServiceAccounts.
            let created = live.and_then(|live| time_of(&live["metadata"]["creationTimestamp"]));
            let Some(created) = created.or(self.is_dry_run.then_some(self.created)) else {
                continue;
            };

            let outdated: Vec<_> = readers
                .extract_if(.., |it| {
                    it.is_outdated_by(cause, created)
                        && period.is_none_or(|period| it.has_started_within(period))
                })
                .collect();
            for reader in outdated {
                let (key, live) = self.workload_of(&reader).await?;
                let workload =
                    all.entry(key).or_insert(Outdated { live, pods: vec![], cause: cause.clone() });
                workload.pods.push(reader.pod.name);
            }
        }
        Ok(all)
    }

    /// Returns the workload of a Pod, or the Pod itself if it has none.
    async fn workload_of(&self, reader: &Reader) -> Result<(ObjectKey, Value), Interrupted> {
        let key = reader.owner.clone().unwrap_or(reader.pod.clone());
        let live = self.read_workload(&key).await?;
        match owner_of(&key, &live).filter(|owner| owner.is("apps", "Deployment")) {
            Some(deployment) => Ok((deployment.clone(), self.read_workload(&deployment).await?)),
            None => Ok((key, live)),
        }
    }

    async fn read_workload(&self, key: &ObjectKey) -> Result<Value, Interrupted> {
        // A tenant can write any kind into an owner reference.
        if !["DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"]
            .iter()
            .any(|kind| key.is("apps", kind))
        {
            return Ok(Value::Null);
        }
        Ok(request::get(&self.cluster.client, &path_of(key)).await?.unwrap_or_default())
    }

    /// Does what `kubectl rollout restart` does. The time is the Restore's, so that a retry changes nothing.
    async fn roll(&self, key: &ObjectKey, live: &Value) -> kube::Result<()> {
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": self.created });
        let patch = json!({
            "metadata": { "uid": live["metadata"]["uid"] },
            "spec": { "template": { "metadata": { "annotations": annotations } } },
        });
        let to = http::Request::patch(format!("{}?fieldManager={MANAGER}", path_of(key)));
        let sent = request::send::<Value>(
            &self.cluster.client,
            to,
            "application/merge-patch+json",
            patch.to_string(),
        );
        sent.await.map(drop)
    }
}

fn path_of(workload: &ObjectKey) -> String {
    let plural = format!("{}s", workload.kind.to_lowercase());
    let collection =
        api_kind("apps/v1", &workload.kind, &plural, true).path(workload.namespace.as_deref());
    object_path(&collection, &workload.name)
}

fn advice(key: &ObjectKey, outdated: &Outdated) -> String {
    let namespace = key.namespace.as_deref().unwrap_or_default();
    if can_roll(&outdated.live) {
        format!(
            "run `kubectl rollout restart {}/{} -n {namespace}`",
            key.kind.to_lowercase(),
            key.name
        )
    } else if key.is("", "Pod") {
        "no controller would replace it, so create it again yourself".to_owned()
    } else {
        format!(
            "it has no rolling restart, so run `kubectl delete pod {} -n {namespace}`",
            outdated.pods.join(" ")
        )
    }
}
