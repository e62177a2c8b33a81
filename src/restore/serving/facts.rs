//! What a recovery expects of a tenant, and what the cluster shows. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::{Map, Value};

use super::links::{PodNeed, Port, Route, ServicePort, needs_of, ports_of};
use super::start::{Failure, Start, failure_of};
pub use super::symptom::Symptom;
use crate::cluster::objects::hold_record::{OriginalState, can_be_marked};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::last_write;
use crate::cluster::objects::outline::repository;
use crate::cluster::objects::readiness::{is_finished, readiness, status_changed};
use crate::cluster::objects::request_path::items;
use crate::cluster::objects::third_party::{Controller, rules_of};
use crate::hold::operated::Operated;
use crate::journal::facts::Instance;
use crate::kinds::{Reach, RollbackStatus, Time};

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
    /// The time of a survey, which follows the whole path of a request, and gives a starting Pod its time.
    pub surveyed: Option<Time>,
    /// Whether the recovery answers for all that has happened since then. Otherwise, a Service
    /// whose workloads are stopped or gone counts as switched off.
    pub covers_everything: bool,
    /// If set, a Service that selects nothing will get no Pod by waiting.
    pub has_removed_workloads: bool,
}

impl Expected {
    pub fn add_rollback(&mut self, plan: &RollbackStatus) {
        // A resource that is only paused leaves its Pods to a workload.
        let has_pods = |path: &&String| has_known_pods(path) || plan.pods.contains_key(*path);
        let running = plan.workloads.iter().filter(has_pods);
        self.workloads.extend(running.map(|path| (path.clone(), Need::Ready)));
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

/// Whether a plan's entry is a built-in workload, or a custom resource whose Pods the table of kinds describes.
pub fn has_known_pods(path: &str) -> bool {
    path.parse().is_ok_and(|key: ObjectKey| key.group.is_empty() || rules_of(&key).pods.is_some())
}

/// Returns how a plan names a workload: `StatefulSet/acme/db`, with the group for a custom resource.
pub fn path_of(key: &ObjectKey) -> String {
    let group = if can_be_marked(&key.group) { &key.group } else { "" };
    ObjectKey::new(group, &key.kind, key.namespace.as_deref(), &key.name).to_string()
}

/// The reverse of [`path_of`].
pub fn key_of(path: &str) -> Option<ObjectKey> {
    let key: ObjectKey = path.parse().ok()?;
    let is_built_in =
        ["DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"].contains(&key.kind.as_str());
    Some(if is_built_in && key.group.is_empty() {
        ObjectKey { group: "apps".to_owned(), ..key }
    } else {
        key
    })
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
    pub symptom: Symptom,
    /// When it began, if an object says so.
    pub since: Option<Time>,
}

impl Problem {
    pub fn outage(key: &ObjectKey, symptom: Symptom, why: String) -> Self {
        Self { key: key.clone(), why, may_pass: true, is_outage: true, symptom, since: None }
    }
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
    pub services: Vec<Service>,
    pub routes: Vec<Route>,
    /// What Pods need and the cluster lacks.
    pub unmet: Vec<PodNeed>,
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
        self.services.iter().filter(move |it| it.has_served && !served.contains(&it.key))
    }

    pub fn service(&self, key: &ObjectKey) -> Option<&Service> {
        self.services.iter().find(|it| it.key == *key)
    }

    pub fn is_routed(&self, service: &ObjectKey) -> bool {
        self.routes.iter().flat_map(|it| &it.backends).any(|it| it.service == *service)
    }

    pub fn has_endpoint(&self, service: &ObjectKey) -> bool {
        self.endpoints.iter().any(|it| it.0 == *service)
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
        add(&mut all, self.routes, |it| tenant_of(&it.key), |it| &mut it.routes);
        add(&mut all, self.unmet, |it| tenant_of(&it.object), |it| &mut it.unmet);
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
    pub reach: Option<Reach>,
    /// How requests have reached it before.
    pub had: Option<Reach>,
    /// Whether an autoscaler has scaled all its workloads to zero.
    pub is_resting: bool,
    /// A workload that somebody has scaled to zero, if no other one runs.
    pub stopped: Option<ObjectKey>,
    /// Whether a hold or a rollback has stopped one of its workloads.
    pub has_held_workload: bool,
    /// The Services that select nothing, and have never had a ready endpoint.
    pub idle_services: Vec<ObjectKey>,
    /// Whether each Service that customers may need has a ready endpoint.
    pub answers: BTreeMap<ObjectKey, bool>,
    /// See [`crate::kinds::Serving::unused_links`].
    pub unused_links: Vec<String>,
}

impl Survey {
    pub fn outages(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| it.is_outage)
    }

    /// Returns the problems that waiting will not end, without their effects.
    pub fn harms(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| it.symptom != Symptom::Passing)
    }

