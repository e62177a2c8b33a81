//! Builders for the facts and objects that the deletion tests share.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::cluster::objects::holder::Holder;
use crate::cluster::{EntityRef, GuardState, ObjectVersion};
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::Decision;
use crate::deletion::facts::purge_ledger::{Entry, Ledger, RollingFacts};
use crate::deletion::facts::{AppFacts, ArchiveState, Facts, OpenRequest, PolicyFacts, SiteFacts};
use crate::deletion::gates::GATES;
use crate::deletion::gates::input::{GateInput, Verdict};
use crate::deletion::plan::digest::digest;
pub use crate::hold::fixtures::{claim, edited, workload};
use crate::hold::workload::Disk;
use crate::kinds::{
    Alerts, App, Approval, Backup, ConditionType, DeletionPolicySpec, DeletionRequestStatus,
    Environment, Plan, PlanHead, RequestState, RetentionWindow, Site, Target, TargetKind, Time,
    names,
};

pub use crate::cluster::objects::hold_record::merge;

pub fn at(seconds: i64) -> Time {
    chrono::DateTime::from_timestamp(1_650_000_000 + seconds, 0).unwrap().into()
}

/// A Development policy with a quorum of two, or three with an override. Retention is 10 to 1000 s,
/// and 60 s by default.
pub fn development() -> DeletionPolicySpec {
    serde_json::from_value(json!({
        "environment": "Development",
        "retention": { "minimumSeconds": 10, "defaultSeconds": 60, "maximumSeconds": 1000 },
        "blastRadius": { "rolling": { "maxEntities": 1000, "maxPercent": 100 } },
    }))
    .unwrap()
}

/// A Site with one namespace of the same name, an App `wiki`, and a PVC whose volume has `Retain`.
/// Its ID is `site-<name>` and its UID is `su-<name>`.
pub fn site(name: &str) -> SiteFacts {
    site_with(name, json!({}))
}

pub fn site_with(name: &str, extra: Value) -> SiteFacts {
    let mut site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site",
        "metadata": {
            "name": name, "uid": format!("su-{name}"), "resourceVersion": "1",
            "finalizers": [names::FINALIZER],
        },
        "spec": { "id": format!("site-{name}"), "tenant": { "name": format!("Tenant {name}") } },
    });
    merge(&mut site, extra);
    let site: Site = serde_json::from_value(site).unwrap();
    SiteFacts {
        apps: vec![app(name, "wiki")],
        claims: vec![claim(name, "data", "Retain")],
        held: vec![workload("Deployment", name, "web", json!({ "replicas": 2 }))],
        pods: Some(vec![]),
        ..SiteFacts::of(site, vec![namespace(name, name)])
    }
}

/// Sets the reclaim policy of the volume of a Site's first PVC.
pub fn reclaim(live: &mut SiteFacts, policy: &str) {
    if let Some(Disk::Volume(volume)) = live.claims.first_mut().map(|it| &mut it.disk) {
        volume.value["spec"]["persistentVolumeReclaimPolicy"] = json!(policy);
        volume.precondition.resource_version =
            format!("{policy}-{}", volume.precondition.resource_version);
    }
}

pub fn namespace(site: &str, name: &str) -> k8s_openapi::api::core::v1::Namespace {
    serde_json::from_value(json!({ "metadata": {
        "name": name, "uid": format!("nu-{name}"), "resourceVersion": "1",
        "labels": { (names::LABEL_SITE): site },
    } }))
    .unwrap()
}

pub fn app(namespace: &str, name: &str) -> App {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {
            "name": name, "namespace": namespace, "uid": format!("au-{namespace}-{name}"),
            "resourceVersion": "1", "finalizers": [names::FINALIZER],
        },
        "spec": { "id": format!("app-{namespace}-{name}"), "product": name, "manifests": [{}] },
    }))
    .unwrap()
}

/// A verified Backup of this Site for the request `ru`, kept for 60 days from `at(0)`.
pub fn backup(site: &str, n: usize, extra: Value) -> Backup {
    let mut backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup",
        "metadata": { "name": format!("{site}-{n}"), "uid": format!("bu-{site}-{n}"), "resourceVersion": "1" },
        "spec": {
            "siteRef": { "name": site, "uid": format!("su-{site}"), "id": format!("site-{site}") },
            "purpose": "BeforeDeletion",
            "keepUntilTime": at(60 * 86_400),
        },
        "status": {
            "location": format!("sites/site-{site}/{n}"), "digest": "sha256:content", "objects": 3,
            "conditions": [condition("Succeeded", "True", ""), condition("Verified", "True", "")],
        },
    });
    merge(&mut backup, extra);
    serde_json::from_value(backup).unwrap()
}

pub fn owner(uid: &str) -> OwnerReference {
    let set = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": uid });
    serde_json::from_value(set).unwrap()
}

/// Simulates the deletion of an object that has finalizers.
pub fn terminate(meta: &mut ObjectMeta) {
    meta.deletion_timestamp = serde_json::from_value(json!(at(0))).unwrap();
}

impl Facts {
    pub fn site_mut(&mut self, name: &str) -> &mut SiteFacts {
        self.sites.get_mut(name).unwrap()
    }
}

