//! Verifies a site by reading it back in pages and comparing each object's digest. Only objects
//! that differ are compared field by field.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::attempt::{Created, Interrupted, ReadBack, Seen};
use super::context::RestoreContext;
use super::read_back::{SERVER_OVERHEAD, read_back, reads};
use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::readiness::{ObjectState, readiness};
use crate::kinds::{NamespaceRef, Reason, RestoreFailure, VerifiedSite, names};
use crate::restore::archive::{DesiredObject, Item, Plan, ready_pods};
use crate::restore::job::Job;
use crate::restore::memory_budget;
use crate::restore::objects::diff::is_edited_since_restore;
use crate::restore::objects::{
    Cause, Difference, LiveObject, ObjectWriter, awaited_volume, check_unchanged,
    describe_replaced_volume, differences,
};

const OPERATOR_DELAY: Duration = Duration::from_secs(60);

/// Finds the objects of the plan that already exist, and whether each matches the backup.
pub async fn find_existing(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
) -> Result<HashMap<ObjectKey, Seen>, Interrupted> {
    let mut seen = HashMap::new();
    let mut take = |key: ObjectKey, live: Value| {
        seen.extend(seen_of(plan, &key, live, writer.since).map(|it| (key, it)));
    };
    read_back(writer, reads(writer, plan, |_, _| true), &mut take).await?;
    Ok(seen)
}

/// Compares a live object with the plan. Those that the operator has created at or after `since` are ours.
pub fn seen_of(plan: &Plan, key: &ObjectKey, live: Value, since: &str) -> Option<Seen> {
    let item = plan.item(key)?;
    let terminating = !live["metadata"]["deletionTimestamp"].is_null();
    let summary = LiveObject::of(&live, item, since);
    let owners = plan.is_in_running_part(key);
    // The digest covers neither the restore annotation nor the status, so check those
    // separately.
    let no_status = live["status"].as_object().is_none_or(serde_json::Map::is_empty);
    let waits_for_status = item.status && !owners && no_status;
    let is_lost = item.volume_name.is_some() && live["status"]["phase"] == "Lost";
    let needs_work = terminating
        || is_lost
        || summary.unfinished
        || waits_for_status
        || awaited_volume(&live).is_some();
    let is_ours = created_by_us(&live, since) || summary.unfinished;
    let is_restored = is_ours || created_by_us(&live, "") && !is_edited_since_restore(&live);
    let has_owners = live["metadata"]["ownerReferences"].is_array();
    let same = !needs_work && plan.is_equal(key, live, owners);
    Some(Seen { live: summary, same, is_ours, is_restored, has_owners, is_deleting: terminating })
}

/// Whether the restore must wait for an object that was fully or partly ready in the backup. Sites
/// and Apps become ready after the restore, and objects that were kept are not checked.
pub fn must_be_ready(plan: &Plan, created: &Created, key: &ObjectKey, item: &Item) -> bool {
    (item.state == ObjectState::Ready || item.ready_pods > 0)
        && key.group != names::GROUP
        && created.is_new(key)
// The workload of such a PVC may have been stopped since. The verdict waits for the PVC if it names a volume.
&& !(key.is_pvc() && plan.is_in_running_part(key))
}

/// Returns why a live object is less ready than it was in the backup.
pub fn not_ready(item: &Item, live: &Value) -> Option<String> {
    if item.ready_pods == 0 {
        return readiness(live).waiting_for().map(str::to_owned);
    }
    let ready = ready_pods(ObjectState::NotReady, &live["status"]);
    let wanted = item.ready_pods;
    (ready < wanted).then(|| format!("{ready} of {wanted} previously ready Pods are ready"))
}

/// An operator can clean up an object that comes back just before its custom resource does. It
/// creates that object again when it has seen the resource.
fn may_be_recreated(plan: &Plan, created: &Created) -> bool {
    created.at.is_some_and(|at| at.elapsed() < OPERATOR_DELAY)
        && plan.items().any(|(key, _)| can_be_marked(&key.group) && created.is_new(key))
}

