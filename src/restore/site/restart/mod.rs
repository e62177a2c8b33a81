//! Finds the workloads whose Pods hold the value of a reverted object or the token of a deleted
//! ServiceAccount, and restarts one.

mod decide;
mod stuck;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use self::decide::{Reader, can_roll, time_of};
use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::owners;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::{self, api_kind};
use crate::kinds::Time;
use crate::restore::archive::derived::owner_of;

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
    pub fn can_roll(&self) -> bool {
        can_roll(&self.live)
    }

    pub fn uid(&self) -> String {
        self.live["metadata"]["uid"].as_str().unwrap_or_default().to_owned()
    }

    /// Whether only a person would replace its Pods. An operator reloads its own, and those of a Job end.
    pub fn is_left_to_user(&self, key: &ObjectKey) -> bool {
        key.is("", "Pod") || self.live.is_object() && owners::controller(&self.live).is_none()
    }

    /// Says how to restart it by hand.
    pub fn advice(&self, key: &ObjectKey) -> (&'static str, Option<String>) {
        let namespace = key.namespace.as_deref().unwrap_or_default();
        if self.can_roll() {
            let kind = key.kind.to_lowercase();
            ("run", Some(format!("kubectl rollout restart {kind}/{} -n {namespace}", key.name)))
        } else if key.is("", "Pod") {
            ("no controller would replace it, so create it again yourself", None)
        } else {
            let command = format!("kubectl delete pod {} -n {namespace}", self.pods.join(" "));
            ("it has no rolling restart, so run", Some(command))
        }
    }
}

/// Says what the Pods hold because of this object.
pub fn held(cause: &ObjectKey) -> String {
    match cause.kind.as_str() {
        "ServiceAccount" => format!("a token of the deleted {cause}"),
        _ => format!("the previous value of {cause}"),
    }
}

/// An object that Pods may hold in an outdated form, with the start and the end of its bad value.
pub type Cause<'a> = (&'a ObjectKey, Option<Time>, Option<Time>);

impl RestoreContext {
    pub async fn find_outdated(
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
            // A missing ServiceAccount is about to be created.
            let created = live.and_then(|live| time_of(&live["metadata"]["creationTimestamp"]));
            let created = created.unwrap_or(self.cluster.now().plus_seconds(1));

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

    /// Does what `kubectl rollout restart` does. A retry with the same time changes nothing.
    pub async fn roll(
        &self,
        key: &ObjectKey,
        uid: &str,
        time: Time,
        dry_run: bool,
    ) -> kube::Result<()> {
        let annotations = json!({ "kubectl.kubernetes.io/restartedAt": time });
        let patch = json!({
            "metadata": { "uid": uid },
            "spec": { "template": { "metadata": { "annotations": annotations } } },
        });
        let option = if dry_run { "&dryRun=All" } else { "" };
        let to = http::Request::patch(format!("{}?fieldManager={MANAGER}{option}", path_of(key)));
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
