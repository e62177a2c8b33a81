//! What a recovery expects of a tenant, and what the cluster shows. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::{Map, Value};

use crate::cluster::objects::hold_record::{OriginalState, can_be_marked};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::{is_finished, readiness, status_changed};
use crate::cluster::objects::third_party::Controller;
use crate::hold::operated::Operated;
use crate::journal::facts::Instance;
use crate::kinds::{RollbackStatus, Time};

#[derive(Clone, Debug, Default)]
pub struct Expected {
    pub namespaces: BTreeSet<String>,
    /// The workloads and custom resources that the recovery has written or restarted, by [`path_of`].
    pub workloads: BTreeMap<String, Need>,
    /// How many Pods these custom resources need, if that is known.
    pub pods: BTreeMap<String, u32>,
    /// Any other workload must be ready if its status has changed since this time.
    pub disturbed_since: Option<Time>,
    /// The Services that had a ready endpoint in the backup, or before a rollback.
    pub archived_services: BTreeSet<ObjectKey>,
    /// The Services that the recovery has written, which are older than their timestamps say.
    pub restored_services: BTreeSet<ObjectKey>,
    /// Any other Service needs a ready endpoint if it has had one since this time.
    pub served_since: Option<Time>,
    /// A workload that was created since this time is still starting.
    pub starting_since: Option<Time>,
    /// Whether the recovery answers for all that has happened since then. Otherwise, a Service
    /// whose workloads are stopped or gone counts as switched off.
    pub covers_everything: bool,
    /// If set, a Service that selects nothing will get no Pod by waiting.
    pub has_removed_workloads: bool,
}

impl Expected {
    pub fn add_rollback(&mut self, plan: &RollbackStatus) {
        self.workloads.extend(plan.workloads.iter().map(|path| (path.clone(), Need::Ready)));
        self.pods.extend(plan.pods.clone());
        self.archived_services
            .extend(plan.services.iter().filter_map(|it| it.parse::<ObjectKey>().ok()));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It was not ready before the accident either, or it runs no Pods of its own.
    Nothing,
    Ready,
}

/// Returns how a plan names a workload: `StatefulSet/acme/db`, with the group for a custom resource.
pub fn path_of(key: &ObjectKey) -> String {
    let group = if can_be_marked(&key.group) { &key.group } else { "" };
    ObjectKey::new(group, &key.kind, key.namespace.as_deref(), &key.name).to_string()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub key: ObjectKey,
    /// A predicate that follows the key.
    pub why: String,
    /// Whether waiting can help.
    pub may_pass: bool,
    /// Whether nothing answers at all, unlike during a rollout.
    pub is_outage: bool,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", path_of(&self.key), self.why)
    }
}

/// A custom resource that has fewer ready Pods than it needs.
#[derive(Debug, PartialEq, Eq)]
pub struct MissingPods {
    pub key: ObjectKey,
    pub why: String,
    pub has_pods: bool,
}

pub struct PodTree {
    /// The Pods that run for ever.
    pub pods: Vec<Pod>,
    /// The owners of all Pods, ReplicaSets and StatefulSets.
    pub owners: HashMap<ObjectKey, Option<ObjectKey>>,
}

#[derive(Default)]
pub struct Facts {
    /// The Services that need a ready endpoint.
    pub services: Vec<Service>,
    /// The ready endpoints: their Service, and the UID of their Pod if they name one.
    pub endpoints: Vec<(ObjectKey, Option<String>)>,
    pub pods: Vec<Pod>,
    pub workloads: Vec<Workload>,
    pub operated: Vec<Operated>,
    /// The custom resources whose status is from an earlier generation.
    pub outdated: Vec<ObjectKey>,
}

impl Facts {
    /// An endpoint can outlast its Pod, above all if it was restored.
    pub fn unserved(&self) -> impl Iterator<Item = &Service> {
        let alive: HashSet<_> =
            self.pods.iter().filter(|it| !it.is_deleting).map(|it| &it.uid).collect();
        let ready =
            self.endpoints.iter().filter(|(_, pod)| pod.iter().all(|it| alive.contains(it)));
        let served: HashSet<_> = ready.map(|(service, _)| service).collect();
        self.services.iter().filter(move |it| !served.contains(&it.key))
    }

