//! Compares each new backup with its predecessor, and holds the predecessor if it detects a large
//! loss.

mod data;
pub mod decide;
mod entries;
pub(crate) mod routine;

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

use self::data::PEAK_SECONDS;
use self::decide::{Compared, Loss, New, Past};
use self::routine::Departures;
use super::claim::Claim;
use super::decision::Job;
use crate::cluster::Context;
use crate::cluster::objects::disks::sets::Mounts;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::readiness::ObjectState;
use crate::cluster::objects::third_party::Member;
use crate::cluster::objects::transient::is_transient;
use crate::hold::operated::{Described, declarations, list_described};
use crate::journal::archives::Archives;
use crate::journal::facts::Entries;
use crate::journal::read::{Journal, Query};
use crate::kinds::{HeldBackup, Reason, names};
use crate::store::{CatalogueEntry, Expected, Hold, Safety, Store, StoreError, Summary, layout};

/// A PVC whose deletion is in an earlier file of the journal counts as lost.
const MAX_FILES: usize = 1000;

/// Counts the objects of a backup, and collects its PVCs.
#[derive(Default)]
pub struct Tally {
    kinds: BTreeMap<String, u64>,
    transient: BTreeMap<String, u64>,
    /// The PVCs of replicated databases that are not being deleted.
    members: Vec<(String, Member)>,
    pub claims: Vec<Claim>,
    pub mounts: Mounts,
}

impl Tally {
    /// Adds an object that no controller derives. `object` is called for PVCs only.
    pub fn add(
        &mut self,
        key: &ObjectKey,
        state: ObjectState,
        live: Option<&JsonText>,
        object: impl FnOnce() -> Value,
    ) {
        *self.kinds.entry(key.qualified_kind()).or_default() += 1;
        // Most objects are built in, have no owner and are no hook, so they need not be parsed.
        let has_mark = |text: &str| {
            text.contains("\"ownerReferences\"") || text.contains("/hook-delete-policy")
        };
        let candidate = live.filter(|it| key.group.contains('.') || has_mark(it.get()));
        let comes_and_goes =
            |live: Value| is_transient(key, &live) || routine::comes_and_goes(&live);
        if candidate.and_then(JsonText::read).is_some_and(comes_and_goes) {
            *self.transient.entry(key.qualified_kind()).or_default() += 1;
        }
        if key.is_pvc() {
            let object = live.and_then(JsonText::read).unwrap_or_else(object);
            if object["metadata"]["deletionTimestamp"].is_null() {
                self.members.extend(Member::of(&object).map(|member| (key.claim_name(), member)));
            }
            self.claims.push(Claim::of(key.claim_name(), &object, state == ObjectState::Ready));
        }
    }

    fn survivors(&self, before: &Summary, now: &Summary) -> Vec<&Member> {
        let is_kept = |claim: &String| {
            before.volumes.get(claim).is_some_and(|old| now.volumes.get(claim) == Some(old))
        };
        self.members.iter().filter(|(claim, _)| is_kept(claim)).map(|(_, member)| member).collect()
    }

    fn summary(&self) -> Summary {
        let named = |claim: &Claim| Some((claim.name.clone(), claim.data_name()?.to_owned()));
        let volumes: BTreeMap<_, _> = self.claims.iter().filter_map(named).collect();
        let sets =
            (volumes.len() > 1).then(|| self.mounts.sets(&volumes.keys().cloned().collect()));
        Summary {
            kinds: self.kinds.clone(),
            sets,
            transient: self.transient.clone(),
            volumes,
            ..Summary::default()
        }
    }
}

