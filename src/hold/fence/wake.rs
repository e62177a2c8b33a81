//! Ends the back-off of the controllers whose Pods a fence has refused. They retry after up to
//! 17 minutes, but at once when their object changes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, During, Error, Result};
use crate::hold::read::parse_workload;
use crate::hold::workload::HeldKind;
use crate::kinds::names;

/// The built-in kinds whose controllers create Pods. That of Jobs retries every minute.
const KINDS: [(&str, &str); 3] =
    [("StatefulSet", "statefulsets"), ("ReplicaSet", "replicasets"), ("DaemonSet", "daemonsets")];

/// Returns further objects to touch for these PVCs. `known` are the controllers of the deleted Pods.
pub async fn waiting_for(
    ctx: &Context,
    namespace: &str,
    claims: &BTreeSet<String>,
    known: &BTreeSet<ObjectKey>,
) -> Result<Vec<ObjectKey>> {
    let namespaces = BTreeSet::from([namespace.to_owned()]);
    let claims: Vec<_> = claims
        .iter()
        .map(|name| ObjectKey::new("", "PersistentVolumeClaim", Some(namespace), name))
        .collect();

    let mut all = vec![];
    for (name, plural) in KINDS {
        let waiting = |live: Value| {
            let workload = parse_workload(HeldKind::KeepsRunning, name, &live);
            let waits =
                workload.is_running() && claims.iter().any(|it| workload.uses(&it.claim_name()));
            ObjectKey::of(&live).filter(|_| waits)
        };
        let kind = api_kind("apps/v1", name, plural, true);
        let found = in_namespaces(&ctx.client, &kind, &namespaces, waiting).await;
        all.extend(
            found.map_err(|error| Error::other("list workloads", error))?.into_iter().flatten(),
        );
    }

    // Many operators ignore a change to the annotations of their resource, but watch its PVCs.
    if known.iter().any(|it| can_be_marked(&it.group)) {
        all.extend(claims);
    }
    Ok(all)
}

/// Adds an annotation, and removes it again.
pub async fn touch(ctx: &Context, key: &ObjectKey) -> Result<()> {
    let Some(kind) = ctx.kind_of(key).await? else { return Ok(()) };
    let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);

    for value in [json!(ctx.now()), Value::Null] {
        let to = http::Request::patch(format!("{path}?fieldManager={}", names::HOLD_MANAGER));
        let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_WOKEN): value } } });
        match request::send::<Value>(
            &ctx.client,
            to,
            "application/merge-patch+json",
            patch.to_string(),
        )
        .await
        {
            // The controller will still retry by itself, so a refusal must not hold up the operation.
            Err(kube::Error::Api(status))
                if status.code < 429 || status.message.contains("webhook") =>
            {
                tracing::info!(%key, "cannot end the back-off of a controller: {}", status.message);
                break;
            }
            result => drop(result.during(format!("annotate {key}"))?),
        }
    }
    Ok(())
}
