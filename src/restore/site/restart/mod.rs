//! Restarts the workloads whose Pods hold the value of a reverted object or the token of a deleted
//! ServiceAccount, or else names the command for that.

mod decide;
mod stuck;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use self::decide::{Reader, can_roll, time_of};
use super::attempt::{Created, Interrupted};
use super::context::RestoreContext;
use super::permit::require;
use super::swapped;
use crate::cluster::client::request;
use crate::cluster::describe;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::{self, api_kind};
use crate::kinds::{Reason, Restore, Site, Time};
use crate::restore::action::facts::Subject;
use crate::restore::action::{self, Action};
use crate::restore::archive::Plan;
use crate::restore::archive::derived::owner_of;
use crate::restore::gate::facts::Proposal;
use crate::restore::job::{Job, failure};
use crate::restore::objects::outcome::is_transient;
use crate::restore::serving;

/// Flux removes the fields of kubectl's managers, which would restart the Pods a second time.
const MANAGER: &str = "reprieve-restart";

/// The outdated Pods of one workload.
pub struct Outdated {
    /// The workload, if it is in the API group `apps`.
    live: Value,
    pods: Vec<String>,
    pub cause: ObjectKey,
}

impl Outdated {
    fn held(&self) -> String {
        match self.cause.kind.as_str() {
            "ServiceAccount" => format!("a token of the deleted {}", self.cause),
            _ => format!("the previous value of {}", self.cause),
        }
    }
}

/// An object that Pods may hold in an outdated form, with the start and the end of its bad value.
type Cause<'a> = (&'a ObjectKey, Option<Time>, Option<Time>);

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
                && (!self.rules.has_backup() || created.is_new(key))
        });
        let values = reverted.iter().filter(|key| {
            (key.is("", "Secret") || key.is("", "ConfigMap"))
                && job.overwrites.get(key).is_none_or(|it| !it.keeps_values)
        });
        let bad_since =
            |key| job.overwrites.get(key).map_or(plan.index.time_of(key), |it| it.bad_since);
        let repaired = job
            .follow_up
            .repaired
            .iter()
            .map(|(key, (start, end))| (key, Some(*start), Some(*end)));

        let accounts = accounts.map(|key| (key, None, None));
        accounts.chain(values.map(|key| (key, bad_since(key), None))).chain(repaired).collect()
    }

    /// Decides for a run and for its dry run. The workloads that `swaps` have restarted have read the reverted values.
    pub async fn plan_restarts(
        &self,
        job: &Job,
        plan: &Plan,
        reverted: &[ObjectKey],
        swaps: &[Restore],
        created: &Created,
    ) -> Result<Vec<(ObjectKey, Outdated, Action)>, Interrupted> {
        let causes = self.causes(job, plan, reverted, created);
        let mut all = vec![];
        if causes.is_empty() {
            return Ok(all);
        }

        let swapped = swapped::restarted(swaps);
        for (key, outdated) in self.find_outdated(&causes).await? {
            let is_fresh = swapped.contains(&serving::path_of(&key))
                || plan.item(&key).is_some() && created.is_new(&key);
            if is_fresh && outdated.cause.kind != "ServiceAccount" || created.removed.contains(&key)
            {
                continue;
            }

            let advice = &format!("still holds {}; {}", outdated.held(), advice(&key, &outdated));
            let subject = Subject::Outdated {
                place: plan.place(&key),
                can_roll: can_roll(&outdated.live),
                advice,
            };
            let action = action::decide::decide(&self.rules, &key, subject);
            all.push((key, outdated, action));
        }
        Ok(all)
    }

    /// Adds its results to `created`.
    pub async fn restart_readers(
        &self,
        job: &Job,
        site: &Site,
        plan: &Plan,
        reverted: &[ObjectKey],
        swaps: &[Restore],
        created: &mut Created,
    ) -> Result<(), Interrupted> {
        let actions = self.plan_restarts(job, plan, reverted, swaps, created).await?;
        // A swap may have failed since the first verdict, and have left its PVC terminating.
        let restarts =
            actions.iter().filter(|it| it.2 == Action::Restart).map(|it| it.0.clone()).collect();
        let permit = self.admit(job, site, &Proposal { restarts, ..Proposal::default() }).await?;

        for (key, outdated, action) in actions {
            let path = format!("{}/{}", key.kind, key.claim_name());
            let report = |reason, what| failure(&plan.name, None, reason, format!("{path} {what}"));
            if let Action::Keep(reason, why) = action {
                created.notices.push(report(reason, why));
                continue;
            }

            require(&permit, &key)?;
            match self.roll(&key, &outdated.live).await {
                Ok(()) => {
                    let why = format!("was restarted, because it held {}", outdated.held());
                    created.notices.push(report(Reason::Restarted, why));
                    created.restarted.push(key);
                }
                Err(error) if is_transient(&error) => return Err(error.into()),
                Err(error) => {
                    let why = format!(
                        "could not be restarted ({}); {}",
                        describe(&error),
                        advice(&key, &outdated)
                    );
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
            causes.iter().filter_map(|(key, ..)| key.namespace.clone()).collect();
        let pods = api_kind("v1", "Pod", "pods", true);
        let readers = in_namespaces(client, &pods, &namespaces, |pod| Reader::of(&pod)).await?;
        let mut readers: Vec<_> = readers.into_iter().flatten().collect();

        let mut all = BTreeMap::new();
        for &(cause, start, end) in causes {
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
                    it.is_outdated_by(cause, start.into_iter().fold(created, Time::max))
                        && end.is_none_or(|end| it.has_started_before(end))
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