/// Reads all objects back, compares them, and finds those that are not ready yet. Objects that were
/// kept must exist but are not compared, because their differences have already been reported.
pub async fn verify(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &mut Plan,
    created: &Created,
) -> Result<ReadBack, Interrupted> {
    let started = Instant::now();
    // Objects of an unavailable API must not be reported as missing.
    if let Some((_, item)) = plan.items().find(|(_, item)| writer.kinds.is_stale(&item.api_version))
    {
        let why = format!("the API server for {} is unavailable", item.api_version);
        return Err(Interrupted::Waiting(Reason::DiscoveryFailed, why));
    }
    let mut uids: HashMap<ObjectKey, String> = HashMap::new();
    let mut existing: HashSet<ObjectKey> = HashSet::new();
    let mut different: HashSet<ObjectKey> = HashSet::new();
    let mut starting: BTreeMap<ObjectKey, String> = BTreeMap::new();
    let mut take = |key: ObjectKey, live: Value| {
        let Some(item) = plan.item(&key) else { return };
        if key.namespace.is_none() {
            let uid = live["metadata"]["uid"].as_str().unwrap_or_default();
            uids.insert(key.clone(), uid.to_owned());
        }
        let left = created.kept.contains(&key);
        if must_be_ready(plan, created, &key, item)
            && let Some(why) = not_ready(item, &live)
        {
            starting.insert(key.clone(), why);
        }
        if !left && !created.left_out.contains(&key) && !plan.is_equal(&key, live, true) {
            different.insert(key.clone());
        }
        existing.insert(key);
    };
    read_back(writer, reads(writer, plan, |_, _| true), &mut take).await?;
    let mut failures = vec![];
    let mut missing: Vec<&ObjectKey> =
        plan.items().map(|(key, _)| key).filter(|key| !existing.contains(*key)).collect();
    missing.retain(|key| !created.left_out.contains(*key));
    missing.sort();
    // The reason to repeat the read-back, if any.
    let mut retry = missing
        .first()
        .filter(|_| may_be_recreated(plan, created))
        .map(|key| format!("{key}: was deleted again; waiting for its operator to recreate it"));
    for key in missing {
        let message = "was created, but no longer exists".to_owned();
        failures.push(plan.notice(key, Reason::VerifyFailed, message));
    }
    let left_out = i64::try_from(created.left_out.len()).unwrap_or(i64::MAX);
    let count = plan.total() - left_out;
    plan.notices.extend(created.notices.iter().cloned());
    if !different.is_empty() {
        let found = compare(context, writer, job, plan, &different).await?;
        failures.extend(found.failures);
        // An unready object may still change. For example, an unbound PVC has not lost its volume.
        let unclear = starting.iter().find(|(key, _)| different.contains(*key));
        retry = unclear.map(|(key, why)| format!("{key}: {why}")).or(found.changing).or(retry);
        // Skip notices that were already reported during creation.
        let is_reported = |notice: &RestoreFailure| {
            let same = |n: &RestoreFailure| {
                let is_reported = n.reason == notice.reason
                    || [Reason::DiskMissing, Reason::FilesLost]
                        .map(Reason::as_str)
                        .contains(&n.reason.as_str());
                n.object == notice.object && is_reported
            };
            plan.notices.iter().any(same)
        };
        let new: Vec<_> = found.notices.into_iter().filter(|notice| !is_reported(notice)).collect();
        plan.notices.extend(new);
    }
    // A wrong Namespace, PVC, Site or App fails the whole site.
    let essential = |failure: &RestoreFailure| {
        let object = failure.object.as_deref().unwrap_or_default();
        ["v1 Namespace ", "v1 PersistentVolumeClaim "].iter().any(|kind| object.starts_with(kind))
            || object.starts_with(names::API_VERSION)
    };
    if failures.iter().any(essential) {
        return Err(Interrupted::Failed(failures));
    }
    if let Some(why) = retry {
        return Err(Interrupted::Waiting(Reason::WaitingForReady, why));
    }
    let uid = |key: &ObjectKey| uids.get(key).cloned().unwrap_or_default();
    let mut namespaces: Vec<NamespaceRef> = plan
        .items()
        .filter(|(key, _)| key.is("", "Namespace"))
        .map(|(key, _)| NamespaceRef { name: key.name.clone(), uid: uid(key) })
        .collect();
    namespaces.sort_by(|a, b| a.name.cmp(&b.name));
    let verified = VerifiedSite {
        name: job.name.clone(),
        uid: uid(&plan.index.site_key),
        namespaces,
        objects: count,
        left_out: i64::try_from(created.refused.len() + failures.len()).unwrap_or(i64::MAX),
        unchecked: 0,
        drill: None,
    };
    Ok(ReadBack {
        verified,
        starting,
        notices: plan.notices.clone(),
        refused: failures,
        at: started,
        duration: started.elapsed(),
    })
}

#[derive(Default)]
struct Compared {
    failures: Vec<RestoreFailure>,
    notices: Vec<RestoreFailure>,
    /// An object that was gone when it was read again.
    changing: Option<String>,
}

/// Compares the differing objects with the archive field by field, and reports the cause of each
/// difference.
async fn compare(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &Plan,
    different: &HashSet<ObjectKey>,
) -> Result<Compared, Interrupted> {
    let mut compared = Compared::default();
    let mut reader = context.open(job, plan).await?;
    let mut late: Vec<_> = plan.late().map(|(_, entry)| entry.clone()).collect();
    loop {
        let next = reader.next().await?;
        let archived = next.is_some();
        let Some(entry) = next.or_else(|| late.pop()) else { return Ok(compared) };
        let key = entry.key.clone();
        let item = if archived { plan.archived(&key) } else { plan.item(&key) };
        let (Some(item), true) = (item, different.contains(&key)) else { continue };
        let Ok(kind) = writer.kind(&item.api_version, &key) else { continue };
        let _permit = memory_budget::take(4 * (item.size + SERVER_OVERHEAD)).await;
        let desired = DesiredObject::new(item, entry, &plan.name);
        let Some(live) = writer.read(kind, &key).await? else {
            compared.changing = Some(format!("{key}: was deleted during verification"));
            continue;
        };
        let expected = desired.expected();
        if plan.is_in_running_part(&key) {
            if let Err((reason, why)) = check_unchanged(&expected, &live) {
                compared.notices.push(plan.notice(&key, reason, why));
            }
            continue;
        }
        let mut found = differences(&expected, &live);
        writer.explain(kind, &desired, &live, &mut found).await;
        let (damage, mut explained): (Vec<_>, Vec<_>) =
            found.into_iter().partition(Difference::is_damage);
        if let Some(why) = describe_replaced_volume(&expected, &live) {
            explained.retain(|difference| difference.cause != Cause::Reassigned);
            compared.notices.push(plan.notice(&key, Reason::DiskMissing, why));
        }
        if !damage.is_empty() {
            let fields: Vec<String> = damage.iter().take(5).map(ToString::to_string).collect();
            let message =
                format!("the restored object differs from the backup in {}", fields.join(", "));
            compared.failures.push(plan.notice(&key, Reason::VerifyFailed, message));
        }
        for difference in explained {
            let reason = match difference.cause {
                Cause::Reassigned => Reason::Reassigned,
                _ => Reason::ChangedSince,
            };
            let message = format!("{difference} differs from the backup");
            compared.notices.push(plan.notice(&key, reason, message));
        }
    }
}

#[cfg(test)]
mod tests;