    /// Divides the Services, Pods and workloads of a fleet among its tenants.
    pub fn split<K: Ord>(self, tenant_of: impl Fn(&ObjectKey) -> Option<K>) -> BTreeMap<K, Self> {
        fn add<K: Ord, T>(
            all: &mut BTreeMap<K, Facts>,
            items: Vec<T>,
            tenant_of: impl Fn(&T) -> Option<K>,
            list: impl Fn(&mut Facts) -> &mut Vec<T>,
        ) {
            for (tenant, item) in items.into_iter().filter_map(|it| Some((tenant_of(&it)?, it))) {
                list(all.entry(tenant).or_default()).push(item);
            }
        }

        let mut all = BTreeMap::new();
        add(&mut all, self.services, |it| tenant_of(&it.key), |it| &mut it.services);
        add(&mut all, self.endpoints, |it| tenant_of(&it.0), |it| &mut it.endpoints);
        add(&mut all, self.pods, |it| tenant_of(&it.key), |it| &mut it.pods);
        add(&mut all, self.workloads, |it| tenant_of(&it.key), |it| &mut it.workloads);
        all
    }
}

/// What the workloads and Services of one tenant show.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub problems: Vec<Problem>,
    pub has_ready_pod: bool,
    pub has_endpoint: bool,
}

impl Survey {
    pub fn outages(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| it.is_outage)
    }
}

pub type Labels = Map<String, Value>;

fn labels(value: &Value) -> Labels {
    value.as_object().cloned().unwrap_or_default()
}

pub struct Service {
    pub key: ObjectKey,
    pub created: Option<Time>,
    /// Without a selector, its own labels suggest which Pods write its endpoints.
    pub selector: Labels,
}

impl Service {
    /// Whether it selects the Pods of this object, which have these labels.
    pub fn selects(&self, key: &ObjectKey, labels: &Labels) -> bool {
        self.key.namespace == key.namespace
            && !self.selector.is_empty()
            && self.selector.iter().all(|(name, value)| labels.get(name) == Some(value))
    }

    pub fn of(live: &Value) -> Option<Self> {
        let selector = live["spec"].get("selector").unwrap_or(&live["metadata"]["labels"]);
        let key = ObjectKey::of(live).filter(|_| live["spec"]["type"] != "ExternalName")?;
        Some(Self { key, created: Instance::of(live).created, selector: labels(selector) })
    }
}

pub struct Pod {
    pub key: ObjectKey,
    pub uid: String,
    pub labels: Labels,
    pub owner: Option<ObjectKey>,
    pub is_deleting: bool,
    pub is_finished: bool,
    pub waiting_for: Option<String>,
}

impl Pod {
    pub fn of(live: &Value) -> Option<Self> {
        Some(Self {
            key: ObjectKey::of(live)?,
            uid: Instance::of(live).uid,
            labels: labels(&live["metadata"]["labels"]),
            owner: Controller::of(live).map(|it| it.key),
            is_deleting: live["metadata"]["deletionTimestamp"].is_string(),
            is_finished: is_finished(live),
            waiting_for: readiness(live).waiting_for().map(str::to_owned),
        })
    }
}

pub struct Workload {
    pub key: ObjectKey,
    /// The labels of its Pod template.
    pub labels: Labels,
    /// The custom resource that controls it.
    pub owner: Option<ObjectKey>,
    pub waiting_for: Option<String>,
    pub created: Option<Time>,
    pub status_changed: Option<Time>,
    pub has_ready_pod: bool,
    pub is_scaled_down: bool,
    /// Whether a hold or an autoscaler has scaled it down.
    pub may_rest: bool,
    /// A paused Deployment that has lost its ReplicaSets creates no new one.
    pub is_paused_without_pods: bool,
}

impl Workload {
    pub fn of(live: &Value) -> Option<Self> {
        let spec = &live["spec"];
        let status = &live["status"];
        let ready =
            status["readyReplicas"].as_i64().or(status["numberReady"].as_i64()).unwrap_or(0);

        // A StatefulSet with the strategy `OnDelete` counts as ready even without Pods.
        let wanted = spec["replicas"].as_i64().filter(|wanted| ready < *wanted);
        let shortfall = wanted.map(|wanted| format!("{ready} of {wanted} replicas ready"));

        Some(Self {
            key: ObjectKey::of(live)?,
            labels: labels(&spec["template"]["metadata"]["labels"]),
            owner: Controller::of(live).map(|it| it.key),
            waiting_for: readiness(live).waiting_for().map(str::to_owned).or(shortfall),
            created: Instance::of(live).created,
            status_changed: status_changed(live),
            has_ready_pod: ready > 0,
            is_scaled_down: spec["replicas"] == 0,
            may_rest: OriginalState::of(live).is_some(),
            is_paused_without_pods: spec["paused"] == true
                && spec["replicas"] != 0
                && status["replicas"].is_null(),
        })
    }
}
