//! Finds the revisions of archived workloads that had Pods. During a rollout, a workload created
//! from its spec alone would run an unreleased revision, or nothing. Pure.
//!
//! | Workload | How its rollout state is restored |
//! |---|---|
//! | Deployment that is paused or in a rollout | Its ReplicaSets that had Pods are created first, and it adopts them |
//! | StatefulSet or DaemonSet with Pods of an older revision | [`InitialRevision`] |
//! | Custom controller of ReplicaSets | Its ReplicaSets that had Pods are created |

use std::collections::HashMap;

use serde_json::Value;

use super::item::{Digest, InitialRevision, Item, digest};
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::{ObjectKey, group_of};
use crate::cluster::objects::owners;
use crate::store::RawEntry;

const HASH: &str = "controller-revision-hash";

#[derive(Debug)]
struct ReplicaSet {
    key: ObjectKey,
    item: Item,
    template: Digest,
}

/// The name and revision of a Pod.
type Pod = (String, String);

/// The derived objects seen so far, by controlling workload.
#[derive(Debug, Default)]
pub struct Revisions {
    sets: HashMap<ObjectKey, Vec<ReplicaSet>>,
    pods: HashMap<ObjectKey, Vec<Pod>>,
    /// The number and name of the newest revision.
    newest: HashMap<ObjectKey, (i64, String)>,
}

fn controller(object: &Value, namespace: Option<&str>) -> Option<ObjectKey> {
    let owner = owners::controller(object)?;
    let (kind, name) = (owner["kind"].as_str()?, owner["name"].as_str()?);
    Some(ObjectKey::new(group_of(owner), kind, namespace, name))
}

/// Computes the digest of a Pod template, ignoring the fields that a Deployment adds in its
/// ReplicaSets.
fn template(object: &Value) -> Digest {
    let mut template = object["spec"]["template"].clone();
    if let Some(metadata) = template["metadata"].as_object_mut() {
        metadata.remove("creationTimestamp");
        if let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) {
            labels.remove("pod-template-hash");
        }
    }
    digest(&object_digest(&template))
}

impl Revisions {
    /// Records a derived Pod, ReplicaSet or ControllerRevision.
    pub fn record(&mut self, entry: &RawEntry, site: &str) {
        let key = &entry.key;
        let pod = key.is("", "Pod") && entry.object.get().contains(HASH);
        let set = key.is("apps", "ReplicaSet");
        if !(pod || set || key.is("apps", "ControllerRevision")) {
            return;
        }
        let object = entry.object();
        let Some(owner) = controller(&object, key.namespace.as_deref()) else { return };
        if set {
            if object["spec"]["replicas"].as_i64().unwrap_or(1) > 0 {
                let mut item = Item::of(entry, site, &[]);
                item.api_version = entry.api_version().into();
                let set = ReplicaSet { key: key.clone(), item, template: template(&object) };
                self.sets.entry(owner).or_default().push(set);
            }
        } else if pod {
            let hash = object["metadata"]["labels"][HASH].as_str().unwrap_or_default();
            // StatefulSet Pods carry the full revision name. DaemonSet Pods carry only its suffix.
            let revision = match hash.starts_with(&format!("{}-", owner.name)) {
                true => hash.to_owned(),
                false => format!("{}-{hash}", owner.name),
            };
            self.pods.entry(owner).or_default().push((key.name.clone(), revision));
        } else {
            let number = object["revision"].as_i64().unwrap_or_default();
            let newest = self.newest.entry(owner).or_default();
            if number > newest.0 {
                *newest = (number, key.name.clone());
            }
        }
    }

    /// Returns the ReplicaSets that a Deployment needs to resume its rollout. Empty if it can
    /// create its own.
    pub fn replica_sets_of(&mut self, key: &ObjectKey, object: &Value) -> Vec<(ObjectKey, Item)> {
        let sets = self.sets.remove(key).unwrap_or_default();
        let own = template(object);
        let settled = object["spec"]["paused"] != true
            && sets.len() <= 1
            && sets.iter().all(|set| set.template == own);
        let sets = if settled { vec![] } else { sets };
        sets.into_iter().map(|set| (set.key, set.item)).collect()
    }