pub fn condition(type_: &str, status: &str, message: &str) -> Value {
    json!({
        "type": type_, "status": status, "reason": "Verified", "message": message,
        "lastTransitionTime": at(0),
    })
}

/// A request by `rita` for these Sites, which use the Development policy `default`. The guard is
/// enforced.
pub fn facts<S: AsRef<str>>(sites: &[S]) -> Facts {
    let ids: Vec<String> = sites.iter().map(|name| format!("site-{}", name.as_ref())).collect();
    let mut facts = request_for(TargetKind::Site, &ids, json!({}));
    for name in sites {
        add(&mut facts, site(name.as_ref()));
    }
    facts
}

/// A request with this spec in an empty cluster.
pub fn request_for<S: AsRef<str>>(kind: TargetKind, ids: &[S], extra: Value) -> Facts {
    let ids: Vec<&str> = ids.iter().map(AsRef::as_ref).collect();
    let mut request = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest",
        "metadata": {
            "name": "r", "uid": "ru", "resourceVersion": "1", "generation": 1,
            "creationTimestamp": at(0), "finalizers": [names::FINALIZER],
            "annotations": { (names::ANNOTATION_REQUESTED_BY): "rita" },
        },
        "spec": { "target": { "kind": kind, "ids": ids }, "reason": "contract ended" },
    });
    merge(&mut request, extra);
    let policy =
        PolicyFacts { name: "default".to_owned(), uid: Some("pu".to_owned()), spec: development() };
    Facts {
        policies: [("default".to_owned(), policy)].into(),
        guard: GuardState { problems: vec![], fingerprint: "g1".to_owned(), ..Default::default() },
        rolling: RollingFacts { ledger: Ledger::Missing(None), fleet: 1000 },
        ..Facts::of(serde_json::from_value(request).unwrap(), at(0))
    }
}

pub fn add(facts: &mut Facts, site: SiteFacts) {
    let holder = EntityRef {
        kind: TargetKind::Site,
        name: site.site.name_any(),
        namespace: None,
        uid: site.uid(),
    };
    facts.holders.entry(site.site.spec.id.clone()).or_default().push(holder);
    facts.sites.insert(site.site.name_any(), site);
}

pub fn other(name: &str, created: Time, kind: TargetKind, ids: &[&str]) -> OpenRequest {
    OpenRequest {
        name: name.to_owned(),
        uid: format!("uid-{name}"),
        created: Some(created),
        has_plan: true,
        is_ending: false,
        target: Target { kind, ids: ids.iter().map(|id| (*id).to_owned()).collect() },
    }
}

pub fn policy(facts: &mut Facts) -> &mut DeletionPolicySpec {
    &mut facts.policies.get_mut("default").unwrap().spec
}

pub fn production() -> DeletionPolicySpec {
    DeletionPolicySpec { environment: Environment::Production, ..DeletionPolicySpec::built_in() }
}

pub fn annotate(facts: &mut Facts, key: impl Into<String>, value: impl Into<String>) {
    facts.request.annotations_mut().insert(key.into(), value.into());
}

/// Adds the annotation that an approver sets with `kubectl annotate`.
pub fn approve(facts: &mut Facts, user: &str, digest: &str) {
    annotate(
        facts,
        format!("{}{}", names::APPROVAL_PREFIX, user.replace(':', "-")),
        format!("{digest} {user}"),
    );
}

/// Decides and stores the resulting status.
pub fn step(facts: &mut Facts, now: Time) -> Decision {
    facts.api_time = now;
    let decision = decide(facts, now);
    facts.request.status = Some(decision.status.clone());
    decision
}

pub fn plan_digest(facts: &Facts) -> String {
    facts.request.status.as_ref().unwrap().plan.as_ref().unwrap().digest.clone().unwrap()
}

pub fn state(decision: &Decision) -> RequestState {
    decision.status.state.unwrap()
}

pub fn reason(status: &DeletionRequestStatus, type_: ConditionType) -> &str {
    status.conditions.iter().find(|c| c.type_ == type_.as_str()).map_or("", |c| &c.reason)
}

/// A request for which all gates are open at `at(1000)`. Its Sites are backed up and held, Ann and
/// Bob have approved it, and its retention window has elapsed. Tests then remove one requirement.
#[derive(Clone)]
pub struct Gated {
    pub facts: Facts,
    pub plan: Plan,
    pub head: PlanHead,
    pub state: RequestState,
    pub approvals: Vec<Approval>,
    pub retention: Option<RetentionWindow>,
    pub now: Time,
}

impl Gated {
    pub fn new<S: AsRef<str>>(sites: &[S]) -> Self {
        let mut facts = facts(sites);
        step(&mut facts, at(0));
        let mut plan = facts.request.status.as_ref().unwrap().plan.clone().unwrap();
        for entity in &mut plan.entities {
            entity.wave = Some(1);
        }
        for (name, live) in &mut facts.sites {
            live.backups = vec![backup(name, 1, json!({}))];
            live.live_digest = Some("sha256:content".to_owned());
            live.archive = ArchiveState::Readable;
            hold(live, "ru", "Held");
            keep(live, "ru");
        }
        facts.api_time = at(1000);
        let mut gated = Self {
            facts,
            head: plan.head.clone().unwrap(),
            plan,
            state: RequestState::Purging,
            approvals: vec![],
            retention: Some(RetentionWindow { start_time: at(100), end_time: at(160) }),
            now: at(1000),
        };
        gated.approved_by(&["ann", "bob"]);
        gated.reserved(sites, 990);
        gated
    }

