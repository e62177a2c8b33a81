//! Decides whether to take a backup, and computes the Backup's status. Pure functions.

use std::time::Duration;

use kube::ResourceExt;

use super::decision::{Decision, Job, LastArchive, Next, SiteUpdate, Step};
use super::facts::{BackupResult, Facts, Outcome};
use super::saved_files::saved_files;
use super::schedule::decide::unrecorded_slot;
use crate::cluster::{EventRecord, clock_skew};
use crate::kinds::Condition;
use crate::kinds::SnapshotState;
use crate::kinds::format::counted;
use crate::kinds::saved::SavedObjects;
use crate::kinds::{
    BackupPurpose, BackupStatus, ConditionStatus, ConditionType, Conditions, CopyState, Deletion,
    HookStatus, LastBackup, NamespaceRef, Reason, Site, SiteRef, SiteState, Time, names,
};
use crate::store::{
    CatalogueEntry, CataloguedTenant, Header, Identity, Safety, Tiers, archive, catalogue, layout,
};
use std::collections::BTreeSet;

/// How long backups of an unchanged Site may refer to the same archive: one week.
const MAX_REUSE_SECONDS: i64 = 7 * 86_400;
/// An archive is not reused this close to its expiry. One day is longer than any backup may take.
const EXPIRY_MARGIN_SECONDS: i64 = 86_400;

const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for the Site controller to record a new namespace.
const NAMESPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum and maximum poll interval for a running hook or snapshot.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

pub fn decide(facts: &Facts, now: Time) -> Step {
    let old = facts.backup.status.clone().unwrap_or_default();
    // A Backup is taken only once, so that it cannot change while something depends on it.
    if old.has_ended() {
        return Step::Report(Decision {
            status: old,
            site_update: None,
            events: vec![],
            next: Next::Done,
        });
    }
    let reference = &facts.backup.spec.site_ref;
    let refuse = |reason, message: String| Step::Report(refused(facts, reason, message, now));
    if let Some(restore) = facts.stopped_for() {
        let message = format!(
            "stopped, because Restore {restore} is replacing a PVC whose snapshot was not ready"
        );
        return refuse(Reason::SnapshotFailed, message);
    }
    let Some(site) = &facts.site else {
        return refuse(Reason::SiteNotFound, format!("Site {} does not exist", reference.name));
    };
    let identity = Identity {
        name: site.name_any(),
        uid: site.uid().unwrap_or_default(),
        id: site.spec.id.clone(),
    };
    if reference.uid.as_ref().is_some_and(|uid| *uid != identity.uid)
        || reference.id.as_ref().is_some_and(|id| *id != identity.id)
    {
        let message = format!(
            "Site {} does not have the UID or ID in spec.siteRef; found {identity}",
            reference.name
        );
        return refuse(Reason::SiteNotFound, message);
    }
    if facts.is_site_purging() {
        let message =
            format!("Site {} is being purged, so a backup would be incomplete", identity.name);
        return refuse(Reason::EntityNotActive, message);
    }
    // A restore takes a safety backup of volumes before it has finished.
    let is_for_restore = facts.backup.safety_of().is_some();
    if site.status.as_ref().and_then(|s| s.state) == Some(SiteState::AwaitingRestore)
        && !is_for_restore
    {
        let message = format!(
            "Site {} is awaiting a restore; an empty backup would become its newest backup, so \
             restore the Site first",
            identity.name
        );
        return refuse(Reason::EntityNotActive, message);
    }
    if let Some(restore) =
        site.annotations().get(names::ANNOTATION_RESTORE).filter(|_| !is_for_restore)
    {
        let message = format!("waiting for Restore {restore} to finish restoring the Site");
        let next = poll(facts.backup.metadata.creation_timestamp.as_ref().map(Time::from), now);
        return Step::Report(not_succeeded(facts, Reason::Restoring, message, next, now));
    }
    // A restore selects the newest backup by time. A backup dated in the future would be selected
    // until that date.
    if let Some(skew) = facts.api_time.and_then(|api_time| clock_skew(now, api_time)) {
        let message = format!(
            "backups are paused because the clocks of the operator and the API server differ by \
             {} min; synchronize the clocks",
            skew / 60
        );
        let next = Next::Wait(CLOCK_POLL_INTERVAL);
        return Step::Report(not_succeeded(facts, Reason::ClocksDisagree, message, next, now));
    }
    let job = job(facts, identity, site, now);
    let ready = site.status.as_ref().and_then(|status| status.conditions.get(ConditionType::Ready));
    let is_settled = ready.is_some_and(|ready| {
        ready.observed_generation == site.metadata.generation
            && ready.reason != Reason::Progressing.as_str()
    });
    if job.namespaces != site.namespace_names() && !is_settled && !is_for_restore {
        let status =
            pending_status(facts, Reason::Progressing, "waiting for the Site's namespaces", now);
        return Step::Report(Decision {
            status,
            site_update: None,
            events: vec![],
            next: Next::Wait(NAMESPACE_POLL_INTERVAL),
        });
    }
    if job.namespaces.is_empty() {
        let why = ready.map_or("", |ready| &ready.message);
        return refuse(
            Reason::EntityNotActive,
            format!("Site {} owns no namespace: {why}", reference.name),
        );
    }
    Step::BackUp(job)
}