/// Compares a new backup, and returns its summary and any hold that was placed. Call this before
/// adding the backup to the catalogue, so that a crash cannot leave a loss without its hold.
pub async fn compare(
    ctx: &Context,
    store: &Store,
    job: &Job,
    entry: &CatalogueEntry,
    tally: &Tally,
    volume_uids: BTreeMap<String, String>,
) -> Result<(Summary, Option<HeldBackup>), StoreError> {
    let mut summary = Summary { volume_uids, ..tally.summary() };
    let log = |error: &_| tracing::warn!(%error, "cannot read which PVCs are replicas");
    if summary.volumes.len() > 1 {
        let all = Box::pin(described(ctx, job, summary.volumes.keys().collect())).await;
        summary.primaries =
            all.inspect_err(log).iter().flatten().flat_map(Described::primaries).collect();
    }
    if entry.safety == Some(Safety::Volumes) {
        return Ok((summary, None));
    }
    let Some(last) = predecessor(store, job).await? else { return Ok((summary, None)) };
    // A hold would keep data that is meant to be erased. An empty start may be a mistake, so it gets one.
    let is_own = is_own(store, job, &last).await?;
    if !is_own
        && store
            .lineage(&last.site.id, None)
            .await?
            .purge_of(last.time)
            .is_some_and(|it| it.time >= last.time)
    {
        return Ok((summary, None));
    }
    let mut before = summary_of(store, &last, entry).await?;
    let mut expected = last.clone();
    let departed = routine::departed(&before, &summary);
    let mut departures = Departures::default();
    if !departed.is_empty() {
        let deleted =
            readable(deleted(ctx, store, job, &last, ObjectKey::is_pvc).await)?.unwrap_or_default();
        departures = Departures::of(&departed, &deleted, &tally.survivors(&before, &summary));
        let described =
            Box::pin(described(ctx, job, departed.iter().map(|it| it.0).collect())).await;
        departures.add_replicas(&described.inspect_err(log).unwrap_or_default(), &before, &summary);
    }
    for claim in &departures.routine {
        expected.data.retain(|copy| copy.name != *claim);
        before.volumes.remove(claim);
        before.volume_uids.remove(claim);
        *before.transient.entry("PersistentVolumeClaim".to_owned()).or_default() += 1;
    }

    let peak = match last.summary.as_ref().and_then(|summary| summary.peak.as_ref()) {
        Some(location) => readable(store.entry_of(location).await)?.flatten(),
        None => None,
    };
    let peak = peak.filter(|peak| entry.time.seconds_since(peak.time) < PEAK_SECONDS);
    let at_peak = match &peak {
        Some(peak) => Some(summary_of(store, peak, entry).await?),
        None => None,
    };
    let new = New { entry, summary: &summary, claims: &tally.claims, rules: &job.claim_rules };
    let peak = peak.as_ref().zip(at_peak.as_ref()).map(|(entry, summary)| Past { entry, summary });
    let Compared { summary, losses } =
        decide::compare(new, Past { entry: &expected, summary: &before }, peak);
    let (mut first, mut locations) = (None, HashSet::new());
    for Loss { reason, detail, fuller } in incomplete_restore(job, &last).into_iter().chain(losses)
    {
        // The fuller backup may have expired.
        let fuller =
            readable(store.entry_of(&fuller).await)?.flatten().unwrap_or_else(|| last.clone());
        let past = Past { entry: &fuller, summary: fuller.summary.as_ref().unwrap_or(&before) };
        let mut is_in_journal = false;
        if reason != Reason::RestoreIncomplete {
            let since = Box::pin(deleted(ctx, store, job, &fuller, |_| true)).await;
            is_in_journal =
                readable(since)?.is_some_and(|it| entries::explain(past.summary, new.summary, &it));
        }
        let repair = decide::repair(new, past, is_in_journal);
        let doubt =
            departures.gap.iter().filter(|_| reason == Reason::VolumeLost).map(|gap| {
                format!(". A routine deletion may look like a loss, because {}", gap.cause)
            });
        let detail = detail + &String::from_iter(doubt);
        let held = HeldBackup {
            name: fuller.backup.clone(),
            time: fuller.time,
            objects: fuller.as_backup().objects,
            reason: reason.to_string(),
            message: match job.history.owns(fuller.time) {
                true => format!("backup {} {detail}. {repair}", entry.backup),
                false => format!(
                    "backup {} is from a Site that started empty. To restore it, run `{}`",
                    entry.backup,
                    crate::kinds::Command::Restore { id: &fuller.site.id, at: Some(fuller.time) }
                ),
            },
        };
        if locations.insert(fuller.location.clone()) {
            store.hold(&Hold::new(&fuller.site.id, &fuller.location, held.clone())).await?;
            first.get_or_insert(held);
        }
    }
    Ok((summary, first))
}

fn policy_of(job: &Job) -> &str {
    job.site_object["spec"]["policyRef"]["name"].as_str().unwrap_or(names::DEFAULT_POLICY)
}

