//! Deletes the operator's snapshot objects once nothing needs them.
//!
//! A snapshot is deleted from the storage system only if its content is marked as expired. A backup
//! that is missing from the store is not enough, because the store may be misconfigured. For the snapshots
//! that were part of a backup, `backup::expiry` decides.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::api;
use super::objects::{BEING_DELETED, BOUND_PROTECTION, Owner, is_deletable};
use crate::cluster::objects::disks::snapshot_lists::{content_kind, not_ours, snapshot_kind};
use crate::cluster::objects::disks::snapshots::{API_VERSION, CONTENT, Content, is_reserved_name};
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, During, EventRecord, Result};
use crate::kinds::{Backup, Reason, Restore, names};

/// Other controllers also write to these objects, so conflicts are likely.
const ATTEMPTS: usize = 5;

/// Marks a content as expired. One that has no owner yet gets the Backup with this UID.
pub async fn mark_expired(ctx: &Context, content: &Value, owner: &str) -> Result<Value> {
    let owner = label(content, names::LABEL_SNAPSHOT_FOR).unwrap_or(owner);
    let labels = json!({ (names::LABEL_SNAPSHOT_FOR): owner, (names::LABEL_EXPIRED): "true" });
    untyped::patch(&ctx.client, content, json!({ "metadata": { "labels": labels } })).await
}

/// Cleans up after a Backup or Restore that is ending.
pub async fn after(ctx: &Context, owner: &Owner) -> Result<()> {
    repeat_on_conflict(ctx, Some(owner)).await
}

/// Cleans up after every Backup and Restore that has ended.
pub async fn all(ctx: &Context) -> Result<()> {
    repeat_on_conflict(ctx, None).await
}

/// Returns the handles of the snapshots that are staged for a PVC, which may still be waiting for its Pod.
pub async fn staged_handles(ctx: &Context) -> Result<BTreeSet<String>> {
    let all = api::list(&ctx.client, content_kind(), &staged(names::LABEL_SNAPSHOT_FOR)).await?;
    Ok(all.iter().flatten().filter_map(|content| Content::of(content).handle).collect())
}

/// Lists the contents of expired backups, each with the ID of its Site.
pub async fn of_expired_backups(ctx: &Context) -> Result<Vec<(String, Value)>> {
    let labels = format!("{},{}", names::LABEL_SNAPSHOT_FOR, names::LABEL_EXPIRED);
    let all = api::list(&ctx.client, content_kind(), &labels).await?.into_iter().flatten();
    Ok(all.filter_map(|it| Some((expired_for(&it)?.to_owned(), it))).collect())
}

fn expired_for(content: &Value) -> Option<&str> {
    content["metadata"]["annotations"][names::ANNOTATION_EXPIRED_FOR].as_str()
}

/// Lists the contents that may share their snapshot with an expired one.
pub async fn other_contents(ctx: &Context) -> Result<Vec<Content>> {
    let own = api::list(&ctx.client, content_kind(), &staged(names::LABEL_SNAPSHOT_FOR)).await?;
    let foreign = api::list(&ctx.client, content_kind(), &not_ours()).await?;
    let own = own.iter().flatten().filter(|it| !is_terminating(it));
    Ok(own.chain(foreign.iter().flatten()).map(Content::of).collect())
}

/// Narrows the selector `own` to the second contents of snapshots.
fn staged(own: &str) -> String {
    format!("{own},!{},!{}", names::LABEL_KEPT, names::LABEL_EXPIRED)
}

async fn repeat_on_conflict(ctx: &Context, ending: Option<&Owner>) -> Result<()> {
    for _ in 1..ATTEMPTS {
        match collect(ctx, ending).await {
            Err(error) if error.is_conflict() => {}
            result => return result,
        }
    }
    collect(ctx, ending).await
}

fn label<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["labels"][name].as_str()
}

fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Makes one pass. A failure for one object does not stop the others.
async fn collect(ctx: &Context, ending: Option<&Owner>) -> Result<()> {
    let list = async |kind, labels: &str| {
        Ok(api::list(&ctx.client, kind, labels).await?.unwrap_or_default())
    };
    let own = match ending {
        Some(owner) => format!("{}={}", names::LABEL_SNAPSHOT_FOR, owner.uid),
        None => names::LABEL_SNAPSHOT_FOR.to_owned(),
    };
    let mut result = Ok(());
    for snapshot in list(snapshot_kind(), &own).await? {
        result = result.and(delete_snapshot(ctx, &snapshot, ending).await);
    }
    // A snapshot that was taken only to be copied expires with the end of its Backup, unless it is a base.
    let temporary = format!(
        "{own},{},!{},!{}",
        names::LABEL_MOVER,
        names::LABEL_EXPIRED,
        names::LABEL_BASE_FOR
    );
    for content in list(content_kind(), &temporary).await? {
        if !is_needed(ctx, &content, ending).await? {
            result = result.and(mark_expired(ctx, &content, "").await.map(drop));
        }
    }
    // The contents that remain, and may share their snapshot with an expired one.
    let mut others = vec![];
    for content in list(content_kind(), &staged(&own)).await? {
        let deleted = delete_staged(ctx, &content, ending).await;
        if !matches!(deleted, Ok(true)) {
            others.push(Content::of(&content));
        }
        result = result.and(deleted.map(drop));
    }
    // No backup refers to the snapshots of a Backup that is failing, so they are not shared.
    if ending.is_none() {
        for content in list(content_kind(), &not_ours()).await? {
            result = result.and(expire_if_abandoned(ctx, &content).await);
            others.push(Content::of(&content));
        }
    }
    for content in list(content_kind(), &format!("{own},{}", names::LABEL_EXPIRED)).await? {
        if expired_for(&content).is_none() && is_deletable(&content, &others) {
            result = result.and(delete_from_storage(ctx, &content).await);
        }
    }
    result
}

