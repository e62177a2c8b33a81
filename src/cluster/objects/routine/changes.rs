//! Tells a routine change from a possible accident. The journal does not record a routine change,
//! and an undo does not reverse it. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Lifetime;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::defaults::normalized;
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::{ObjectKey, group_of};

/// An object with more changes than this within [`BUSY_SECONDS`] is not recorded for that long.
pub const MAX_CHANGES: u8 = 12;
pub const BUSY_SECONDS: i64 = 3600;

const REPLICAS: [&str; 2] = ["spec", "replicas"];
/// Parts of the names of annotations that only controllers maintain.
const BOOKKEEPING: [&str; 4] = [
    "heartbeat",
    "control-plane.alpha.kubernetes.io/leader",
    "deprecated.daemonset.template.generation",
    "reprieve.dev/",
];

/// Whether an undo reverts the changes of such an object.
pub fn can_overwrite(key: &ObjectKey) -> bool {
    !key.is_pvc() && !key.is("", "Namespace")
}

pub fn is_bookkeeping(annotation: &str) -> bool {
    BOOKKEEPING.iter().any(|part| annotation.contains(part))
}

/// Whether every change of such an object is routine, as for Helm's history.
pub fn is_always_routine(lifetime: Lifetime) -> bool {
    !matches!(lifetime, Lifetime::Lasting | Lifetime::UntilRenewed)
}

/// A short summary of an object without its routine fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub digest: [u8; 8],
    pub replicas: Option<i64>,
}

impl Content {
    /// Takes a live object or its archived form.
    pub fn of(object: &Value) -> Self {
        let mut form = comparable(object);
        let replicas = form["spec"]["replicas"].as_i64();
        if replicas.is_some() {
            remove(&mut form, &REPLICAS);
        }

        let hash = Sha256::digest(form.to_string());
        let digest = std::array::from_fn(|index| hash[index]);
        Self { digest, replicas }
    }

    /// Whether more than routine changes have led from `earlier` to this state.
    pub fn differs_from(&self, earlier: &Self, is_autoscaled: bool) -> bool {
        self.digest != earlier.digest || self.replicas != earlier.replicas && !is_autoscaled
    }

    /// Whether only the replicas differ.
    pub fn is_scaled_from(&self, earlier: &Self) -> bool {
        self.digest == earlier.digest && self.replicas != earlier.replicas
    }
}

/// Returns the archived form without the fields whose changes are routine.
pub(super) fn comparable(object: &Value) -> Value {
    let mut form = normalized(canonical_form(object.clone()));
    let mut ignored = routine_fields(object);
    ignored.extend([vec!["apiVersion"], vec!["metadata", "ownerReferences"]]);
    ignored.iter().for_each(|path| remove(&mut form, path));
    form
}

/// Identifies a live object and its content. The UID also keeps a reader from guessing a password.
pub fn fingerprint(live: &Value, is_autoscaled: bool) -> String {
    let Content { digest, replicas } = Content::of(live);
    object_digest(&json!([live["metadata"]["uid"], digest, replicas.filter(|_| !is_autoscaled)]))
}

/// Returns an earlier archived form with the routine fields that the object has now.
pub fn with_routine_fields(earlier: &Value, live: &Value, is_autoscaled: bool) -> Value {
    let now = canonical_form(live.clone());
    let sides = [earlier, &now].map(|form| (form, routine_fields(form)));
    let mut kept: Vec<_> = sides.iter().flat_map(|(_, fields)| fields.clone()).collect();
    kept.retain(|path| {
        sides.iter().all(|(form, fields)| fields.contains(path) || get(form, path).is_none())
    });
    kept.extend(is_autoscaled.then(|| REPLICAS.to_vec()));

    let mut result = earlier.clone();
    kept.iter().for_each(|path| copy_field(&now, &mut result, path));
    result
}

/// Gives an object the value that a field has in another one, or removes the field.
pub fn copy_field(from: &Value, to: &mut Value, field: &[impl AsRef<str>]) {
    let path = Vec::from_iter(field.iter().map(AsRef::as_ref));
    match get(from, &path) {
        Some(value) => {
            let patch = path.iter().rfold(value.clone(), |inner, name| json!({ *name: inner }));
            json_patch::merge(to, &patch);
        }
        None => remove(to, &path),
    }
}

