//! Finds what a user should check after the objects of a site were created.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::inputs::Inputs;
use crate::cluster::objects::apply_order::{CUSTOM, rank};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::format::listed;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::job::JobScope;
use crate::restore::site::attempt::{Created, Interrupted};

/// The maximum number of names in one notice.
const MAX_LISTED: usize = 10;
/// How long the sites of a Restore share a lookup. Most of them name the same few objects.
const LOOKUP_MAX_AGE: Duration = Duration::from_secs(10);

/// Names the objects outside the Site that the backup records as needed, and that the cluster lacks.
pub async fn missing_references(inputs: Inputs<'_>) -> Result<Vec<RestoreFailure>, Interrupted> {
    let Inputs { context, job, plan, .. } = inputs;
    if matches!(job.scope, JobScope::Drill { .. }) {
        return Ok(vec![]);
    }
    let entry = match context.store.entry_of(&job.backup.location).await {
        Err(error) if error.is_transient() => return Err(Interrupted::unreadable(job, &error)),
        // An archive can be restored without its entry.
        entry => entry.ok().flatten(),
    };
    let mut notices = vec![];
    for reference in entry.and_then(|it| it.contents).unwrap_or_default().references {
        let (Ok(mut needed), Ok(by)) =
            (reference.object.parse::<ObjectKey>(), reference.by.parse())
        else {
            continue;
        };
        // The Restore has one notice for those, with their manifests.
        let is_saved = reference.saved.is_some() || reference.binding.is_some();
        let is_mapped = context.data.storage_classes.contains_key(&needed.name);
        if plan.item(&by).is_none()
            || is_saved && !is_mapped && job.is_site() && !context.is_partial()
        {
            continue;
        }
        if needed.kind == "StorageClass"
            && let Some(mapped) = context.data.storage_classes.get(&needed.name)
        {
            needed.name.clone_from(mapped);
        }
        if plan.item(&needed).is_some() || exists(inputs, &needed).await {
            continue;
        }
        let why = match by.is("", "Namespace") {
            true => format!(
                "{needed} granted permissions to ServiceAccounts of this namespace, and no longer exists"
            ),
            false => format!("refers to {needed}, which does not exist"),
        };
        notices.push(plan.notice(&by, Reason::ReferenceMissing, why));
    }
    Ok(notices)
}

/// Whether such an object exists. A failed read counts as yes, because this is only advice.
async fn exists(inputs: Inputs<'_>, key: &ObjectKey) -> bool {
    let Inputs { context, writer, .. } = inputs;
    let kind = match key.namespace {
        Some(_) => writer.kinds.find(&format!("{}/v1", key.group), &key.kind),
        None => writer.kinds.find_cluster_scoped(&key.kind, Some(&key.group)),
    };
    let Some(kind) = kind else {
        return false;
    };
    let known = context.references.lock().get(key).copied();
    if let Some((_, exists)) = known.filter(|(at, _)| at.elapsed() < LOOKUP_MAX_AGE) {
        return exists;
    }
    let exists = !matches!(writer.read(kind, key).await, Ok(None));
    context.references.lock().insert(key.clone(), (Instant::now(), exists));
    exists
}

/// Names, by kind, the custom resources that their controller could see before their status was restored.
pub fn briefly_without_status(inputs: Inputs<'_>, created: &Created) -> Vec<RestoreFailure> {
    let Inputs { writer, plan, seen, .. } = inputs;
    let mut by_kind: BTreeMap<String, Vec<&ObjectKey>> = BTreeMap::new();
    for (key, item) in plan.items().filter(|(key, item)| item.status && rank(key) == CUSTOM) {
        let existed = seen.and_then(|seen| seen.get(key)).is_some_and(|seen| !seen.is_ours);
        let is_created = !existed && !created.left_out.contains(key) && !created.kept.contains(key);
        let is_separate =
            writer.kind(&item.api_version, key).is_ok_and(|it| writer.kinds.has_status(it));
        if is_created && is_separate && key.group.contains('.') && rules_of(key).pause.is_none() {
            by_kind.entry(key.qualified_kind()).or_default().push(key);
        }
    }
    let notice = |mut keys: Vec<&ObjectKey>| {
        keys.sort();
        let others: Vec<String> = keys[1..].iter().map(|key| key.name.clone()).collect();
        let mut why =
            "existed briefly without its status, so its controller may have treated it as new"
                .to_owned();
        if !others.is_empty() {
            why += &format!("; the same applies to {}", listed(&others, MAX_LISTED));
        }
        plan.notice(keys[0], Reason::StatusRestoredLate, why)
    };
    by_kind.into_values().map(notice).collect()
}