/// Whether the Backup or Restore that an object belongs to is still running.
async fn is_needed(ctx: &Context, object: &Value, ending: Option<&Owner>) -> Result<bool> {
    match Owner::of(object).filter(|it| Some(it) != ending) {
        Some(owner) => is_running(ctx, owner).await,
        None => Ok(false),
    }
}

pub async fn is_running(ctx: &Context, Owner { kind, name, uid }: Owner) -> Result<bool> {
    let (client, operation) = (ctx.client.clone(), format!("read {kind} {name}"));
    let running = if kind == Owner::BACKUP {
        let live = Api::<Backup>::all(client).get_opt(&name).await.during(operation)?;
        let is_checking = |it: &Backup| it.annotations().contains_key(names::ANNOTATION_VERIFY);
        live.filter(|it| !it.has_ended() || is_checking(it)).and_then(|it| it.uid())
    } else {
        let live = Api::<Restore>::all(client).get_opt(&name).await.during(operation)?;
        live.filter(|it| !it.has_ended()).and_then(|it| it.uid())
    };
    Ok(running == Some(uid))
}

/// Deletes a VolumeSnapshot, unless a PVC is still waiting to be provisioned from it.
async fn delete_snapshot(ctx: &Context, snapshot: &Value, ending: Option<&Owner>) -> Result<()> {
    if is_terminating(snapshot) || is_needed(ctx, snapshot, ending).await? {
        return Ok(());
    }
    let namespace = snapshot["metadata"]["namespace"].as_str().unwrap_or_default();
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(ctx.client.clone(), namespace);
    let claims =
        claims.list(&ListParams::default()).await.during(format!("list PVCs in {namespace}"))?;
    let remaining = claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let is_awaited = remaining.map(|claim| json!(claim.spec)).any(|spec| {
        spec["dataSource"]["name"] == snapshot["metadata"]["name"] && spec["volumeName"].is_null()
    });
    if is_awaited { Ok(()) } else { untyped::delete(&ctx.client, snapshot).await }
}

async fn has_snapshot(ctx: &Context, content: &Value) -> Result<bool> {
    let Content { namespace, snapshot, .. } = Content::of(content);
    Ok(api::snapshot(&ctx.client, &namespace, &snapshot)
        .await?
        .is_some_and(|it| !is_terminating(&it)))
}

/// Deletes a second content of a snapshot. Returns whether it is gone or going.
async fn delete_staged(ctx: &Context, content: &Value, ending: Option<&Owner>) -> Result<bool> {
    if is_terminating(content) {
        return Ok(true);
    }
    if is_needed(ctx, content, ending).await? || has_snapshot(ctx, content).await? {
        return Ok(false);
    }
    delete_content_only(ctx, content).await.map(|()| true)
}

/// Deletes a content and leaves its snapshot in the storage system.
async fn delete_content_only(ctx: &Context, content: &Value) -> Result<()> {
    if content["spec"]["deletionPolicy"] == RETAIN
        && content["metadata"]["annotations"][BEING_DELETED].is_string()
    {
        return untyped::delete(&ctx.client, content).await;
    }

    let patch = json!({
        "metadata": { "annotations": { (BEING_DELETED): "yes" } }, "spec": { "deletionPolicy": RETAIN },
    });
    untyped::delete(&ctx.client, &untyped::patch(&ctx.client, content, patch).await?).await
}

/// Expires a snapshot whose VolumeSnapshot was deleted before the operator had labelled its content.
/// No backup refers to it, because the label comes first.
async fn expire_if_abandoned(ctx: &Context, content: &Value) -> Result<()> {
    let spec = &content["spec"];
    let was_ours = is_reserved_name(&spec["volumeSnapshotRef"]["name"])
        && spec["source"]["volumeHandle"].is_string();
    let is_claimed = Owner::is_named_by(content) || label(content, names::LABEL_KEPT).is_some();
    if was_ours && !is_claimed && !is_terminating(content) && !has_snapshot(ctx, content).await? {
        mark_expired(ctx, content, "unknown").await?;
    }
    Ok(())
}

/// Deletes a content together with its snapshot in the storage system.
pub async fn delete_without_event(ctx: &Context, live: &Value) -> Result<()> {
    let mut finalizers = live["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if !finalizers.contains(&json!(BOUND_PROTECTION)) {
        finalizers.push(json!(BOUND_PROTECTION));
    }
    let patch = json!({
        "metadata": { "annotations": { (BEING_DELETED): "yes" },
            "labels": { (names::LABEL_EXPIRED): "true" }, "finalizers": finalizers },
        "spec": { "deletionPolicy": "Delete" },
    });
    untyped::delete(&ctx.client, &untyped::patch(&ctx.client, live, patch).await?).await
}

/// Like [`delete_without_event`], and records the deletion.
pub async fn delete_from_storage(ctx: &Context, live: &Value) -> Result<()> {
    delete_without_event(ctx, live).await?;

    let content = Content::of(live);
    let reference = ObjectReference {
        api_version: Some(API_VERSION.to_owned()),
        kind: Some(CONTENT.to_owned()),
        name: Some(content.precondition.name),
        uid: Some(content.precondition.uid),
        ..ObjectReference::default()
    };
    let handle = content.handle.unwrap_or_else(|| "that was never taken".to_owned());
    let text = format!("deleted the snapshot {handle}, because no backup needs it any more");
    ctx.record_event_of(&reference, &EventRecord::normal(Reason::SnapshotDeleted, text)).await;
    Ok(())
}
