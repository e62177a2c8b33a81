//! Says who has written an object, and who would write it again. Pure.

use serde_json::Value;

use super::canonical::differing_fields;
use crate::cluster::objects::owners;
use crate::kinds::{Time, names};

pub fn entries(object: &Value) -> impl Iterator<Item = &Value> {
    object["metadata"]["managedFields"].as_array().into_iter().flatten()
}

/// Whether two entries have the same identity, so that an object cannot have both.
pub fn is_same_writer(one: &Value, other: &Value) -> bool {
    ["manager", "operation", "subresource"].iter().all(|it| one[it] == other[it])
}

/// Returns the merge patch that gives the `live` object these entries, unless it has them. No patch
/// can remove the last entry, because the API server ignores an empty list.
pub fn entries_patch(live: &Value, all: Vec<Value>) -> Option<Value> {
    let has_changed = !all.is_empty() && !entries(live).eq(&all);
    has_changed.then(|| serde_json::json!({ "metadata": { "managedFields": all } }))
}

/// Returns the manager of an entry, if it is likely to apply its manifest again by itself. That
/// is Argo CD, or any server-side apply that is not known to be a command or Reprieve's own.
pub fn syncing(entry: &Value) -> Option<&str> {
    const COMMANDS: [&str; 4] = ["kubectl", "helm", "Terraform", names::APP_MANAGER];
    entry["manager"].as_str().filter(|manager| {
        manager.starts_with("argocd")
            || entry["operation"] == "Apply" && !COMMANDS.contains(manager)
    })
}

/// Returns the manager of an entry, unless that is a known command, a deployment tool or Kubernetes.
pub fn program(entry: &Value) -> Option<&str> {
    entry["manager"].as_str().filter(|it| entry["subresource"].is_null() && is_program(it))
}

/// What the name of a field manager says about its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// A tool that people run.
    Command,
    /// The default name of an HTTP client, which a person's script has as well as a controller.
    Library,
    /// Kubernetes, a GitOps tool or Reprieve.
    Platform,
    Program,
}

impl Writer {
    fn named(manager: &str) -> Self {
        const COMMANDS: [&str; 5] = ["helm", "k9s", "HashiCorp", "Terraform", "pulumi-kubernetes"];
        const LIBRARIES: [&str; 10] = [
            "Mozilla",
            "node-fetch",
            "curl",
            "Wget",
            "OpenAPI-Generator",
            "Swagger-Codegen",
            "python-requests",
            "okhttp",
            "Java",
            "Go-http-client",
        ];
        const PLATFORM: [&str; 7] = [
            "kube-",
            "helm",
            "argocd",
            "kustomize-controller",
            "Terraform",
            "before-first-apply",
            names::FIELD_MANAGER,
        ];

        if manager.starts_with("kubectl") || COMMANDS.contains(&manager) {
            Self::Command
        } else if LIBRARIES.contains(&manager) {
            Self::Library
        } else if PLATFORM.iter().any(|it| manager.starts_with(it)) {
            Self::Platform
        } else {
            Self::Program
        }
    }
}

/// Whether this may be stateful software, whose records an undo must keep.
pub fn is_program(manager: &str) -> bool {
    matches!(Writer::named(manager), Writer::Program | Writer::Library)
}

/// Whether this may be a person, whose object a restore must not replace.
pub fn may_be_person(manager: &str) -> bool {
    matches!(Writer::named(manager), Writer::Command | Writer::Library)
}

/// Whether a person has written an object since any restore. Helm does not count, because it generates values.
pub fn is_by_hand(object: &Value) -> bool {
    let own = entries(object).filter(|it| it["subresource"].is_null() && !was_restored(it));
    own.filter_map(|it| it["manager"].as_str())
        .any(|it| may_be_person(it) && !it.starts_with("helm"))
}

/// Returns the entry of the operator's own writes.
pub fn own_entry(object: &Value) -> Option<&Value> {
    entries(object).find(|it| it["manager"] == names::FIELD_MANAGER && it["subresource"].is_null())
}

/// Whether a `managedFields` entry comes from the operator's create request.
pub fn is_ours(entry: &Value) -> bool {
    entry["manager"] == names::FIELD_MANAGER
        && entry["operation"] == "Update"
        && entry["subresource"].is_null()
}