    /// Returns the first phase of a StatefulSet or DaemonSet, or `None` if it can be created from
    /// its spec.
    pub fn initial_revision(&mut self, key: &ObjectKey, object: &Value) -> Option<InitialRevision> {
        let (pods, (_, newest)) = (self.pods.remove(key)?, self.newest.remove(key)?);
        let mut old: HashMap<&str, usize> = HashMap::new();
        for (_, revision) in pods.iter().filter(|(_, revision)| *revision != newest) {
            *old.entry(revision).or_default() += 1;
        }
        let most_common =
            old.into_iter().max_by_key(|(name, pods)| (*pods, std::cmp::Reverse(*name)));
        let (revision, _) = most_common?;
        let start = object["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
        let ordinal = |name: &str| -> Option<i64> {
            name.strip_prefix(key.name.as_str())?.strip_prefix('-')?.parse().ok()
        };
        let is_set = key.kind == "StatefulSet";
        let of = pods.iter().filter(|(_, of)| of == revision);
        let last = of.filter_map(|(name, _)| ordinal(name)).max().filter(|_| is_set);
        let mut others: Vec<String> = pods
            .iter()
            .filter(|(name, of)| {
                of != revision && last.is_none_or(|last| ordinal(name).is_some_and(|n| n < last))
            })
            .map(|(name, _)| name.clone())
            .collect();
        others.sort();
        Some(InitialRevision {
            revision: ObjectKey::new(
                "apps",
                "ControllerRevision",
                key.namespace.as_deref(),
                revision,
            ),
            replicas: last.map(|last| last + 1 - start),
            mismatched_pods: others,
        })
    }

    /// Returns the ReplicaSets whose controller is not a Deployment.
    pub fn remaining_replica_sets(self) -> Vec<(ObjectKey, Item)> {
        let others = self.sets.into_iter().filter(|(owner, _)| !owner.is("apps", "Deployment"));
        others.flat_map(|(_, sets)| sets).map(|set| (set.key, set.item)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::fixtures;
    use serde_json::json;

    fn derived(object: &Value) -> RawEntry {
        RawEntry { derived: true, ..fixtures::entry(object) }
    }

    fn owned(api_version: &str, kind: &str, name: &str, owner: (&str, &str), rest: Value) -> Value {
        let mut object = rest;
        object["apiVersion"] = json!(api_version);
        object["kind"] = json!(kind);
        object["metadata"]["name"] = json!(name);
        object["metadata"]["namespace"] = json!("acme");
        let (of, owner) = owner;
        object["metadata"]["ownerReferences"] = json!([{"apiVersion": of.split_once(' ').unwrap().0, "kind": of.split_once(' ').unwrap().1, "name": owner, "controller": true}]);
        object
    }

    fn set(name: &str, replicas: i64, image: &str, of: &str) -> Value {
        let template = json!({"metadata": {"labels": {"app": "web", "pod-template-hash": name}}, "spec": {"image": image}});
        let spec = json!({"spec": {"replicas": replicas, "template": template}});
        owned("apps/v1", "ReplicaSet", name, (of, "web"), spec)
    }

    fn deployment(image: &str, paused: bool) -> Value {
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"image": image}});
        json!({"spec": {"paused": paused, "template": template}})
    }

    #[test]
    fn keeps_the_replica_sets_of_an_unfinished_rollout() {
        let of = "apps/v1 Deployment";
        let (old, new, gone) =
            (set("old", 3, "1", of), set("new", 1, "2", of), set("gone", 0, "0", of));
        let rows = [
            ("rollout complete", vec![&gone, &new], deployment("2", false), vec![]),
            ("rollout in progress", vec![&old, &new], deployment("2", false), vec!["new", "old"]),
            ("rollout stuck before the first Pod", vec![&old], deployment("2", false), vec!["old"]),
            ("paused", vec![&new], deployment("2", true), vec!["new"]),
            ("paused with a new template", vec![&old], deployment("2", true), vec!["old"]),
            ("no Pods", vec![&gone], deployment("2", false), vec![]),
        ];
        let key: ObjectKey = "Deployment.apps/acme/web".parse().unwrap();
        for (what, seen, object, expected) in rows {
            let mut revisions = Revisions::default();
            seen.iter().for_each(|set| revisions.record(&derived(set), "acme"));
            let needed = revisions.replica_sets_of(&key, &object);
            let mut names: Vec<&str> = needed.iter().map(|(key, _)| &*key.name).collect();
            names.sort_unstable();
            assert_eq!(names, expected, "{what}");
        }
        let mut revisions = Revisions::default();
        revisions.record(&derived(&set("stable", 3, "1", "argoproj.io/v1alpha1 Rollout")), "acme");
        assert_eq!(revisions.remaining_replica_sets().len(), 1);
    }

    #[test]
    fn a_stateful_set_starts_with_the_serving_revision() {
        let of = "apps/v1 StatefulSet";
        let pod = |n: i64, revision: &str| {
            let labels = json!({"metadata": {"labels": {(HASH): revision}}});
            owned("v1", "Pod", &format!("db-{n}"), (of, "db"), labels)
        };
        let revision = |name: &str, n: i64| {
            owned("apps/v1", "ControllerRevision", name, (of, "db"), json!({ "revision": n }))
        };
        let first = |pods: &[&str]| {
            let mut revisions = Revisions::default();
            for (n, of) in pods.iter().enumerate() {
                revisions.record(&derived(&pod(i64::try_from(n).unwrap(), of)), "acme");
            }
            for (name, n) in [("db-old", 1), ("db-new", 2)] {
                revisions.record(&derived(&revision(name, n)), "acme");
            }
            let key = "StatefulSet.apps/acme/db".parse().unwrap();
            revisions.initial_revision(&key, &json!({}))
        };
        assert_eq!(first(&["db-new", "db-new"]), None);
        assert_eq!(first(&[]), None);
        let canary = first(&["db-old", "db-old", "db-new"]).unwrap();
        assert_eq!(canary.revision.name, "db-old");
        assert_eq!((canary.replicas, canary.mismatched_pods.len()), (Some(2), 0));
        // The middle Pod was replaced manually.
        let mixed = first(&["db-old", "db-new", "db-old"]).unwrap();
        assert_eq!((mixed.replicas, mixed.mismatched_pods), (Some(3), vec!["db-1".to_owned()]));
    }

    #[test]
    fn resolves_the_revision_suffix_of_daemon_set_pods() {
        let of = ("apps/v1 DaemonSet", "log");
        let mut revisions = Revisions::default();
        let labels = json!({"metadata": {"labels": {(HASH): "old"}}});
        revisions.record(&derived(&owned("v1", "Pod", "log-x1", of, labels)), "acme");
        let newest = owned("apps/v1", "ControllerRevision", "log-new", of, json!({"revision": 2}));
        revisions.record(&derived(&newest), "acme");
        let key = "DaemonSet.apps/acme/log".parse().unwrap();
        let first = revisions.initial_revision(&key, &json!({})).unwrap();
        assert_eq!((first.revision.name.as_str(), first.replicas), ("log-old", None));
    }
}
