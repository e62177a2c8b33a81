//! Finds the entries without whose undo a tenant cannot serve, so that nobody waits for it in vain. It
//! reports only what is certain, because such an entry may be intended work.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;

use super::fleet::Undo;
use super::notices::named;
use super::request::Request;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::objects::uses::{required_by, used_by};
use crate::cluster::{Error, Result};
use crate::journal::archives::Archives;
use crate::journal::facts::{Origin, Version};
use crate::journal::read::{Journal, Query};
use crate::journal::timeline::event::event_hash;
use crate::kinds::{Command, EntryId, Reason, RestoreFailure, Site, UndoFlags};
use crate::restore::archive::derived::owner_of;
use crate::restore::job::failure;
use crate::restore::serving::facts::{Pod, Service, Workload};
use crate::store::Identity;

/// The search for an earlier deletion reads this many of the journal's newest files, up to this age.
const MAX_FILES: usize = 100;
const MAX_AGE_SECONDS: i64 = 30 * 86_400;

/// No other object's return ends these states of a container.
const STUCK: [&str; 3] = ["CreateContainerConfigError", "ImagePullBackOff", "InvalidImageName"];

/// Returns a failure with the complete command. `written` are the objects that the undo restores or reverts.
pub async fn find(
    undo: &Undo<'_>,
    site: &Site,
    journal: &Journal,
    archives: &Archives,
    events: &[&Version],
    written: &[&Version],
) -> Result<Option<RestoreFailure>> {
    if !undo.source.has_entries() || !undo.include.is_empty() || !undo.exclude.is_empty() {
        return Ok(None);
    }

    let earlier = earlier_deletions(undo, site, journal, archives, written).await?;
    let mut causes = later_events(undo, archives, events, written).await?;
    causes.extend(&earlier);
    Ok(describe(undo.source, &Identity::of(site), &causes))
}

/// Returns the last deletion of each missing object without which a written workload cannot start.
async fn earlier_deletions(
    undo: &Undo<'_>,
    site: &Site,
    journal: &Journal,
    archives: &Archives,
    written: &[&Version],
) -> Result<Vec<Version>> {
    let keys = BTreeSet::from_iter(written.iter().map(|it| &it.key));
    let may_lack = |it: &&&Version| {
        it.key.group == "apps" && !it.is_controlled && it.uses.iter().any(|key| !keys.contains(key))
    };
    let mut required = BTreeSet::new();
    for version in written.iter().filter(may_lack) {
        let object = archives.load(undo.store, version).await?;
        if Workload::of(&object).is_some_and(|it| !it.is_scaled_down) {
            required.extend(required_by(&object));
        }
    }

    let mut missing = BTreeSet::new();
    for key in required.into_iter().filter(|it| !keys.contains(it)) {
        missing.extend(undo.ctx.read_object(&key).await?.is_none().then_some(key));
    }
    if missing.is_empty() {
        return Ok(vec![]);
    }

    let now = undo.ctx.now();
    let since = Undo::own_since(site, journal, now.plus_seconds(-MAX_AGE_SECONDS));
    let query = Query { last_files: Some((MAX_FILES, now)), ..Query::deletions(since) };
    let read = journal.read(&mut Archives::default(), query, |key| missing.contains(key)).await;
    let mut deletions = read.map_err(|it| Error::other("read the journal", it))?.versions;
    deletions.sort_by_key(|it| (it.key.clone(), Reverse(it.position())));
    deletions.dedup_by_key(|it| it.key.clone());
    deletions.retain(|it| !it.is_controlled && !undo.source.selects(it));
    Ok(deletions)
}