/// Whether a restore wrote this `managedFields` entry. See `restore/archive/transform.rs`.
pub fn was_restored(entry: &Value) -> bool {
    entry["time"].is_null() && entry["subresource"].is_null()
}

/// Whether the operator created the object at or after `since`, so that any difference arose later.
/// `since` is an RFC 3339 time in UTC, as the API server writes it.
pub fn created_by_us(live: &Value, since: &str) -> bool {
    let created = live["metadata"]["creationTimestamp"].as_str().unwrap_or_default();
    created >= since && entries(live).any(|entry| is_ours(entry) || was_restored(entry))
}

pub fn owns(entry: &Value, field: &[String]) -> bool {
    field.iter().try_fold(&entry["fieldsV1"], |set, name| set.get(format!("f:{name}"))).is_some()
}

/// Returns Helm or the GitOps tool that deploys an object.
pub fn deploying_tool(live: &Value) -> Option<&str> {
    entries(live).filter(|entry| entry["subresource"].is_null()).find_map(|entry| {
        syncing(entry).or(entry["manager"].as_str().filter(|it| it.starts_with("helm")))
    })
}

/// Whether an App or a controller derives this object from another one.
pub fn is_controlled(live: &Value) -> bool {
    let metadata = &live["metadata"];
    live["apiVersion"] != names::API_VERSION
        && (owners::controller(live).is_some()
            || metadata["labels"][names::LABEL_APP].is_string()
            || metadata["annotations"]["cert-manager.io/certificate-name"].is_string())
}

pub fn time_of(entry: &Value) -> Option<Time> {
    serde_json::from_value(entry["time"].clone()).ok()
}

pub fn last_write(object: &Value) -> Option<Time> {
    entries(object).filter(|entry| entry["subresource"] != "status").filter_map(time_of).max()
}

/// Whether the manager of this entry has written since an earlier version.
pub fn has_written_since(entry: &Value, before: &Value) -> bool {
    !entries(before)
        .any(|old| ["manager", "subresource", "time"].iter().all(|it| old[it] == entry[it]))
}

/// Returns the manager of a single write, which was made at `since` or later.
pub fn writer_of<'a>(before: &Value, after: &'a Value, since: Time) -> Option<&'a str> {
    let candidates = || {
        entries(after)
            .filter(|it| it["subresource"] != "status" && it["manager"] != "before-first-apply")
    };
    let renewed =
        candidates().filter(|it| has_written_since(it, before)).max_by_key(|it| time_of(it));

    // The times have whole seconds, and scaling leaves none.
    let repeated = || {
        let fields = differing_fields(before, after);
        let mut recent =
            candidates().filter(|it| it["subresource"] == "scale" || time_of(it) >= Some(since));
        recent.find(|entry| fields.iter().any(|path| owns(entry, path)))
    };
    renewed.or_else(repeated)?["manager"].as_str()
}

/// Returns the managers that have changed these fields since `before`. Kubernetes does not record
/// who has removed a field.
pub fn writers<'a>(before: &Value, live: &'a Value, fields: &[Vec<String>]) -> Vec<&'a str> {
    let mut owners: Vec<_> =
        entries(live).filter(|entry| fields.iter().any(|path| owns(entry, path))).collect();

    // A list counts as one field, so it can have owners that have changed nothing.
    let has_written = |entry: &&Value| has_written_since(entry, before);
    if owners.iter().any(has_written) {
        owners.retain(has_written);
    }
    owners.iter().filter_map(|entry| entry["manager"].as_str()).collect()
}

/// Nobody deploys an object without content, so its annotations are all that it is for.
pub fn is_record(object: &Value) -> bool {
    matches!(object["kind"].as_str(), Some("ConfigMap" | "Endpoints"))
        && object["data"].is_null()
        && object["binaryData"].is_null()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_both_a_person_and_a_program_only_in_doubt() {
        for (manager, expected) in [
            ("kubectl-edit", (true, false)),
            ("k9s", (true, false)),
            ("pulumi-kubernetes", (true, false)),
            ("helm-controller", (false, false)),
            ("Patroni", (false, true)),
            ("curl", (true, true)),
        ] {
            assert_eq!((may_be_person(manager), is_program(manager)), expected, "{manager}");
        }
    }
}
