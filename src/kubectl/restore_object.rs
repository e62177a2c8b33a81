//! Builds and creates the Restore object, for the commands that use one.

use anyhow::{Context as _, Result, bail};
use kube::ResourceExt as _;
use serde_json::json;

use super::session::Session;
use crate::kinds::format::quoted;
use crate::kinds::{Restore, names};

pub async fn create(session: &Session, restore: serde_json::Value) -> Result<Restore> {
    let mut restore: Restore = serde_json::from_value(restore)?;
    if !restore.spec.dry_run {
        name_requester(session, &mut restore).await;
    }
    session.create(&restore, "create a Restore").await
}

/// The guard cannot set this annotation before Kubernetes 1.36.
pub async fn name_requester(session: &Session, object: &mut impl kube::Resource) {
    if let Ok(user) = session.user().await {
        object.annotations_mut().insert(names::ANNOTATION_REQUESTED_BY.to_owned(), user);
    }
}

/// Converts the values of `--object` to `spec.include`.
pub fn selectors(objects: &[String]) -> Result<Vec<serde_json::Value>> {
    let convert = |object: &String| {
        selector(object).with_context(|| format!("invalid --object {}", quoted(object, 60)))
    };
    objects.iter().map(convert).collect()
}

/// The short names that kubectl accepts for common kinds.
const SHORT_NAMES: [(&str, &str); 8] = [
    ("cm", "ConfigMap"),
    ("deploy", "Deployment"),
    ("ds", "DaemonSet"),
    ("ing", "Ingress"),
    ("pvc", "PersistentVolumeClaim"),
    ("sa", "ServiceAccount"),
    ("sts", "StatefulSet"),
    ("svc", "Service"),
];

/// Converts `Secret`, `secret/payment` or `Deployment.apps/acme/web`.
fn selector(object: &str) -> Result<serde_json::Value> {
    let (kind, namespace, name) = match object.split('/').collect::<Vec<_>>()[..] {
        ref parts if parts.contains(&"") => bail!("expected KIND/NAME, such as Secret/payment"),
        [kind] => (kind, None, None),
        [kind, name] => (kind, None, Some(name)),
        [kind, namespace, name] => (kind, Some(namespace), Some(name)),
        _ => bail!("expected KIND/NAME, such as Secret/payment"),
    };
    let (kind, group) =
        kind.split_once('.').map_or((kind, None), |(kind, group)| (kind, Some(group)));
    let short = SHORT_NAMES.iter().find(|(short, _)| *short == kind && group.is_none());
    let kind = short.map_or(kind, |(_, full)| full);
    Ok(json!({ "kind": kind, "group": group, "namespace": namespace, "name": name }))
}