/// Returns the paths of the values that differ. A list counts as one value.
pub fn differing_leaves(one: &Value, other: &Value) -> Vec<Vec<String>> {
    if one == other {
        return vec![];
    }
    let maps = [one, other].map(Value::as_object);
    let names: BTreeSet<_> = maps.into_iter().flatten().flat_map(|it| it.keys()).collect();
    if names.is_empty() {
        return vec![vec![]];
    }

    let below = |name: &String| {
        let mut paths = differing_leaves(&one[name], &other[name]);
        paths.iter_mut().for_each(|path| path.insert(0, name.clone()));
        paths
    };
    names.into_iter().flat_map(below).collect()
}

/// The status is not among them, because no archived form has it.
fn routine_fields(object: &Value) -> Vec<Vec<&str>> {
    let mut all = vec![
        vec!["metadata", "finalizers"],
        vec!["spec", "template", "metadata", "annotations", "kubectl.kubernetes.io/restartedAt"],
    ];
    match (group_of(object), object["kind"].as_str()) {
        ("", Some("Service")) if object["spec"]["clusterIP"] != "None" => {
            all.extend([vec!["spec", "clusterIP"], vec!["spec", "clusterIPs"]]);
        }
        ("", Some("Secret")) if is_issued_pull_secret(object) => all.push(vec!["data"]),
        ("", Some("PersistentVolumeClaim")) => all.push(vec!["spec", "volumeName"]),
        _ => {}
    }

    for (name, value) in object["metadata"]["annotations"].as_object().into_iter().flatten() {
        let is_time =
            value.as_str().is_some_and(|it| chrono::DateTime::parse_from_rfc3339(it).is_ok());
        if is_time || is_bookkeeping(name) {
            all.push(vec!["metadata", "annotations", name]);
        }
    }
    all
}

/// OpenShift keeps a ServiceAccount's current token in such a Secret.
fn is_issued_pull_secret(secret: &Value) -> bool {
    let mut annotations = secret["metadata"]["annotations"].as_object().into_iter().flatten();
    secret["type"] == "kubernetes.io/dockercfg"
        && annotations.any(|(name, _)| name.contains("service-account"))
}

fn get<'a>(object: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(object, |inner, name| inner.get(name))
}

/// Also removes the parents that this leaves empty.
fn remove(object: &mut Value, path: &[&str]) {
    let (true, Some(fields), [name, rest @ ..]) =
        (get(object, path).is_some(), object.as_object_mut(), path)
    else {
        return;
    };
    remove(&mut fields[*name], rest);
    if rest.is_empty() || fields[*name] == json!({}) {
        fields.remove(*name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(patches: &[&Value]) -> Value {
        let mut live = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "uid": "1"},
            "spec": {"replicas": 2, "minReadySeconds": 1, "template": {"metadata": {"labels": {"a": "b"}}}},
        });
        patches.iter().for_each(|patch| json_patch::merge(&mut live, patch));
        live
    }

    #[test]
    fn an_undo_reverses_exactly_the_changes_that_are_recorded() {
        let annotated =
            |name: &str, value: &str| json!({"metadata": {"annotations": {name: value}}});
        let restart = annotated("kubectl.kubernetes.io/restartedAt", "now");
        let before = deployment(&[]);
        let accident = json!({"spec": {"minReadySeconds": 9}});

        for (change, is_routine) in [
            (json!({"status": {"replicas": 1}}), true),
            (json!({"metadata": {"finalizers": ["example.com/x"]}}), true),
            (annotated("example.com/synced", "2026-11-20T07:00:00Z"), true),
            (annotated("example.com/heartbeat", "17"), true),
            (json!({"spec": {"template": restart}}), true),
            (json!({"spec": {"replicas": 5}}), true),
            (json!({"spec": {"replicas": 0}}), false),
            (annotated("example.com/owner", "bob"), false),
            (json!({"spec": {"template": "no object"}}), false),
        ] {
            let after = deployment(&[&change]);
            let is_autoscaled = after["spec"]["replicas"] == 5;
            assert_eq!(
                Content::of(&after).differs_from(&Content::of(&before), is_autoscaled),
                !is_routine,
                "{change}"
            );

            let damaged = deployment(&[&change, &accident]);
            let undone =
                with_routine_fields(&canonical_form(before.clone()), &damaged, is_autoscaled);
            let expected = if is_routine { after } else { before.clone() };
            assert_eq!(undone, canonical_form(expected), "{change}");
        }
    }
}
