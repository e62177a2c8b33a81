//! Validates an App's manifests and converts them to the objects to apply. Pure functions.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use serde_json::{Value, json};

use super::object::short_digest;
use crate::cluster::client::depth::{MAX_DEPTH, TOO_DEEP, is_deeper};
use crate::cluster::objects::discovery::Kind;
use crate::kinds::format::{MAX_NAME_BYTES, displayed};
use crate::kinds::{App, AppliedObject, ManifestFailure, Reason, names};

const MAX_MESSAGE_BYTES: usize = 2000;

#[derive(Clone, Debug, PartialEq)]
pub struct ToApply {
    /// The index in `spec.manifests`.
    pub index: usize,
    /// `apiVersion/kind`, the key in the facts' `kinds`.
    pub kind_key: String,
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub object: Value,
    pub digest: String,
}

impl ToApply {
    pub fn failure(&self, reason: Reason, message: impl Into<String>) -> ManifestFailure {
        failure(self.index, &self.kind, &self.name, reason, message)
    }

    pub fn recorded(&self, app: &App) -> Option<AppliedObject> {
        let matches = |o: &&AppliedObject| {
            (&o.api_version, &o.kind, &o.name) == (&self.api_version, &self.kind, &self.name)
        };
        app.status.as_ref()?.objects.iter().find(matches).cloned()
    }

    /// Returns the position in the apply order. A RoleBinding needs its Role, and workloads need
    /// everything else.
    pub fn rank(&self) -> u8 {
        let group = self.api_version.split_once('/').map_or("", |(group, _)| group);
        match (group, self.kind.as_str()) {
            (_, "RoleBinding") => 1,
            ("apps" | "batch", _) | ("", "Pod" | "ReplicationController") => 2,
            // Treat custom resources like workloads, because their controllers may start Pods.
            (group, _) if group.contains('.') && !group.ends_with(".k8s.io") => 2,
            _ => 0,
        }
    }
}

pub fn failure(
    index: usize,
    kind: &str,
    name: &str,
    reason: Reason,
    message: impl Into<String>,
) -> ManifestFailure {
    ManifestFailure {
        index: index.try_into().unwrap_or(i64::MAX),
        kind: displayed(kind, MAX_NAME_BYTES),
        name: displayed(name, MAX_NAME_BYTES),
        reason: reason.to_string(),
        message: displayed(&message.into(), MAX_MESSAGE_BYTES),
    }
}

/// Returns the objects of the valid manifests, and the failures of the invalid ones.
pub fn objects(app: &App, kinds: &BTreeMap<String, Kind>) -> (Vec<ToApply>, Vec<ManifestFailure>) {
    let (mut valid, mut failures) = (vec![], vec![]);
    let mut seen = BTreeSet::new();
    for (index, manifest) in app.spec.manifests.iter().enumerate() {
        match object(app, kinds, index, manifest, &mut seen) {
            Ok(object) => valid.push(object),
            Err(failure) => failures.push(failure),
        }
    }
    (valid, failures)
}

fn object(
    app: &App,
    kinds: &BTreeMap<String, Kind>,
    index: usize,
    manifest: &Value,
    seen: &mut BTreeSet<(String, String, String)>,
) -> Result<ToApply, ManifestFailure> {
    let text = |value: &Value| value.as_str().filter(|s| !s.is_empty()).map(str::to_owned);
    let (version, kind, name) = (
        text(&manifest["apiVersion"]),
        text(&manifest["kind"]),
        text(&manifest["metadata"]["name"]),
    );
    let invalid = |described: String| {
        let (kind, name) = (kind.as_deref().unwrap_or(""), name.as_deref().unwrap_or(""));
        Err(failure(index, kind, name, Reason::InvalidManifest, described))
    };
    let Some(api_version) = &version else { return invalid("apiVersion is missing".into()) };
    let Some(object_kind) = &kind else { return invalid("kind is missing".into()) };
    let Some(object_name) = &name else {
        return invalid(format!("{object_kind} has no metadata.name"));
    };
    let described = format!("{object_kind} {object_name}");
    // The App, its spec and the list add three levels.
    if is_deeper(manifest, MAX_DEPTH - 3) {
        return invalid(format!("{described} {TOO_DEEP}, counted from the App"));
    }
    let group = format!("{}/", names::GROUP);
    if api_version.starts_with(&group) {
        return invalid(format!(
            "{described} is in the API group {}, which an App cannot contain",
            names::GROUP
        ));
    }
    let kind_key = format!("{api_version}/{object_kind}");
    let Some(known) = kinds.get(&kind_key) else {
        return invalid(format!(
            "the cluster does not serve the kind {object_kind} in {api_version}"
        ));
    };
    if !known.namespaced {
        return invalid(format!(
            "{described} is cluster-scoped, but an App can contain only namespaced objects"
        ));
    }
    let namespace = app.namespace().unwrap_or_default();
    if let Some(other) = text(&manifest["metadata"]["namespace"]).filter(|n| *n != namespace) {
        return invalid(format!(
            "{described} is in namespace {other}, but must be in the App's namespace {namespace}"
        ));
    }
    if !(manifest["metadata"]["labels"].is_null() || manifest["metadata"]["labels"].is_object()) {
        return invalid(format!("{described}: metadata.labels must be a map"));
    }
    if !seen.insert((known.resource.group.clone(), object_kind.clone(), object_name.clone())) {
        return invalid(format!("{described} is a duplicate of an earlier manifest"));
    }
    let mut object = manifest.clone();
    object["metadata"]["namespace"] = json!(namespace);
    object["metadata"]["labels"][names::LABEL_APP] = json!(app.name_any());
    let digest = short_digest(&object);
    Ok(ToApply {
        index,
        kind_key,
        api_version: api_version.clone(),
        kind: object_kind.clone(),
        name: object_name.clone(),
        object,
        digest,
    })
}