fn job(facts: &Facts, site: Identity, live: &Site, now: Time) -> Job {
    let backup = &facts.backup;
    let (name, uid) = (backup.name_any(), backup.uid().unwrap_or_default());
    let attempt = layout::Stamp::attempt(&site.name, now, &facts.attempt);
    let location = layout::archive(&site.id, &name, &uid, &attempt);
    let safety = match backup.safety_of() {
        Some(_) => Some(Safety::Volumes),
        None => backup.is_safety().then_some(Safety::Site),
    };
    // The Site records its restored namespaces only at the end of a restore.
    let status = live.status.as_ref().filter(|_| safety != Some(Safety::Volumes));
    Job {
        header: Header {
            format: archive::FORMAT.to_owned(),
            backup: name.clone(),
            site: site.clone(),
            time: now,
            resource_version: None,
        },
        site_object: facts.site_object.clone(),
        namespaces: facts.owned.clone(),
        recorded: status.map(|status| status.namespaces.clone()).unwrap_or_default(),
        predecessor: facts.last.as_ref().and_then(|last| last.status.as_ref()?.location.clone()),
        history: status.and_then(|status| status.history.clone()).unwrap_or_default(),
        last_restore: status.and_then(|status| status.last_restore.clone()).map(Box::new),
        claim_rules: live.spec.claims.clone(),
        keep_backups: facts.keep_backups,
        follows_repair: backup.annotations().contains_key(crate::kinds::names::ANNOTATION_REPAIR),
        saves_changes: facts.saves_changes && safety.is_none(),
        saves_data: facts.takes_snapshots || facts.stores_data || has_dumps(facts),
        entry: CatalogueEntry {
            format: catalogue::FORMAT.to_owned(),
            backup: name,
            site,
            tenant: Some(CataloguedTenant::Clear(live.spec.tenant.clone())),
            purpose: backup.spec.purpose,
            time: now,
            location,
            digest: String::new(),
            objects: 0,
            bytes: 0,
            objects_location: None,
            keys_digest: None,
            resource_versions: None,
            changed_objects: None,
            keep_until_time: backup.spec.keep_until_time,
            contents: None,
            summary: None,
            storage: None,
            data: vec![],
            failed: vec![],
            safety,
            tiers: Tiers::default(),
            keeps_previous: backup.labels().contains_key(names::LABEL_ON_CHANGE)
                || backup.annotations().contains_key(names::ANNOTATION_REPAIR),
            covers_holds: vec![],
        },
        // A backup for a deletion never shares its archive.
        last: facts
            .last
            .as_ref()
            .filter(|_| backup.spec.purpose == BackupPurpose::Scheduled)
            .filter(|last| last.spec.purpose != BackupPurpose::BeforeDeletion)
            .and_then(|last| {
                let status = last.status.clone()?;
                Some(Box::new(LastArchive {
                    location: status.location?,
                    digest: status.digest?,
                    keep_seconds: live.spec.keep_seconds(),
                }))
            }),
    }
}

