//! Waits until a site is restored: all objects are verified, and those that were ready in the
//! backup are ready again. While workloads start, only they are polled.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::attempt::{AttemptProgress, Created, Interrupted};
use super::context::RestoreContext;
use super::read_back::{read_back, reads};
use super::verify::{must_be_ready, not_ready, verify};
use crate::cluster::objects::apply_order::{CUSTOM, rank};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reason, VerifiedSite};
use crate::restore::archive::{DesiredObject, Item, Plan};
use crate::restore::job::Job;
use crate::restore::objects::two_phase::waits_for;
use crate::restore::objects::{ObjectWriter, WriteError, WriteOutcome, is_unfinished};
use crate::restore::site::attempt::{ReadBack, Stage};

/// An older read-back is repeated before the site counts as restored, because objects may have
/// changed while the workloads were starting.
const MAX_READ_BACK_AGE: Duration = Duration::from_secs(10);
/// No controller can have acted this soon after the objects were created.
const MIN_CONTROLLER_DELAY: Duration = Duration::from_millis(200);

/// Applies the second phase to two-phase objects, and waits for those that are not ready for it.
pub async fn finish_two_phase(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &mut Plan,
    created: &mut Created,
    wait_expired: bool,
) -> Result<(), Interrupted> {
    let mut waiting = None;
    let mut due: HashMap<ObjectKey, Value> = HashMap::new();
    for key in std::mem::take(&mut created.unfinished) {
        let Some(item) = plan.item(&key) else { continue };
        let Ok(kind) = writer.kind(&item.api_version, &key) else { continue };
        let live = writer.read(kind, &key).await?.filter(is_unfinished);
        let Some(live) = live else { continue };
        match waits_for(item, &live).filter(|_| !wait_expired) {
            Some(why) => {
                waiting = Some(format!("{key}: {why}"));
                created.unfinished.insert(key);
            }
            None => drop(due.insert(key, live)),
        }
    }
    if !due.is_empty() {
        let mut reader = context.open(job, plan).await?;
        while let Some(entry) = reader.next().await? {
            let Some(live) = due.remove(&entry.key) else { continue };
            let key = entry.key.clone();
            let Some(item) = plan.item(&key) else { continue };
            let mut desired = DesiredObject::new(item, entry, &plan.name);
            desired.primary = created.primaries.get(&key).cloned();
            let Ok(kind) = writer.kind(&item.api_version, &key) else { continue };
            let write = Box::pin(writer.finish(kind, &desired, &live));
            match context.cluster.journal.repair(&live, write, Result::is_ok).await {
                Ok(WriteOutcome::Differs(_, reason, why)) => {
                    created.notices.push(plan.notice(&key, reason, why));
                }
                Ok(_) => {}
                Err(WriteError::Retry(_, why)) => {
                    waiting = Some(format!("{key}: {why}"));
                    created.unfinished.insert(key);
                }
                Err(WriteError::Failed(reason, why)) => {
                    created.refused.push(plan.notice(&key, reason, why));
                    created.kept.insert(key);
                }
            }
        }
    }
    waiting.map_or(Ok(()), |why| Err(Interrupted::Waiting(Reason::WaitingForReady, why)))
}

/// Checks whether a site whose objects have all been created is verified and ready.
pub async fn check_restored(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &mut Plan,
    created: &Created,
    progress: &mut AttemptProgress,
) -> Result<VerifiedSite, Interrupted> {
    // Free the slot for other sites until the controllers can have acted.
    if created.at.is_some_and(|at| at.elapsed() < MIN_CONTROLLER_DELAY) {
        let starts = |(key, item): &(&ObjectKey, &Item)| {
            matches!(key.group.as_str(), "apps" | "batch")
                && must_be_ready(plan, created, key, item)
        };
        if let Some((key, _)) = plan.items().find(starts) {
            return Err(Interrupted::waiting(
                Reason::WaitingForReady,
                format!("{key}: was just created"),
            ));
        }
    }
    if let Stage::Starting(_, before) = &progress.stage
        && !progress.wait_expired
    {
        let is_unchanged = is_ready(writer, plan, &before.starting).await;
        // A wait keeps the notices of the earlier read-back.
        if is_unchanged.inspect_err(|_| plan.notices.clone_from(&before.notices))?
            && before.at.elapsed() < MAX_READ_BACK_AGE
        {
            let ReadBack { verified, notices, duration, .. } = *before.clone();
            plan.notices = notices;
            progress.stage.advance(Stage::Verifying);
            progress.measure(verified.objects, duration, true);
            return Ok(verified);
        }
    }

    progress.stage.advance(Stage::Verifying);
    let mut current = verify(context, writer, job, plan, created).await?;
    let took = current.duration;
    progress.stage.created_mut().read_back_at = Some(Instant::now());
    // A single failed object does not stop a site.
    let refused = &mut progress.stage.created_mut().refused;
    current.refused.retain(|failure| !refused.contains(failure));
    refused.append(&mut current.refused);
    if progress.wait_expired {
        // The wait has timed out, so the site continues without them.
        let unready = std::mem::take(&mut current.starting);
        current.verified.left_out += i64::try_from(unready.len()).unwrap_or(i64::MAX);
        let cause =
            writer.unusable_claim(plan).await.map(|why| format!("; {why}")).unwrap_or_default();
        for (key, why) in unready {
            let why = format!("restored, but not ready: {why}{cause}");
            refused.push(plan.notice(&key, Reason::WaitingForReady, why));
        }
    }
    if !current.starting.is_empty() {
        let mut current = current.clone();
        // Also poll custom resources, which count as ready until their controller first writes a
        // status.
        let custom = plan
            .items()
            .filter(|(key, item)| rank(key) == CUSTOM && must_be_ready(plan, created, key, item));
        for (key, _) in custom {
            current.starting.entry(key.clone()).or_default();
        }
        progress.stage.advance(|created| Stage::Starting(created, Box::new(current)));
    }
    let verified = current.ready()?;
    progress.measure(verified.objects, took, true);
    Ok(verified)
}

/// Waits until these objects are ready. Returns false if one of them has changed or is gone.
async fn is_ready(
    writer: &ObjectWriter<'_>,
    plan: &Plan,
    starting: &BTreeMap<ObjectKey, String>,
) -> Result<bool, Interrupted> {
    let mut equal = HashSet::new();
    let mut unready = None;
    let mut take = |key: ObjectKey, live: Value| {
        if !starting.contains_key(&key) {
            return;
        }
        if let Some(why) = plan.item(&key).and_then(|item| not_ready(item, &live)) {
            unready.get_or_insert_with(|| format!("{key}: {why}"));
        }
        if plan.is_equal(&key, live, true) {
            equal.insert(key);
        }
    };
    let of = reads(writer, plan, |key, _| starting.contains_key(key));
    read_back(writer, of, &mut take).await?;
    match unready {
        Some(why) => Err(Interrupted::waiting(Reason::WaitingForReady, why)),
        None => Ok(equal.len() == starting.len()),
    }
}
