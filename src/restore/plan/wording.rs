//! Words the steps of a plan. It names fields, and never their values. Pure.

use std::hash::{BuildHasher, RandomState};

use serde_json::{Value, json};

use super::reads::Refusal;
use crate::cluster::objects::canonical::{canonical_form, differing_fields};
use crate::cluster::objects::defaults::normalized;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::writers;
use crate::cluster::objects::routine::changes::with_routine_fields;
use crate::cluster::objects::routine::fields::parts;
use crate::kinds::format::{listed, shell_word};
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::job::{Job, failure};
use crate::restore::removal::is_removable_kind;
use crate::store::RawEntry;

const FIELDS_SHOWN: usize = 8;
pub const RETURNS_EMPTY: &str = "comes back without its content, if its controller has deleted that. If so, get it from \
    its provider, or roll back the volumes of its server. To accept the loss, set acceptDataLoss (--accept-data-loss)";

/// Returns the advice and the command for an object that can only be created anew. It has none for a kind
/// that may stand for data.
pub fn way_past_immutable(
    key: &ObjectKey,
    live: &Value,
    refusal: &Refusal,
) -> Option<(&'static str, String)> {
    let namespace =
        key.namespace.as_ref().filter(|_| refusal.is_invalid && is_removable_kind(key))?;
    let object =
        format!("{} {} -n {namespace}", key.qualified_kind().to_lowercase(), shell_word(&key.name));
    let mut command = format!("kubectl delete {object} --cascade=foreground");

    if live["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete" {
        let retain =
            json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}});
        let observed = format!(
            "kubectl wait {object} --for=jsonpath='{{.status.observedGeneration}}'={}",
            live["metadata"]["generation"].as_i64().unwrap_or(0) + 1
        );
        command = format!("kubectl patch {object} -p '{retain}' && {observed} && {command}");
    }

    let how = match key.group.as_str() {
        "apps" => {
            ". It can only be created anew, which stops its Pods and keeps its PVCs. Repeat this recovery after you have run"
        }
        _ => ". It can only be created anew. Repeat this recovery after you have run",
    };
    Some((how, command))
}

pub fn nothing_to_revert(job: &Job) -> RestoreFailure {
    let why = format!(
        "the named objects match backup {}; choose an earlier one with atTime (--at), from `kubectl reprieve backup ls site/{}`",
        job.backup.name, job.name
    );
    failure(&job.name, None, Reason::NothingToRestore, why)
}

/// Names the fields in which two versions of an object differ.
pub fn changed_fields(old: &Value, new: &Value) -> String {
    let hasher = RandomState::new();
    let [old, new] = [old, new].map(|it| outline(&normalized(it.clone()), &hasher));
    fields(&old, &new)
}

/// Names the fields that an undo would change back, and their field managers.
pub fn describe_change(earlier: &RawEntry, live: &Value, is_autoscaled: bool) -> String {
    let old = with_routine_fields(&earlier.object(), live, is_autoscaled);
    let new = canonical_form(live.clone());
    let before: Value = earlier.live.as_ref().and_then(|it| it.read()).unwrap_or_default();
    let managers = match &writers(&before, live, &differing_fields(&old, &new))[..] {
        [] => "an unknown client".to_owned(),
        known => known.join(" and "),
    };
    format!("{managers} changed {}", changed_fields(&old, &new))
}

pub fn fields(old: &Value, new: &Value) -> String {
    let paths: Vec<String> = differing_fields(old, new).iter().map(|path| path.join(".")).collect();
    if paths.is_empty() { "the order of a list".to_owned() } else { listed(&paths, FIELDS_SHOWN) }
}

/// Replaces each value with a hash. A list of named items, such as containers, becomes a map, so that
/// a path can name the item.
pub fn outline(value: &Value, hasher: &RandomState) -> Value {
    match parts(Some(value)) {
        Some(all) => all.into_iter().map(|(name, it)| (name, outline(it, hasher))).collect(),
        None => json!(hasher.hash_one(value.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fields_and_list_items_but_no_values() {
        let object = |image: &str, key: &str| {
            json!({"data": {"key": key, "same": "x"}, "spec": {"args": [key],
                "containers": [{"name": "web", "image": image}, {"name": "log", "image": "log:1"}]}})
        };
        let changed = changed_fields(&object("web:1", "hunter2"), &object("web:2", "hunter3"));
        assert_eq!(changed, "data.key, spec.args, spec.containers.web.image");
    }
}