    /// Gives each of these Sites a rolling limit entry with this time.
    pub fn reserved<S: AsRef<str>>(&mut self, sites: &[S], time: i64) {
        let entry = |site: &S| Entry {
            time: at(time),
            kind: TargetKind::Site,
            entity_uid: format!("su-{}", site.as_ref()),
            request_uid: "ru".to_owned(),
            request: "r".to_owned(),
        };
        let entries = sites.iter().map(entry).collect();
        self.facts.rolling.ledger = Ledger::Read(ledger(1), entries);
    }

    pub fn approved_by(&mut self, people: &[&str]) {
        self.plan.digest = Some(digest(&self.head, &self.plan.entities));
        let digest = self.plan.digest.clone().unwrap();
        let approval = |user: &&str| Approval {
            user: (*user).to_owned(),
            digest: digest.clone(),
            time: at(1),
        };
        self.approvals = people.iter().map(approval).collect();
    }

    pub fn input(&self) -> GateInput<'_> {
        GateInput {
            facts: &self.facts,
            plan: &self.plan,
            head: &self.head,
            state: self.state,
            approvals: &self.approvals,
            remarks: "",
            retention: self.retention.clone(),
            now: self.now,
        }
    }

    pub fn gate(&self, type_: ConditionType) -> Verdict {
        let (_, gate) = GATES.into_iter().find(|(t, _)| *t == type_).unwrap();
        gate(&self.input())
    }

    pub fn live(&mut self, name: &str) -> &mut SiteFacts {
        self.facts.sites.get_mut(name).unwrap()
    }

    pub fn into_facts(self) -> Facts {
        let mut facts = self.facts;
        let mut plan = self.plan;
        plan.head = Some(self.head);
        facts.request.status = Some(DeletionRequestStatus {
            observed_generation: Some(1),
            state: Some(self.state),
            plan: Some(plan),
            approvals: self.approvals,
            retention: self.retention,
            ..Default::default()
        });
        facts
    }
}

/// An alerts configuration for `http://am:9093`, with these extra fields.
pub fn alerts(extra: Value) -> Alerts {
    let mut alerts = json!({ "alertmanager": { "url": "http://am:9093" } });
    merge(&mut alerts, extra);
    serde_json::from_value(alerts).unwrap()
}

pub fn ledger(version: u64) -> ObjectVersion {
    ObjectVersion {
        name: names::LEDGER.into(),
        uid: "lu".into(),
        resource_version: version.to_string(),
    }
}

pub fn hold(live: &mut SiteFacts, request_uid: &str, phase: &str) {
    let status = json!({ "deletion": {
        "requestRef": { "name": "r" }, "requestUid": request_uid, "phase": phase,
    } });
    live.site.status = serde_json::from_value(status).unwrap();
}

/// Retains every volume of a Site, as the hold of this request would.
pub fn keep(live: &mut SiteFacts, request_uid: &str) {
    let site = live.site.name_any();
    for claim in &mut live.claims {
        if let Disk::Volume(volume) = &mut claim.disk {
            while let Some(edit) = volume.keep(&Holder::request(request_uid), &site) {
                edited(volume, &edit);
            }
        }
    }
}

/// A request by `rita` for the App `wiki` of this Site. The App has applied a Deployment and a
/// ConfigMap, and has one orphaned ConfigMap.
pub fn app_facts(site_name: &str, extra: Value) -> Facts {
    let id = format!("app-{site_name}-wiki");
    let mut facts = request_for(TargetKind::App, &[&id], extra);
    let site = site(site_name);
    let mut app = json!(site.apps[0]);
    let object = |api_version: &str, kind: &str, name: &str, uid: String| json!({ "apiVersion": api_version, "kind": kind, "name": name, "uid": uid });
    let mut orphan = object("v1", "ConfigMap", "old", "mu-old".into());
    orphan["orphaned"] = json!(true);
    app["status"] = json!({ "objects": [
        object("v1", "ConfigMap", "wiki", "mu-wiki".into()),
        orphan,
        object("apps/v1", "Deployment", "web", format!("wu-{site_name}-web")),
    ] });
    let holder = EntityRef {
        kind: TargetKind::App,
        name: "wiki".to_owned(),
        namespace: Some(site_name.to_owned()),
        uid: format!("au-{site_name}-wiki"),
    };
    facts.holders.insert(id, vec![holder]);
    let key = (site_name.to_owned(), "wiki".to_owned());
    let app = AppFacts::of(serde_json::from_value(app).unwrap(), site_name.to_owned());
    facts.apps.insert(key, app);
    facts.sites.insert(site_name.to_owned(), site);
    facts
}
