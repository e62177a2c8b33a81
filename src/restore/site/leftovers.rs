//! Restores the archived objects that were left to a controller, and that it has not recreated.

use std::collections::{HashMap, HashSet};

use serde_json::json;

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::kinds::Reason;
use crate::restore::archive::transform::{owner_keys, owner_references};
use crate::restore::archive::{DesiredObject, Item, Plan, notice};
use crate::restore::job::Job;
use crate::restore::objects::{
    ObjectWriter, OwnerPatch, WriteError, WriteOutcome, Written, differences,
};

/// Creates these objects and reads them back. Returns those that exist now.
///
/// A controller has numbered the `running` revisions from 1. They get their old numbers back, or `rollout undo` would skip a release.
pub async fn restore(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &mut Plan,
    wanted: &HashSet<&ObjectKey>,
    running: &HashSet<&ObjectKey>,
) -> Result<HashSet<ObjectKey>, Interrupted> {
    let mut restored = HashSet::new();
    if wanted.is_empty() {
        return Ok(restored);
    }
    let mut reader = context.open(job, plan).await?;
    while let Some(entry) = reader.next().await? {
        if running.contains(&entry.key) {
            let object = entry.object();
            let patched = untyped::patch(
                &context.cluster.client,
                &object,
                json!({ "revision": object["revision"] }),
            )
            .await;
            if let Err(error) = patched {
                let why = format!(
                    "has another revision number, so name the revision for `kubectl rollout undo`: {error}"
                );
                plan.notices.push(notice(
                    &plan.name,
                    &entry.key,
                    &entry.api_version(),
                    Reason::Reassigned,
                    why,
                ));
            }
        }
        if !wanted.contains(&entry.key) {
            continue;
        }
        let (key, mut item) = (entry.key.clone(), Item::of(&entry, &plan.name, &[]));
        item.api_version = entry.api_version().into();
        match create(writer, plan, DesiredObject::new(&item, entry, &plan.name)).await {
            Err(WriteError::Retry(reason, why)) => return Err(Interrupted::Waiting(reason, why)),
            Ok(WriteOutcome::Matches(_)) => {}
            _ => continue,
        }
        restored.insert(key);
    }
    Ok(restored)
}

async fn create(writer: &ObjectWriter<'_>, plan: &Plan, mut desired: DesiredObject<'_>) -> Written {
    let (key, item, mut uids) = (desired.key().clone(), desired.item, HashMap::new());
    for owner in &item.owners {
        for of in owner_keys(key.namespace.as_deref(), owner).into_iter().flatten() {
            let Ok(kind) = writer.kind(owner["apiVersion"].as_str().unwrap_or_default(), &of)
            else {
                continue;
            };
            if kind.namespaced == of.namespace.is_some()
                && let Some(live) = writer.read(kind, &of).await?
            {
                uids.extend(live["metadata"]["uid"].as_str().map(|uid| (of, uid.to_owned())));
            }
        }
    }
    desired.owners = owner_references(&key, &item.owners, &uids);
    let not_restored = || WriteOutcome::LeftOut(Reason::NotRecreated, String::new());
    if desired.owners.is_none() {
        return Ok(not_restored());
    }
    let kind = writer.kind(&item.api_version, &key)?;
    let mut outcome = writer.create(&desired, plan).await?;
    if let WriteOutcome::Matches(live) = &outcome
        && live.lacks_owners
    {
        outcome = writer
            .patch_owners(
                kind,
                &key,
                live,
                &OwnerPatch { owners: desired.owners.clone(), fields: None },
            )
            .await?;
    }
    let live = writer.read(kind, &key).await?.unwrap_or(json!({}));
    Ok(if differences(&desired.expected(), &live).iter().any(|it| it.is_damage()) {
        not_restored()
    } else {
        outcome
    })
}
