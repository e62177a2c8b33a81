//! Decides whether an undo may remove an object that was added. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::is_controlled;
use crate::cluster::objects::transient::is_transient;
use crate::cluster::objects::uses::used_by;
use crate::journal::facts::HELM_RELEASE;
use crate::kinds::names;

/// The kinds of which a backup has everything. Any other may stand for data.
pub fn is_removable_kind(key: &ObjectKey) -> bool {
    let is_listed = matches!(
        (key.group.as_str(), key.kind.as_str()),
        (
            "",
            "ConfigMap" | "LimitRange" | "ResourceQuota" | "Secret" | "Service" | "ServiceAccount"
        ) | ("apps", "DaemonSet" | "Deployment" | "StatefulSet")
            | ("autoscaling", "HorizontalPodAutoscaler")
            | ("batch", "CronJob")
            | ("gateway.networking.k8s.io", "GRPCRoute" | "HTTPRoute")
            | ("networking.k8s.io", "Ingress" | "NetworkPolicy")
            | ("policy", "PodDisruptionBudget")
            | ("rbac.authorization.k8s.io", "Role" | "RoleBinding")
    );
    is_listed && key.name != names::APP_ACCOUNT
}

/// A finalizer deletes something else, and a controller would create the object again.
pub fn is_removable(key: &ObjectKey, live: &Value) -> bool {
    is_removable_kind(key)
        && live["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty)
        && live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] != "Delete"
        && live["type"] != HELM_RELEASE
        && !is_controlled(live)
}

/// An object in the namespace of a removal.
pub struct Neighbour {
    pub key: ObjectKey,
    uid: String,
    owners: Vec<String>,
    pub uses: BTreeSet<ObjectKey>,
    /// Whether its owner would create it again, with nothing lost.
    is_disposable: bool,
}

impl Neighbour {
    pub fn of(live: &Value) -> Option<Self> {
        let key = ObjectKey::of(live)?;
        let metadata = &live["metadata"];
        let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let is_disposable = !key.is_pvc()
            && (is_derived(live) || is_transient(&key, live) && metadata["finalizers"].is_null());
        let is_user = !is_disposable && metadata["deletionTimestamp"].is_null();
        Some(Self {
            uid: metadata["uid"].as_str()?.to_owned(),
            owners: owners.filter_map(|it| Some(it["uid"].as_str()?.to_owned())).collect(),
            uses: if is_user { used_by(live) } else { BTreeSet::new() },
            is_disposable,
            key,
        })
    }
}

/// The objects that each UID owns.
type ByOwner<'a> = BTreeMap<&'a str, Vec<&'a Neighbour>>;

/// Returns the objects among `wanted` that must stay, each with the cause.
pub fn obstacles(wanted: &BTreeSet<ObjectKey>, all: &[Neighbour]) -> BTreeMap<ObjectKey, String> {
    let mut owned_by = ByOwner::new();
    let mut users: BTreeMap<&ObjectKey, Vec<&Neighbour>> = BTreeMap::new();
    for object in all {
        object.owners.iter().for_each(|uid| owned_by.entry(uid).or_default().push(object));
        object.uses.iter().for_each(|used| users.entry(used).or_default().push(object));
    }

    let mut staying = BTreeMap::new();
    loop {
        let stays = |it: &&Neighbour| !wanted.contains(&it.key) || staying.contains_key(&it.key);
        let obstacle = |object: &Neighbour| {
            let owned = dependents(object, &owned_by)
                .into_iter()
                .filter(stays)
                .find(|it| !it.is_disposable);
            let user = users.get(&object.key).into_iter().flatten().copied().find(stays);
            let why = owned
                .map(|it| format!("that would also delete {}", it.key))
                .or(user.map(|it| format!("{} uses it", it.key)));
            Some((object.key.clone(), why?))
        };

        let more = Vec::from_iter(all.iter().filter(|it| !stays(it)).filter_map(obstacle));
        if more.is_empty() {
            return staying;
        }
        staying.extend(more);
    }
}

/// Returns what the garbage collector would delete with an object.
fn dependents<'a>(object: &Neighbour, owned_by: &ByOwner<'a>) -> Vec<&'a Neighbour> {
    let mut found = vec![];
    let mut seen = BTreeSet::from([&object.uid]);
    let mut pending = vec![object];
    while let Some(owner) = pending.pop() {
        let owned = owned_by.get(owner.uid.as_str()).into_iter().flatten().copied();
        for it in owned.filter(|it| seen.insert(&it.uid)) {
            found.push(it);
            pending.push(it);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(version: &str, kind: &str, owner: &str, spec: Value) -> Value {
        let owners =
            (!owner.is_empty()).then(|| json!([{"uid": owner, "kind": owner, "controller": true}]));
        let metadata =
            json!({"name": "a", "namespace": "acme", "uid": kind, "ownerReferences": owners});
        json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
    }

    #[test]
    fn what_owns_data_stays_with_everything_that_it_uses() {
        let reader = json!({"secretRef": {"name": "a"}});
        let objects = [
            object("v1", "Secret", "", json!({})),
            object("apps/v1", "Deployment", "", reader.clone()),
            object("apps/v1", "ReplicaSet", "Deployment", reader.clone()),
            object("v1", "Pod", "ReplicaSet", reader),
            object("v1", "PersistentVolumeClaim", "Pod", json!({})),
        ];
        let all = objects.map(|it| Neighbour::of(&it).unwrap());
        let first = |count: usize| all[..count].iter().map(|it| it.key.clone()).collect();

        assert_eq!(obstacles(&first(2), &all[..4]).len(), 0);
        assert_eq!(obstacles(&first(1), &all[..4]).len(), 1);
        assert_eq!(obstacles(&first(2), &all).len(), 2);
    }

    #[test]
    fn a_stateful_set_that_deletes_its_pvcs_is_not_removable() {
        for (policy, expected) in [("Retain", true), ("Delete", false)] {
            let set = object(
                "apps/v1",
                "StatefulSet",
                "",
                json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": policy}}),
            );
            assert_eq!(is_removable(&ObjectKey::of(&set).unwrap(), &set), expected);
        }
    }
}