async fn described(
    ctx: &Context,
    job: &Job,
    claims: Vec<&String>,
) -> crate::cluster::Result<Vec<Described>> {
    let entries = declarations(ctx, policy_of(job)).await?;
    if !entries.iter().any(|it| it.replicated) {
        return Ok(vec![]);
    }
    let namespaces = claims.iter().map(|claim| split_claim(claim).0.to_owned()).collect();
    list_described(ctx, &entries, &namespaces).await
}

async fn deleted(
    ctx: &Context,
    store: &Store,
    job: &Job,
    last: &CatalogueEntry,
    is_wanted: fn(&ObjectKey) -> bool,
) -> Result<Entries, StoreError> {
    let policy = policy_of(job);
    let (journal, _) = Journal::open_settled(ctx, store, &last.site, policy).await?.split_by_uid();

    let query = Query { last_files: Some((MAX_FILES, ctx.now())), ..Query::deletions(last.time) };
    journal.read(&mut Archives::without_bodies(), query, is_wanted).await
}

/// Whether a backup after a repair must not become the default, because it lacks something that the default has.
pub async fn is_worse_than_default(
    store: &Store,
    job: &Job,
    entry: &CatalogueEntry,
    tally: &Tally,
) -> Result<bool, StoreError> {
    let default = store.site_catalogue(&entry.site.id).await?.default_backup().await?;
    let Some((default, summary)) = default.as_ref().zip(entry.summary.as_ref()) else {
        return Ok(false);
    };
    if !is_own(store, job, default).await? {
        return Ok(false);
    }
    let new = New { entry, summary, claims: &tally.claims, rules: &job.claim_rules };
    Ok(decide::has_other_damage(
        new,
        Past { entry: default, summary: &summary_of(store, default, entry).await? },
    ))
}

/// Records which held backups a new one covers, so that their loss is repaired. Returns whether it covers all.
pub async fn compare_held(
    store: &Store,
    job: &Job,
    entry: &mut CatalogueEntry,
    tally: &Tally,
) -> Result<bool, StoreError> {
    let holds = store.extra_retention(&layout::site_directory(&entry.site.id)).await?.holds;
    let summary = &entry.summary.clone().unwrap_or_default();

    let mut covers_all = true;
    for hold in holds {
        let Some(held) = readable(store.entry_of(&hold.location).await)?.flatten() else {
            continue;
        };
        if !is_own(store, job, &held).await? {
            continue;
        }

        let new = New { entry, summary, claims: &tally.claims, rules: &job.claim_rules };
        let past = Past { entry: &held, summary: &summary_of(store, &held, entry).await? };
        match decide::has_other_damage(new, past) {
            true => covers_all = false,
            false => entry.covers_holds.push(hold.location),
        }
    }
    Ok(covers_all)
}

/// Whether an earlier backup is from the Site's history. The Site's status covers its own lifetime.
async fn is_own(store: &Store, job: &Job, earlier: &CatalogueEntry) -> Result<bool, StoreError> {
    let site = &job.header.site;
    Ok(job.history.owns(earlier.time)
        && (earlier.site.uid == site.uid
            || store.lineage(&site.id, None).await?.current().owns(earlier.time)))
}

/// Turns permanent damage into `None`. A damaged predecessor must not stop new backups.
fn readable<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_transient() => Err(error),
        Err(error) => {
            tracing::warn!("an earlier backup cannot be used for comparison: {error}");
            Ok(None)
        }
    }
}

/// Finds the previous backup of the same ID, even if it was taken in another cluster.
async fn predecessor(store: &Store, job: &Job) -> Result<Option<CatalogueEntry>, StoreError> {
    let id = &job.header.site.id;
    // A partial backup is not the Site's last verified one, so a Site that saves data reads the catalogue.
    if let Some(location) = &job.predecessor
        && let Some(entry) = readable(store.entry_of(location).await)?.flatten()
        && entry.site.id == *id
        && !job.saves_data
    {
        return Ok(Some(entry));
    }
    // An earlier attempt of this Backup may have reached the catalogue just before a crash.
    // A later Backup can overtake one that waits for its copies, and what it has gained is no loss.
    let is_other = |it: &CatalogueEntry| {
        it.time <= job.header.time
            && it.safety != Some(Safety::Volumes)
            && layout::backup_of(&it.location) != layout::backup_of(&job.entry.location)
    };
    store.site_catalogue(id).await?.newest(is_other).await
}