/// Returns whether a new backup may refer to the last backup's archive, which dates from `written`.
/// Reuse is limited in time, because the loss of one file would lose every backup that refers to
/// it. An archive that may expire during the backup is not reused either.
pub fn may_reuse_archive(
    last: &CatalogueEntry,
    written: Time,
    keep_seconds: Option<i64>,
    now: Time,
) -> bool {
    let by_site = keep_seconds.map(|seconds| last.time.plus_seconds(seconds));
    let kept_until = last.keep_until_time.into_iter().chain(by_site).max();
    now.seconds_since(written) < MAX_REUSE_SECONDS
        && kept_until.is_none_or(|until| until > now.plus_seconds(EXPIRY_MARGIN_SECONDS))
}

/// Returns an error message if a collected namespace has a different UID than the Site recorded. A
/// backup of it would become the newest backup and lack the lost objects.
pub fn replaced_namespace(recorded: &[NamespaceRef], collected: &[NamespaceRef]) -> Option<String> {
    let old =
        recorded.iter().find(|old| collected.iter().any(|n| n.name == old.name && n != *old))?;
    Some(format!(
        "namespace {} was recreated (the Site recorded UID {}); restore the Site first",
        old.name, old.uid
    ))
}

pub fn report(facts: &Facts, outcome: &Outcome, now: Time) -> Decision {
    match outcome {
        Outcome::Verified(result) => verified(facts, result, now),
        Outcome::NotVerified(result, why) => {
            let next = Next::Retry(why.clone());
            let mut decision = not_succeeded(facts, Reason::VerifyFailed, why.clone(), next, now);
            let status = &mut decision.status;
            record_result(status, facts, result, now);
            let written = format!("{} written", counted(result.objects, "object"));
            set(status, ConditionType::Succeeded, true, Reason::Written, &written, now);
            set(status, ConditionType::Verified, false, Reason::VerifyFailed, why, now);
            decision
        }
        Outcome::Failed(reason, why) => {
            not_succeeded(facts, *reason, why.clone(), Next::Retry(why.clone()), now)
        }
    }
}

fn verified(facts: &Facts, result: &BackupResult, now: Time) -> Decision {
    let mut status = status_of(facts);
    status.completion_time = Some(now);
    record_result(&mut status, facts, result, now);
    let objects = counted(result.objects, "object");
    let mut message = match &result.same_as {
        None => format!("{objects} written and verified"),
        Some(backup) => {
            format!("{objects}, unchanged since Backup {backup}; verified its archive")
        }
    };
    let mut add = |number: usize, noun: &str, detail: &str| {
        if number > 0 {
            message += &format!("; {} {detail}", counted(number, noun));
        }
    };
    let unprotected = result.volumes.iter().filter(|volume| volume.is_unprotected());
    add(unprotected.count(), "volume", "without a snapshot or copy");
    add(result.stored_volumes.len(), "PVC", "in the backup store");
    let elsewhere = result.volumes.iter().filter(|volume| volume.stored_time.is_none());
    add(elsewhere.count(), "PVC", "not in the backup store");
    let copies = status.data.iter().flat_map(|data| &data.copies);
    let skipped = copies.filter(|copy| copy.state == CopyState::Skipped);
    add(skipped.count(), "copy", "skipped, see status.data");
    if let Some(first) = result.lost_volumes.first() {
        add(result.lost_volumes.len(), "PVC", &format!("with a lost volume: {first}"));
    }
    if let Some(first) = result.saved_separately.first() {
        add(result.saved_separately.len(), "set", "of PVCs not from one instant");
        set(
            &mut status,
            ConditionType::VolumesConsistent,
            false,
            Reason::SavedSeparately,
            first,
            now,
        );
    }
    let changed = result.changed.count.try_into().unwrap_or_default();
    add(changed, "object", "changed during the backup, see status.changedObjects");
    if !status.data.as_ref().is_some_and(|data| data.temporary_snapshots) {
        add(status.snapshots.len(), "snapshot", "ready");
    }
    let failed = |hooks: &[HookStatus]| hooks.iter().filter(|hook| hook.state.is_error()).count();
    add(failed(&status.hooks), "hook", "failed, see status.hooks");
    add(failed(&status.after_snapshot_hooks), "hook", "failed, see status.afterSnapshotHooks");
    status.conditions.unset(ConditionType::Reconciling);
    status.conditions.unset(ConditionType::Stalled);
    set(&mut status, ConditionType::Succeeded, true, Reason::Written, &message, now);
    set(&mut status, ConditionType::Verified, true, Reason::Verified, &message, now);
    let (name, objects) = (facts.backup.name_any(), result.objects);
    let last_backup = LastBackup { name, verified_time: now, objects };
    let slot = facts.site.as_ref().and_then(|site| unrecorded_slot(site, &last_backup));
    let verified = EventRecord::normal(Reason::Verified, message);
    let loss = result.loss.as_ref().zip(facts.site.as_ref()).map(|(held, site)| {
        let message = site.describe_held(held);
        set(&mut status, ConditionType::LossDetected, true, held.reason(), &message, now);
        EventRecord::warning(held.reason(), message)
    });
    let saved_files = facts.site.as_ref().and_then(|site| saved_files(&site.spec, &status));
    let saved_objects = result
        .content
        .clone()
        .map(|content| SavedObjects { digest: result.digest.clone(), content });
    Decision {
        status,
        site_update: facts.backup.safety_of().is_none().then(|| SiteUpdate {
            saved_files,
            saved_objects,
            last_backup: Some(last_backup),
            held: result.held.clone(),
            stored_volumes: result.stored_volumes.clone(),
            slot,
        }),
        events: lost_volumes_event(result).into_iter().chain(loss).chain([verified]).collect(),
        next: Next::Done,
    }
}

