//! A custom resource together with its Pods, workloads and PVCs. Pure.

use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::members::is_labelled_primary;
use crate::cluster::objects::disks::users::mounted_by;
use crate::cluster::objects::disks::volumes::{claim_templates, is_created_by, split_claim};
use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::readiness;
use crate::cluster::objects::third_party::{Pods, Roles, Setting, rules_of};
use crate::hold::marks::Marked;
use crate::hold::read::{owner_uids, version_of};
use crate::hold::workload::EditWithEvent;

/// How long an operator may take to stop its Pods, before Reprieve deletes them behind a fence.
pub const SHUTDOWN_SECONDS: i64 = 300;

#[derive(Clone, Debug)]
pub struct Operated {
    pub key: ObjectKey,
    /// The URL path of its kind in its namespace.
    pub collection: String,
    pub live: Value,
    /// The objects that it owns, directly or not.
    pub dependents: Vec<Dependent>,
}

#[derive(Clone, Debug)]
pub struct Dependent {
    pub kind: &'static str,
    pub version: ObjectVersion,
    pub owners: Vec<String>,
    pub is_deleting: bool,
    /// The names of the PVCs that its Pods mount.
    pub mounts: Vec<String>,
    claim_templates: Vec<String>,
    /// Whether it is a Pod that runs for ever.
    is_server: bool,
    pub is_primary: bool,
    /// Whether it is a StatefulSet that starts each Pod only once the one before is ready.
    pub is_ordered: bool,
    waiting_for: Option<String>,
}

impl Dependent {
    pub fn is_ready_server(&self) -> bool {
        self.is_server && self.waiting_for.is_none()
    }

    pub fn of(kind: &'static str, live: &Value) -> Self {
        Self {
            kind,
            version: version_of(&live["metadata"]),
            owners: owner_uids(live),
            is_deleting: !live["metadata"]["deletionTimestamp"].is_null(),
            mounts: mounted_by(live).map(str::to_owned).collect(),
            claim_templates: claim_templates(live),
            is_primary: is_labelled_primary(live),
            is_ordered: live["spec"]["podManagementPolicy"] == "OrderedReady",
            is_server: kind == "Pod" && live["spec"]["restartPolicy"] == "Always",
            waiting_for: readiness(live).waiting_for().map(str::to_owned),
        }
    }
}

impl Operated {
    pub fn uid(&self) -> &str {
        self.live["metadata"]["uid"].as_str().unwrap_or_default()
    }

    /// Returns the names of the PVCs that it owns.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let claims = self.dependents.iter().filter(|it| it.kind == "PersistentVolumeClaim");
        claims.map(|claim| claim.version.name.as_str())
    }

    /// Whether it owns or mounts the PVC `namespace/name`.
    pub fn uses(&self, claim: &str) -> bool {
        let (namespace, name) = split_claim(claim);
        let mounts = |it: &Dependent| {
            it.mounts.iter().any(|mounted| mounted == name)
                || it
                    .claim_templates
                    .iter()
                    .any(|template| is_created_by(name, template, &it.version.name))
        };
        self.key.namespace.as_deref() == Some(namespace)
            && (self.claims().any(|owned| owned == name) || self.dependents.iter().any(mounts))
    }

    pub fn owns(&self, uid: &str) -> bool {
        self.dependents.iter().any(|it| it.version.uid == uid)
    }

    /// Returns the primary of a replicated database.
    pub fn primary(&self) -> Option<String> {
        Roles::of(&self.key, &self.live["status"])?.primary
    }

    pub fn marked(&self) -> Marked<'_> {
        Marked { collection: &self.collection, live: &self.live }
    }

    /// Returns the edit that starts it again, if this holder has stopped or paused it.
    pub(crate) fn restart(&self, holder: &Holder) -> Option<EditWithEvent> {
        let rules = rules_of(&self.key);
        let paths: Vec<_> = rules.stop.into_iter().chain(rules.pause).map(Setting::path).collect();
        self.marked().release(&paths, holder)
    }

    /// Whether its operator is asked to run no Pods.
    pub fn is_stopped(&self) -> bool {
        rules_of(&self.key).stop.is_some_and(|stop| stop.is_set_on(&self.live))
    }

    /// Returns why it does not serve. Only its Pods count, because a restore may have written its status.
    pub fn waiting_for(&self) -> Option<String> {
        let wanted = match rules_of(&self.key).pods.filter(|_| !self.is_stopped())? {
            Pods::AtLeastOne => 1,
            Pods::Field(field) => self.live["spec"][field].as_u64().unwrap_or(1),
        };
        let pods = || self.dependents.iter().filter(|it| it.is_server && !it.is_deleting);
        let ready = pods().filter(|pod| pod.waiting_for.is_none()).count() as u64;
        if ready >= wanted {
            return None;
        }

        let cause = pods().find_map(|pod| {
            Some(format!("Pod {}: {}", pod.version.name, pod.waiting_for.as_ref()?))
        });
        let cause = cause.as_deref().unwrap_or("see its events and the log of its operator");
        Some(format!("{ready} of {wanted} Pods are ready; {cause}"))
    }
}