/// Returns the later events that have deleted or broken a workload.
async fn later_events<'a>(
    undo: &Undo<'_>,
    archives: &Archives,
    events: &[&'a Version],
    written: &[&Version],
) -> Result<Vec<&'a Version>> {
    let request = undo.source;
    let is_written = |key: &ObjectKey| written.iter().any(|it| it.key == *key);
    let is_other = |it: &&Version| {
        it.key.group == "apps"
            && it.origin != Origin::Creation
            && it.seen >= request.since_time
            && !(it.is_controlled
                || it.is_by_reprieve()
                || request.selects(it)
                || is_written(&it.key))
    };
    let mut others = Vec::from_iter(events.iter().copied().filter(is_other));
    if others.is_empty() {
        return Ok(others);
    }
    others.retain(|it| {
        !it.is_change()
            || it.details.fields.iter().any(|field| field.path.starts_with("spec.template"))
    });
    others.sort_by_key(|it| (&it.key, Reverse(it.position())));
    others.dedup_by_key(|it| it.key.clone());

    let namespaces = others.iter().filter_map(|it| it.key.namespace.clone()).collect();
    let failed = |error| Error::other("list Pods and Services", error);
    let summary = |live: Value| {
        let pod = Pod::of(&live).filter(|it| !it.is_deleting)?;
        Some((
            Pod { owner: owner_of(&pod.key, &live), ..pod },
            is_stuck(&live) && !used_by(&live).iter().any(is_written),
        ))
    };
    let pods =
        in_namespaces(&undo.ctx.bulk, &api_kind("v1", "Pod", "pods", true), &namespaces, summary)
            .await
            .map_err(failed)?;
    let kind = api_kind("v1", "Service", "services", true);
    let mut services = in_namespaces(&undo.ctx.bulk, &kind, &namespaces, |it| {
        Service::of(&it).filter(|it| !is_written(&it.key))
    })
    .await
    .map_err(failed)?;

    let mut backends =
        Vec::from_iter(pods.iter().flatten().map(|(it, _)| (it.key.clone(), it.labels.clone())));
    for version in written.iter().filter(|it| it.key.group == "apps" || it.key.is("", "Service")) {
        let object = archives.load(undo.store, version).await?;
        backends.extend(Workload::of(&object).map(|it| (it.key, it.labels)));
        services.push(Service::of(&object).filter(|it| it.key.group.is_empty()));
    }
    services.retain(|it| {
        it.as_ref().is_some_and(|it| !backends.iter().any(|(key, labels)| it.selects(key, labels)))
    });

    let mut causes = vec![];
    for event in others {
        let is_cause = if event.is_change() {
            let its = || pods.iter().flatten().filter(|(pod, _)| runs(&event.key, pod));
            its().any(|(_, is_stuck)| *is_stuck) && its().all(|(pod, _)| pod.waiting_for.is_some())
        } else {
            let deleted = Workload::of(&archives.load(undo.store, event).await?)
                .filter(|it| !it.is_scaled_down);
            deleted.is_some_and(|it| {
                services.iter().flatten().any(|service| service.selects(&it.key, &it.labels))
            }) && undo.ctx.read_object(&event.key).await?.is_none()
        };
        causes.extend(is_cause.then_some(event));
    }
    Ok(causes)
}

fn is_stuck(pod: &Value) -> bool {
    let items = |field: &str| pod["status"][field].as_array().into_iter().flatten();
    // An autoscaler adds a node for a Pod that only lacks room.
    let lacks_room =
        |it: &Value| it["message"].as_str().is_some_and(|it| it.contains("Insufficient"));
    items("conditions").any(|it| it["reason"] == "Unschedulable" && !lacks_room(it))
        || items("containerStatuses")
            .any(|it| STUCK.iter().any(|reason| it["state"]["waiting"]["reason"] == *reason))
}

fn runs(workload: &ObjectKey, pod: &Pod) -> bool {
    let Some(owner) = pod.owner.as_ref().filter(|it| it.namespace == workload.namespace) else {
        return false;
    };
    owner == workload
        || owner.kind == "ReplicaSet"
            && owner.name.rsplit_once('-').is_some_and(|it| it.0 == workload.name)
}

fn describe(request: &Request, site: &Identity, causes: &[&Version]) -> Option<RestoreFailure> {
    // The hash of any event leads to its entry.
    let id = |it: &&Version| {
        request
            .neighbours
            .get(&event_hash(it))
            .copied()
            .unwrap_or(EntryId::new(event_hash(it), it.seen))
            .to_string()
    };
    let ids: BTreeSet<_> = causes.iter().map(id).chain(request.entries.clone()).collect();
    let flags = UndoFlags { remove_added: request.remove_added, revert: request.revert };

    let why = format!(
        "the tenant stays down, because another entry has deleted or broken {}. To undo that too, run",
        named(causes.iter().map(|it| &it.key))?,
    );
    let command = Command::UndoEntries { ids: Vec::from_iter(ids), site_ids: &[&site.id], flags };
    Some(failure(&site.name, None, Reason::WaitingForReady, why).with_command(Some(command)))
}