    pub fn serves(&self) -> bool {
        self.has_ready_pod && self.outages().next().is_none()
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
    pub has_selector: bool,
    pub ports: Vec<ServicePort>,
    pub written: Option<Time>,
    /// Whether it is only another name, and has no endpoints.
    pub is_alias: bool,
    pub is_headless: bool,
    /// Whether it has an address outside the cluster.
    pub is_public: bool,
    /// Whether it needs a ready endpoint, because it has had one.
    pub has_served: bool,
}

impl Service {
    /// Whether it selects the Pods of this object, which have these labels.
    pub fn selects(&self, key: &ObjectKey, labels: &Labels) -> bool {
        self.key.namespace == key.namespace
            && !self.selector.is_empty()
            && self.selector.iter().all(|(name, value)| labels.get(name) == Some(value))
    }

    pub fn of(live: &Value) -> Option<Self> {
        let spec = &live["spec"];
        let is_alias = spec["type"] == "ExternalName";
        let selector = spec.get("selector").unwrap_or(&live["metadata"]["labels"]);

        Some(Self {
            key: ObjectKey::of(live)?,
            created: Instance::of(live).created,
            selector: if is_alias { Labels::new() } else { labels(selector) },
            has_selector: spec["selector"].is_object(),
            ports: items(&spec["ports"]).filter_map(ServicePort::of).collect(),
            written: last_write(live),
            is_public: spec["type"] == "LoadBalancer" || spec["type"] == "NodePort",
            is_headless: spec["clusterIP"] == "None",
            has_served: !is_alias,
            is_alias,
        })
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
    /// Set while it is not ready.
    pub start: Option<Box<Start>>,
    pub ports: Vec<Port>,
}

impl Pod {
    pub fn of(live: &Value) -> Option<Self> {
        let waiting_for = readiness(live).waiting_for().map(str::to_owned);
        Some(Self {
            key: ObjectKey::of(live)?,
            uid: Instance::of(live).uid,
            labels: labels(&live["metadata"]["labels"]),
            owner: Controller::of(live).map(|it| it.key),
            is_deleting: live["metadata"]["deletionTimestamp"].is_string(),
            is_finished: is_finished(live),
            start: waiting_for.as_ref().map(|_| Box::new(Start::of(live))),
            ports: ports_of(&live["spec"]),
            waiting_for,
        })
    }
}

pub struct Workload {
    pub key: ObjectKey,
    /// The labels of its Pod template.
    pub labels: Labels,
    /// The labels that its Pods of every revision have.
    pub selector: Labels,
    /// The image of its first container, without its tag.
    pub image: String,
    /// Whether that container declares a port.
    pub declares_ports: bool,
    pub needs: Vec<PodNeed>,
    pub failure: Option<Failure>,
    pub is_held: bool,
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

        let container = &spec["template"]["spec"]["containers"][0];
        let owner = Controller::of(live).map(|it| it.key);
        let is_held = OriginalState::of(live).is_some();
        // Knative and kube-downscaler scale to zero without a HorizontalPodAutoscaler.
        let is_downscaled = owner.iter().any(|it| it.group == "serving.knative.dev")
            || live["metadata"]["annotations"]["downscaler/original-replicas"].is_string();

        Some(Self {
            key: ObjectKey::of(live)?,
            labels: labels(&spec["template"]["metadata"]["labels"]),
            selector: labels(&spec["selector"]["matchLabels"]),
            image: repository(container["image"].as_str().unwrap_or_default()).to_owned(),
            declares_ports: container["ports"][0].is_object(),
            needs: needs_of(live),
            failure: failure_of(live),
            is_held,
            owner,
            waiting_for: readiness(live).waiting_for().map(str::to_owned).or(shortfall),
            created: Instance::of(live).created,
            status_changed: status_changed(live),
            has_ready_pod: ready > 0,
            is_scaled_down: spec["replicas"] == 0,
            may_rest: is_held || is_downscaled,
            is_paused_without_pods: spec["paused"] == true
                && spec["replicas"] != 0
                && status["replicas"].is_null(),
        })
    }
}
