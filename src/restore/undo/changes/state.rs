//! Recognizes what stateful software has recorded about its own data, such as its leader or its
//! position in a log. Pure.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::cluster::objects::disks::volumes::{claim_templates, is_created_by};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::{
    created_by_us, entries, is_ours, is_record, owns, program,
};
use crate::cluster::objects::routine::changes::{differing_leaves, is_bookkeeping};
use crate::cluster::objects::third_party::Controller;
use crate::cluster::objects::uses::used_by;
use crate::hold::operated::is_among;

/// A StatefulSet, a Deployment or a Pod that has PVCs.
#[derive(Clone)]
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

    pub fn has_data(&self) -> bool {
        !self.claim_templates.is_empty() || self.uses.iter().any(ObjectKey::is_pvc)
    }

    pub fn has_claim(&self, claim: &ObjectKey) -> bool {
        let is_from = |template: &String| is_created_by(&claim.name, template, &self.key.name);
        claim.is_pvc()
            && claim.namespace == self.key.namespace
            && (self.uses.contains(claim) || self.claim_templates.iter().any(is_from))
    }

    /// Whether it reads a Secret, or its operator has generated that.
    pub fn has_password(&self, key: &ObjectKey, secret: &Value) -> bool {
        self.uses.contains(key) || self.tie_to(key, secret) == Some(Tie::Owner)
    }

    /// Returns how an object belongs to it, if it does.
    pub fn tie_to(&self, key: &ObjectKey, object: &Value) -> Option<Tie> {
        let is_related = |owner: &ObjectKey| *owner == self.key || self.owners.contains(owner);
        if self.owners.contains(key) || owners_of(object).iter().any(is_related) {
            return Some(Tie::Owner);
        }
        if is_named_after(key, &self.key.name) {
            return Some(Tie::Name(self.key.name.len()));
        }

        let labels = &object["metadata"]["labels"];
        let shared = self.labels.iter().filter(|(name, value)| labels[name] == **value).count();
        (shared > 0).then_some(Tie::Labels(shared))
    }
}

pub fn is_named_after(object: &ObjectKey, workload: &str) -> bool {
    object.name.strip_prefix(workload).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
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
    // The Pods of a StatefulSet or a Deployment have more labels than their template.
    let mut all = all.to_vec();
    all.retain(|it| it.owners.iter().all(|owner| owner.group != "apps"));

    let best = all.iter().map(|it| it.tie_to(key, object)).max().flatten();
    all.iter().copied().filter(|it| it.tie_to(key, object) == best).collect()
}

/// Whether another workload, which may have no PVC, fits the object's name better than the `closest` ones do.
pub fn is_anothers<'a>(
    key: &ObjectKey,
    object: &Value,
    closest: &[&Workload],
    mut names: impl Iterator<Item = &'a String>,
) -> bool {
    let tie = closest.first().and_then(|it| it.tie_to(key, object));
    names.any(|name| is_named_after(key, name) && Some(Tie::Name(name.len())) > tie)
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

        !self.is_configuration()
            && writers.any(|writer| self.is_software(writer, |it| has_written(writer, it)))
    }

    /// Returns the field managers whose values go back with the volumes. `earlier` is the object
    /// that fits those, or null if there was none.
    pub fn recorders(&self) -> Vec<String> {
        // Many objects share a label, so that needs more evidence.
        let is_close = self
            .workloads
            .iter()
            .any(|it| it.tie_to(self.key, self.current) > Some(Tie::Labels(usize::MAX)));
        if self.is_configuration() || !self.is_writable && !is_close {
            return vec![];
        }

        let versions = [self.earlier, self.current];
        let fields = versions.map(|it| differing_leaves(it, &Value::Null)).concat();
        let is_recorder = |writer: &String| {
            // A restore does not keep the field managers of most objects.
            let may_have_written =
                |it: &Value| has_written(writer, it) || it.is_null() || created_by_us(it, "");
            let has_field = |field: &Vec<String>| {
                is_recorded_by(std::slice::from_ref(writer), self.earlier, self.current, field)
            };
            self.is_software(writer, may_have_written) && fields.iter().any(has_field)
        };
        let writers = versions.into_iter().flat_map(entries).filter_map(program).map(str::to_owned);
        BTreeSet::from_iter(writers).into_iter().filter(is_recorder).collect()
    }

    /// What its Pods are started with is configuration, whoever writes it. So is any Secret, because
    /// nothing tells its rotation from state.
    fn is_configuration(&self) -> bool {
        self.key.group == "apps"
            || self.key.is("", "Secret")
            || self.workloads.iter().any(|it| it.uses.contains(self.key))
    }

    fn is_software(&self, writer: &str, has_written: impl Fn(&Value) -> bool) -> bool {
        let managed =
            || self.workloads.iter().filter(|it| it.managers.iter().any(|of| of == writer));
        let is_deployer = managed().any(|it| it.owners.is_empty() && it.key.kind != "Pod");
        let runs_it = managed().any(|it| !it.owners.is_empty());

        // The accident may have taken the permission.
        let maintains_it =
            has_written(self.earlier) && (self.is_writable || is_record(self.earlier));
        has_written(self.current) && !is_deployer && (runs_it || maintains_it)
    }
}

fn has_written(writer: &str, object: &Value) -> bool {
    entries(object).any(|entry| program(entry) == Some(writer))
}

/// Whether [`Facts::recorders`] can find any for this object.
pub fn may_be_recorded(live: &Value) -> bool {
    entries(live).any(|entry| program(entry).is_some() || is_ours(entry))
}

/// Whether a field goes back with the volumes, given the [`Facts::recorders`]. Labels stay, because the
/// software finds its objects by them. Addresses may belong to other Pods by now.
pub fn is_recorded_by(writers: &[String], earlier: &Value, live: &Value, field: &[String]) -> bool {
    let is_content = is_among(field, &["metadata.annotations", "data", "binaryData"])
        && !field.iter().any(|it| is_bookkeeping(it));
    if !is_content || writers.is_empty() || earlier.is_null() && !is_record(live) {
        return false;
    }

    let owners = |object| {
        Vec::from_iter(entries(object).filter(|entry| owns(entry, field) && !is_ours(entry)))
    };
    match [live, earlier].map(owners).iter().find(|owners| !owners.is_empty()) {
        Some(owners) => {
            owners.iter().any(|entry| writers.iter().any(|it| program(entry) == Some(it)))
        }
        None => is_record(live) && (earlier.is_null() || is_record(earlier)),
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