/// Returns the summary of an earlier backup, without the Apps that were purged and the namespaces that were released
/// before the `new` one. Reads the archive if there are any, or if an older release wrote it without a summary.
async fn summary_of(
    store: &Store,
    earlier: &CatalogueEntry,
    new: &CatalogueEntry,
) -> Result<Summary, StoreError> {
    let mut purged = purged_apps(store, earlier, new).await?;
    // The only namespace of a Site cannot be released.
    let had_one = earlier.summary.as_ref().is_some_and(|it| it.kinds.get("Namespace") == Some(&1));
    let released =
        if had_one { Default::default() } else { store.released(&earlier.site.id).await? };
    if let Some(summary) =
        earlier.summary.as_ref().filter(|_| purged.is_empty() && !released.any_since(earlier.time))
    {
        return Ok(summary.clone());
    }
    let open = || {
        let expected =
            Expected { site: earlier.site.clone(), digest: Some(earlier.digest.clone()) };
        store.read(&earlier.location, expected)
    };
    let read = async {
        if !purged.is_empty() {
            let (mut reader, mut parts) = (open().await?, vec![]);
            while let Some(entry) = reader.next().await? {
                parts.extend(decide::parts(&entry.key, &entry.object));
            }
            decide::add_parts(&mut purged, &parts);
        }
        let (mut reader, mut tally) = (open().await?, Tally::default());
        while let Some(raw) = reader.next_raw().await? {
            if let Some(raw) = released.filter(raw, earlier.time)
                && !raw.derived
                && !purged.contains(&raw.key)
            {
                tally.add(&raw.key, raw.state, raw.live.as_ref(), || raw.object());
            }
        }
        Ok(tally.summary())
    };
    Ok(readable(read.await)?.unwrap_or_default())
}

/// Reports the first backup after a restore that skipped objects, and holds the restore's source backup.
fn incomplete_restore(job: &Job, last: &CatalogueEntry) -> Option<Loss> {
    let restore =
        job.last_restore.as_ref().filter(|it| it.missing() > 0 && it.verified_time >= last.time)?;
    let (name, left_out) = (&restore.restore_ref.name, restore.missing());
    Some(Loss {
        reason: Reason::RestoreIncomplete,
        detail: format!("was taken after Restore {name}, which skipped {left_out} of the objects"),
        fuller: restore.backup.as_ref().map_or(&last.location, |it| &it.location).clone(),
    })
}

/// Returns the Apps of the earlier backup that an approved deletion has purged since.
async fn purged_apps(
    store: &Store,
    earlier: &CatalogueEntry,
    new: &CatalogueEntry,
) -> Result<HashSet<ObjectKey>, StoreError> {
    let apps = |entry: &CatalogueEntry| entry.contents.clone().unwrap_or_default().apps;
    let (remaining, mut purged) = (apps(new), HashSet::new());
    for app in apps(earlier).iter().filter(|app| !remaining.contains(app)) {
        if store.purges_of(&app.id).await?.good.iter().any(|purge| purge.time >= earlier.time) {
            purged.insert(ObjectKey::new(names::GROUP, "App", Some(&app.namespace), &app.name));
        }
    }
    Ok(purged)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_only_what_a_restore_would_deliver() {
        let owned_by = |version, kind| json!({"metadata": {"ownerReferences": [{"apiVersion": version, "kind": kind}]}});
        for (kind, live, is_lost) in [
            ("CiliumEndpoint.cilium.io", owned_by("v1", "Pod"), false),
            ("Report.example.com", owned_by("apps/v1", "ReplicaSet"), false),
            ("Workflow.argoproj.io", json!({"status": {"finishedAt": "t"}}), false),
            ("Secret", owned_by("example.com/v1", "Database"), true),
            ("Database.example.com", json!({}), true),
        ] {
            let (mut tally, key) = (Tally::default(), format!("{kind}/acme/x").parse().unwrap());
            tally.add(&key, ObjectState::Ready, Some(&JsonText::of(&live)), Value::default);
            assert_eq!(
                tally.summary().lost_in(&Summary::default()).len(),
                usize::from(is_lost),
                "{kind}"
            );
            let released = Summary { transient: BTreeMap::new(), ..tally.summary() };
            assert_eq!(released.lost_in(&tally.summary()), [], "an upgrade loses nothing");
        }
    }
}
