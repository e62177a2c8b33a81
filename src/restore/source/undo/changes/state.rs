//! Recognizes what stateful software has recorded about its own data, such as its leader or its
//! position in a log. Pure.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::cluster::objects::disks::volumes::{claim_templates, is_created_by};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{entries, owns, program};
use crate::cluster::objects::third_party::Controller;
use crate::cluster::objects::uses::used_by;

/// A StatefulSet, a Deployment or a Pod that has PVCs.
pub struct Workload {
    pub key: ObjectKey,
    pub owners: Vec<ObjectKey>,
    pub account: String,
    labels: Map<String, Value>,
    claim_templates: Vec<String>,
    uses: BTreeSet<ObjectKey>,
    /// With an owner, these are its operator or the software in its Pods. Without one, they deploy it.
    managers: Vec<String>,
}

fn owners_of(object: &Value) -> Vec<ObjectKey> {
    let metadata = &object["metadata"];
    let all = metadata["ownerReferences"].as_array().into_iter().flatten();
    all.filter_map(|it| Some(Controller::named_by(it, metadata["namespace"].as_str())?.key))
        .collect()
}

impl Workload {
    pub fn of(live: &Value) -> Option<Self> {
        let pod = live["spec"].get("template").unwrap_or(live);
        let workload = Self {
            key: ObjectKey::of(live)?,
            owners: owners_of(live),
            account: pod["spec"]["serviceAccountName"].as_str().unwrap_or("default").to_owned(),
            labels: pod["metadata"]["labels"].as_object().cloned().unwrap_or_default(),
            claim_templates: claim_templates(live),
            uses: used_by(live),
            managers: entries(live).filter_map(program).map(str::to_owned).collect(),
        };

        let has_claims =
            !workload.claim_templates.is_empty() || workload.uses.iter().any(ObjectKey::is_pvc);
        has_claims.then_some(workload)
    }

    pub fn has_claim(&self, claim: &ObjectKey) -> bool {
        let is_from = |template: &String| is_created_by(&claim.name, template, &self.key.name);
        claim.is_pvc()
            && claim.namespace == self.key.namespace
            && (self.uses.contains(claim) || self.claim_templates.iter().any(is_from))
    }

    /// Returns how an object belongs to it, if it does.
    pub fn tie_to(&self, key: &ObjectKey, object: &Value) -> Option<Tie> {
        let is_related = |owner: &ObjectKey| *owner == self.key || self.owners.contains(owner);
        if self.owners.contains(key) || owners_of(object).iter().any(is_related) {
            return Some(Tie::Owner);
        }
        if key.name.strip_prefix(&self.key.name).is_some_and(|rest| rest.starts_with('-')) {
            return Some(Tie::Name(self.key.name.len()));
        }

        let labels = &object["metadata"]["labels"];
        let shared = self.labels.iter().filter(|(name, value)| labels[name] == **value).count();
        (shared > 0).then_some(Tie::Labels(shared))
    }
}

/// A greater one is closer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tie {
    /// They share this number of labels.
    Labels(usize),
    /// The object's name starts with the workload's, which has this length.
    Name(usize),
    Owner,
}

/// Returns the workloads whose data an object describes. A chart's other workloads share only a part of
/// its name or labels.
pub fn closest<'a>(all: &[&'a Workload], key: &ObjectKey, object: &Value) -> Vec<&'a Workload> {
    let best = all.iter().map(|it| it.tie_to(key, object)).max().flatten();
    all.iter().copied().filter(|it| it.tie_to(key, object) == best).collect()
}

pub struct Facts<'a> {
    pub key: &'a ObjectKey,
    /// The object at the start of the period.
    pub earlier: &'a Value,
    /// The object that fits the data on the volumes.
    pub current: &'a Value,
    /// The workloads that have the object.
    pub workloads: &'a [&'a Workload],
    /// Whether the ServiceAccount of one of them may write it.
    pub is_writable: bool,
}

impl Facts<'_> {
    /// Whether the software itself has written or removed this field.
    pub fn is_state(&self, field: &[String]) -> bool {
        let is_removed = !entries(self.current).any(|entry| owns(entry, field));
        let last = if is_removed { self.earlier } else { self.current };
        let mut writers = entries(last).filter(|entry| owns(entry, field)).filter_map(program);

        // What its Pods are started with is configuration, whoever writes it.
        let is_configuration =
            self.key.group == "apps" || self.workloads.iter().any(|it| it.uses.contains(self.key));
        !is_configuration && writers.any(|writer| self.is_software(writer))
    }

    fn is_software(&self, writer: &str) -> bool {
        let has_written = |object| entries(object).any(|entry| program(entry) == Some(writer));
        let managed =
            || self.workloads.iter().filter(|it| it.managers.iter().any(|of| of == writer));
        let is_deployer = managed().any(|it| it.owners.is_empty() && it.key.kind != "Pod");
        let runs_it = managed().any(|it| !it.owners.is_empty());

        // The accident may have taken the permission, but nobody deploys an object without content.
        let has_content = |object: &Value| {
            ["data", "binaryData", "spec", "rules", "subjects"]
                .iter()
                .any(|it| !object[it].is_null())
        };
        let is_record =
            !has_content(self.earlier) && matches!(&*self.key.kind, "ConfigMap" | "Endpoints");
        let maintains_it = has_written(self.earlier) && (self.is_writable || is_record);

        has_written(self.current) && !is_deployer && (runs_it || maintains_it)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(name: &str, manager: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"leader": "db-0"}, "metadata": {
            "name": name, "namespace": "acme", "labels": {"app": "db"},
            "managedFields": [{"manager": manager, "operation": "Update", "fieldsV1": {"f:data": {"f:leader": {}}}}],
        }})
    }

    #[test]
    fn only_a_writer_that_belongs_to_the_workload_records_state() {
        let mut set = object("db", "pipeline");
        json_patch::merge(
            &mut set,
            &json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
                "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"volumes": [{"configMap": {"name": "settings"}}]}},
            }}),
        );
        let set = Workload::of(&set).unwrap();

        for (name, before, after, is_writable, expected) in [
            ("lock", "elector", "elector", true, true),
            ("lock", "elector", "script", true, false),
            ("lock", "script", "script", false, false),
            ("lock", "pipeline", "pipeline", true, false),
            ("lock", "kubectl-edit", "kubectl-edit", true, false),
            ("settings", "script", "script", true, false),
        ] {
            let [earlier, current] = &[before, after].map(|manager| object(name, manager));
            let key = &ObjectKey::of(current).unwrap();
            let facts = Facts { key, earlier, current, workloads: &[&set], is_writable };
            assert!(set.tie_to(key, current).is_some());
            assert_eq!(
                facts.is_state(&["data".into(), "leader".into()]),
                expected,
                "{name} {before} {after}"
            );
        }
    }
}
