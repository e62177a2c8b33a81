//! Builds and creates the Restore object, for the commands that use one.

use anyhow::{Context as _, Result, bail};
use kube::api::PostParams;
use serde_json::json;

use super::session::{Session, with_operation};
use crate::kinds::Restore;
use crate::kinds::format::quoted;

/// Creates a Restore, unless an older CRD would drop fields that change what it does.
pub async fn create(session: &Session, restore: serde_json::Value) -> Result<Restore> {
    let (restore, operation): (Restore, _) = (serde_json::from_value(restore)?, "create a Restore");
    let safeguards = |it: &Restore| {
        (
            it.spec.data.clone(),
            it.spec.rollback.clone(),
            it.spec.volume.clone(),
            it.spec.dry_run,
            it.spec.revert,
            // `restore all --yes` implies it, and must work with an older operator too.
            it.spec.replace && it.spec.source.store.is_none(),
            it.spec.source.at_time,
            it.spec
                .source
                .recycle_bin
                .as_ref()
                .map(|of| (of.until_time, of.list_bursts, of.timeline, of.remove_added)),
        )
    };
    if safeguards(&restore) != Default::default() {
        let params = PostParams { dry_run: true, ..PostParams::default() };
        let stored =
            with_operation(session.all::<Restore>().create(&params, &restore).await, operation)?;
        if safeguards(&stored) != safeguards(&restore) {
            bail!("the Restore CRD in this cluster is too old for this command. Upgrade Reprieve");
        }
    }
    session.create(&restore, operation).await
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