/// Reports a backup that is in the catalogue, although `failure` says that it lacks some data.
pub fn partial(facts: &Facts, result: &BackupResult, failure: Decision, now: Time) -> Decision {
    let Decision { mut status, site_update, mut events, .. } = verified(facts, result, now);
    let stalled = failure.status.conditions.get(ConditionType::Stalled).cloned();
    let is_about_failure =
        |it: &Condition| stalled.as_ref().is_some_and(|of| of.reason == it.reason);
    for mut condition in failure.status.conditions.iter().filter(|it| is_about_failure(it)).cloned()
    {
        condition.message += &format!(
            ". The rest is stored as a partial backup with {}, which can be restored",
            counted(result.objects, "object")
        );
        status.conditions.retain(|it| it.type_ != condition.type_);
        status.conditions.push(condition);
    }
    events.retain(|event| event.reason != Reason::Verified);
    events.extend(failure.events);
    let site_update =
        site_update.map(|update| SiteUpdate { last_backup: None, slot: None, ..update });
    Decision { status, site_update, events, next: Next::Done }
}

/// Returns the PVCs and dumps whose snapshot or copy has failed.
pub fn failed_data(facts: &Facts) -> Vec<String> {
    let status = status_of(facts);
    let snapshots = status.snapshots.into_iter().filter(|it| it.state == SnapshotState::Failed);
    let copies = status.data.into_iter().flat_map(|data| data.copies);
    let copies = copies.filter(|it| it.state == CopyState::Failed).map(|it| it.name);
    snapshots.map(|it| it.claim).chain(copies).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether a hook of the Site writes a dump in this Backup.
pub fn has_dumps(facts: &Facts) -> bool {
    let site = facts.site.iter().filter(|_| facts.backup.safety_of().is_none());
    site.flat_map(|site| site.hooks().before_backup).any(|hook| hook.dump.is_some())
}

/// Updates `Verified` of a completed Backup after its archive, snapshots and data were checked again.
/// Returns `None` if nothing changes. The Backup stays completed, because a new attempt would capture
/// a different point in time.
pub fn reverified(
    old: &BackupStatus,
    damage: Option<(Reason, String)>,
    now: Time,
) -> Option<(BackupStatus, EventRecord)> {
    let reason = damage.as_ref().map_or(Reason::Verified, |(reason, _)| *reason);
    if old.conditions.get(ConditionType::Verified).is_some_and(|it| it.reason == reason.as_str()) {
        return None;
    }
    let mut status = old.clone();
    let Some((_, damage)) = damage else {
        let message = "the backup can be restored again";
        status.conditions.unset(ConditionType::Stalled);
        set(&mut status, ConditionType::Verified, true, reason, message, now);
        if status.conditions.get(ConditionType::SnapshotsReady).is_some() {
            set(
                &mut status,
                ConditionType::SnapshotsReady,
                true,
                Reason::SnapshotsReady,
                message,
                now,
            );
        }
        if status
            .conditions
            .get(ConditionType::DataStored)
            .is_some_and(|it| it.reason == Reason::DataDamaged.as_str())
        {
            set(&mut status, ConditionType::DataStored, true, Reason::DataStored, message, now);
        }
        return Some((status, EventRecord::normal(reason, message.to_owned())));
    };
    let message = format!("this backup cannot be restored: {damage}");
    set(&mut status, ConditionType::Verified, false, reason, &message, now);
    set(&mut status, ConditionType::Stalled, true, reason, &message, now);
    match reason {
        Reason::SnapshotMissing => {
            set(&mut status, ConditionType::SnapshotsReady, false, reason, &damage, now)
        }
        Reason::DataDamaged => {
            set(&mut status, ConditionType::DataStored, false, reason, &damage, now)
        }
        _ => {}
    }
    Some((status, EventRecord::warning(reason, message)))
}

/// Returns a warning about PVCs that have lost their volume, whose data no backup can restore.
fn lost_volumes_event(result: &BackupResult) -> Option<EventRecord> {
    if result.lost_volumes.is_empty() {
        return None;
    }
    let text = format!(
        "{}. This backup has no data for these PVCs, and a restore stops at them. Recover the \
         data from an earlier snapshot, or delete the PVCs if you do not need it",
        result.lost_volumes.iter().take(5).cloned().collect::<Vec<_>>().join("; ")
    );
    Some(EventRecord::warning(Reason::DiskMissing, text))
}

pub fn reference_to(site: &Site) -> SiteRef {
    SiteRef { name: site.name_any(), uid: site.uid(), id: Some(site.spec.id.clone()) }
}

fn record_result(status: &mut BackupStatus, facts: &Facts, result: &BackupResult, now: Time) {
    status.site = facts.site.as_ref().map(reference_to);
    status.location = Some(result.location.clone());
    status.digest = Some(result.digest.clone());
    status.objects = Some(result.objects);
    status.bytes = Some(result.bytes);
    status.signed_by.clone_from(&result.signed_by);
    status.volumes.clone_from(&result.volumes);
    let (encrypted, reason, message) = match result.recipients {
        0 => {
            let hint = "Secrets are stored unencrypted in the backup store; start the operator with \
                 --age-recipient (docs/reference/store.md)";
            (false, Reason::NotEncrypted, hint.to_owned())
        }
        n => {
            (true, Reason::Encrypted, format!("encrypted with age to {}", counted(n, "recipient")))
        }
    };
    set(status, ConditionType::Encrypted, encrypted, reason, &message, now);
    status.resource_versions = Some(result.versions.clone());
    status.changed_objects = Some(result.changed.clone()).filter(|changed| changed.count > 0);
}

/// Returns why this Backup skips the Site's hooks, if it does. Hooks are skipped while the Site or
/// one of its Apps is held, because the workloads may be scaled down. The first Backup of a
/// DeletionRequest runs before the scale-down, so it runs the hooks.
pub fn why_hooks_are_skipped(facts: &Facts) -> Option<String> {
    if facts.backup.safety_of().is_some() {
        return Some("skipped because the Site is being restored".to_owned());
    }
    let deletion = facts.site.as_ref()?.status.as_ref().and_then(|s| s.deletion.as_ref());
    let for_request = facts.backup.spec.purpose == BackupPurpose::BeforeDeletion;
    let request = facts.backup.labels().get(names::LABEL_REQUEST_UID);
    let held_by_other_request = |app: &&Deletion| request != Some(&app.request_uid);
    if let Some(app) = facts.held_apps.iter().find(held_by_other_request) {
        return Some(format!(
            "skipped because DeletionRequest {} holds an App of the Site, so its workloads may be \
             scaled down",
            app.request_ref.name
        ));
    }
    match deletion {
        _ if for_request && facts.has_earlier_backup => Some(
            "skipped because an earlier Backup of the same DeletionRequest ran the hooks, and the \
             held workloads may be scaled down"
                .to_owned(),
        ),
        Some(deletion) if !for_request || deletion.retention_end_time.is_some() => Some(format!(
            "skipped because DeletionRequest {} holds the Site, so its workloads may be scaled \
             down",
            deletion.request_ref.name
        )),
        _ => None,
    }
}

/// Returns the status that a slow backup shows while it is in progress.
pub fn in_progress(facts: &Facts, now: Time) -> BackupStatus {
    let message = "writing and verifying the archive";
    pending_status(facts, Reason::Progressing, message, now)
}

pub fn pending_status(facts: &Facts, reason: Reason, message: &str, now: Time) -> BackupStatus {
    let mut status = status_of(facts);
    set(&mut status, ConditionType::Reconciling, true, reason, message, now);
    let (unknown, generation) = (ConditionStatus::Unknown, status.observed_generation);
    status.conditions.set(ConditionType::Succeeded, unknown, reason, message, generation, now);
    status
}

pub fn waiting_for_hook(facts: &Facts, message: &str, now: Time) -> Decision {
    let status = pending_status(facts, Reason::HookRunning, message, now);
    let hooks = status.hooks.iter().chain(&status.after_snapshot_hooks);
    let next = poll(hooks.filter_map(|hook| hook.start_time).max(), now);
    Decision { status, site_update: None, events: vec![], next }
}

/// Polls less often the longer something has been running.
pub fn poll(started: Option<Time>, now: Time) -> Next {
    let since = started.map_or(0, |started| now.seconds_since(started)).unsigned_abs();
    Next::Wait((Duration::from_secs(since) / 10).clamp(POLL_INTERVALS.0, POLL_INTERVALS.1))
}

/// Fails the Backup permanently after a hook with `onError: Fail` failed. A retry is impossible
/// because a hook never runs twice for the same Backup.
pub fn hook_failed(facts: &Facts, reason: Reason, why: &str, now: Time) -> Decision {
    let next_step = match facts.backup.spec.purpose {
        BackupPurpose::BeforeDeletion => "cancel the DeletionRequest and create a new one",
        _ => "create a new Backup",
    };
    let message = format!(
        "backup failed: {why}; a hook runs only once for each Backup, so fix the Site's \
         spec.hooks, then {next_step}"
    );
    refused(facts, reason, message, now)
}

pub fn refused(facts: &Facts, reason: Reason, message: String, now: Time) -> Decision {
    let mut decision = not_succeeded(facts, reason, message.clone(), Next::Done, now);
    let status = &mut decision.status;
    status.conditions.unset(ConditionType::Reconciling);
    set(status, ConditionType::Stalled, true, reason, &message, now);
    status.completion_time = Some(now);
    decision
}

fn not_succeeded(
    facts: &Facts,
    reason: Reason,
    message: String,
    next: Next,
    now: Time,
) -> Decision {
    let mut status = status_of(facts);
    status.conditions.unset(ConditionType::Queued);
    // Emit an event only when the reason changes, not on every attempt.
    let previous = status.conditions.get(ConditionType::Succeeded);
    let is_repeat = previous.is_some_and(|condition| condition.reason == reason.as_str());
    set(&mut status, ConditionType::Reconciling, true, reason, &message, now);
    set(&mut status, ConditionType::Succeeded, false, reason, &message, now);
    let events = if is_repeat { vec![] } else { vec![EventRecord::warning(reason, message)] };
    Decision { status, site_update: None, events, next }
}

fn status_of(facts: &Facts) -> BackupStatus {
    let old = facts.backup.status.clone().unwrap_or_default();
    BackupStatus { observed_generation: facts.backup.metadata.generation, ..old }
}

pub fn set(
    status: &mut BackupStatus,
    type_: ConditionType,
    is_true: bool,
    reason: Reason,
    message: &str,
    now: Time,
) {
    let value = if is_true { ConditionStatus::True } else { ConditionStatus::False };
    status.conditions.set(type_, value, reason, message, status.observed_generation, now);
}

#[cfg(test)]
#[path = "decide_tests.rs"]
pub mod tests;
