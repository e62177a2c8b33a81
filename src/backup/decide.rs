//! What to do about a Backup, and what to say of it. Pure.

use std::time::Duration;

use kube::ResourceExt;

use super::decision::{Decision, ForSite, Job, LastArchive, Next, Step};
use super::facts::{Facts, MadeBackup, Outcome};
use super::schedule::decide::unnoted_slot;
use crate::api::words::counted;
use crate::api::{
    BackupPurpose, BackupStatus, ConditionStatus, ConditionType, Conditions, Deletion,
    DeletionPhase, LastBackup, NamespaceRef, Protection, Reason, Site, SiteRef, SiteState, Time,
    names,
};
use crate::cluster::{EventRecord, clock_skew};
use crate::store::{
    CatalogueEntry, CataloguedTenant, Header, Identity, StoreError, archive, catalogue, layout,
};

/// For so long later backups refer to an archive, as long as the site does not change: a week.
const SERVES_SECONDS: i64 = 7 * 86_400;
/// So long before it may expire they don't: a day, which is longer than any backup may take.
const MARGIN_SECONDS: i64 = 86_400;

const RESTORING: Duration = Duration::from_secs(10);

const CLOCKS: Duration = Duration::from_secs(30);
/// How long to wait for the Site controller to record a new namespace.
const NAMESPACES: Duration = Duration::from_secs(1);

/// Between two looks at a hook that is under way: at first, and at most.
const HOOK_LOOKS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

pub fn decide(facts: &Facts, now: Time) -> Step {
    let old = facts.backup.status.clone().unwrap_or_default();
    // A Backup is made once: what depends on it must not be able to change under it.
    if old.has_ended() {
        return Step::Report(Decision {
            status: old,
            for_site: None,
            notes: vec![],
            next: Next::Done,
        });
    }
    let reference = &facts.backup.spec.site_ref;
    let refuse = |reason, message: String| Step::Report(refused(facts, reason, message, now));
    let Some(site) = &facts.site else {
        return refuse(Reason::SiteNotFound, format!("there is no Site {}", reference.name));
    };
    let identity = Identity {
        name: site.name_any(),
        uid: site.uid().unwrap_or_default(),
        id: site.spec.id.clone(),
    };
    if reference.uid.as_ref().is_some_and(|uid| *uid != identity.uid)
        || reference.id.as_ref().is_some_and(|id| *id != identity.id)
    {
        let message = format!("the Site {} is another one: {identity}", reference.name);
        return refuse(Reason::SiteNotFound, message);
    }
    let deletion = site.status.as_ref().and_then(|s| s.deletion.as_ref());
    if deletion.is_some_and(|d| d.phase == DeletionPhase::Purging) {
        let message = format!("the Site {} is being purged: what is left is not it", identity.name);
        return refuse(Reason::EntityNotActive, message);
    }
    if site.status.as_ref().and_then(|s| s.state) == Some(SiteState::AwaitingRestore) {
        let message = format!(
            "the Site {} awaits its restore: a backup of it now would be the newest one, and hold nothing",
            identity.name
        );
        return refuse(Reason::EntityNotActive, message);
    }
    if let Some(restore) = site.annotations().get(names::ANNOTATION_RESTORE) {
        let message = format!("waits until the Restore {restore} of the site has ended");
        let next = Next::Wait(RESTORING);
        return Step::Report(not_made(facts, Reason::Restoring, message, next, now));
    }
    // By its time a restore knows the newest backup: one from the future would be it for years.
    if let Some(skew) = facts.api_time.and_then(|api_time| clock_skew(now, api_time)) {
        let message = format!(
            "no backup is made while the operator's clock and the API server's differ by {} min: set them right",
            skew / 60
        );
        let next = Next::Wait(CLOCKS);
        return Step::Report(not_made(facts, Reason::ClocksDisagree, message, next, now));
    }
    let job = job(facts, identity, site, now);
    let ready = site.status.as_ref().and_then(|status| status.conditions.get(ConditionType::Ready));
    let is_settled = ready.is_some_and(|ready| {
        ready.observed_generation == site.metadata.generation
            && ready.reason != Reason::Progressing.as_str()
    });
    if job.namespaces != site.namespace_names() && !is_settled {
        let status =
            unknown_yet(facts, Reason::Progressing, "waiting for the Site's namespaces", now);
        return Step::Report(Decision {
            status,
            for_site: None,
            notes: vec![],
            next: Next::Wait(NAMESPACES),
        });
    }
    if job.namespaces.is_empty() {
        let why = ready.map_or("", |ready| &ready.message);
        return refuse(
            Reason::EntityNotActive,
            format!("the Site {} owns no namespace: {why}", reference.name),
        );
    }
    Step::BackUp(job)
}

fn job(facts: &Facts, site: Identity, live: &Site, now: Time) -> Job {
    let backup = &facts.backup;
    let (name, uid) = (backup.name_any(), backup.uid().unwrap_or_default());
    let location = layout::archive(&site.id, &name, &uid, &facts.attempt);
    let status = live.status.as_ref();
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
        last_restore: status.and_then(|status| status.last_restore.clone()).map(Box::new),
        claim_rules: live.spec.claims.clone(),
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
        },
        // What a deletion rests on is that request's alone.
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
                    keep_seconds: live.spec.backup.as_ref().map(|backup| backup.keep_seconds),
                }))
            }),
    }
}

/// Whether another backup may refer to the archive of the last one, which was written then. Not for ever: what is
/// in one file alone is lost with it. Nor where the last one may expire meanwhile.
pub fn may_serve_again(
    last: &CatalogueEntry,
    written: Time,
    keep_seconds: Option<i64>,
    now: Time,
) -> bool {
    let by_site = keep_seconds.map(|seconds| last.time.plus_seconds(seconds));
    let kept_until = last.keep_until_time.into_iter().chain(by_site).max();
    now.seconds_since(written) < SERVES_SECONDS
        && kept_until.is_none_or(|until| until > now.plus_seconds(MARGIN_SECONDS))
}

/// Why what was collected is not the site: one of its namespaces is another one than the Site has
/// recorded. A backup of it would be the newest one, and hold nothing of what was lost.
pub fn replaced_namespace(recorded: &[NamespaceRef], collected: &[NamespaceRef]) -> Option<String> {
    let old =
        recorded.iter().find(|old| collected.iter().any(|n| n.name == old.name && n != *old))?;
    Some(format!(
        "the namespace {} is not the one that the Site had (UID {}): restore the site first",
        old.name, old.uid
    ))
}

pub fn report(facts: &Facts, outcome: &Outcome, now: Time) -> Decision {
    match outcome {
        Outcome::Verified(result) => verified(facts, result, now),
        Outcome::NotVerified(result, why) => {
            let next = Next::Retry(why.clone());
            let mut decision = not_made(facts, Reason::VerifyFailed, why.clone(), next, now);
            let status = &mut decision.status;
            write_down(status, facts, result, now);
            let written = format!("{} written", counted(result.objects, "object"));
            set(status, ConditionType::Succeeded, true, Reason::Written, &written, now);
            set(status, ConditionType::Verified, false, Reason::VerifyFailed, why, now);
            decision
        }
        Outcome::Failed(reason, why) => {
            not_made(facts, *reason, why.clone(), Next::Retry(why.clone()), now)
        }
    }
}

fn verified(facts: &Facts, result: &MadeBackup, now: Time) -> Decision {
    let mut status = status_of(facts);
    status.completion_time = Some(now);
    write_down(&mut status, facts, result, now);
    let objects = counted(result.objects, "object");
    let mut message = match &result.same_as {
        None => format!("{objects} written and read back"),
        Some(backup) => {
            format!("{objects}, unchanged since the Backup {backup}, whose archive was read back")
        }
    };
    let mut add = |number: usize, what: &str| {
        if number > 0 {
            message += &format!("; {number} {what}");
        }
    };
    let bare = result.volumes.iter().filter(|v| v.protection == Protection::None);
    add(bare.count(), "volumes are protected by nothing");
    if let Some(first) = result.lost_disks.first() {
        add(result.lost_disks.len(), &format!("claims have lost their disk: {first}"));
    }
    let changed = "objects were changed while it was made, see status.changedObjects";
    add(result.changed.count.try_into().unwrap_or_default(), changed);
    let hooks = status.hooks.iter().filter(|hook| hook.state.is_error());
    add(hooks.count(), "hooks did not end well, see status.hooks");
    status.conditions.unset(ConditionType::Reconciling);
    status.conditions.unset(ConditionType::Stalled);
    set(&mut status, ConditionType::Succeeded, true, Reason::Written, &message, now);
    set(&mut status, ConditionType::Verified, true, Reason::Verified, &message, now);
    let (name, objects) = (facts.backup.name_any(), result.objects);
    let last_backup = LastBackup { name, verified_time: now, objects };
    let slot = facts.site.as_ref().and_then(|site| unnoted_slot(site, &last_backup));
    let verified = EventRecord::normal(Reason::Verified, message);
    let loss = result.loss.as_ref().zip(facts.site.as_ref()).map(|(held, site)| {
        let message = held.describe(&site.spec.id);
        set(&mut status, ConditionType::LossDetected, true, held.reason(), &message, now);
        EventRecord::warning(held.reason(), message)
    });
    Decision {
        status,
        for_site: Some(ForSite { last_backup, held: result.held.clone(), slot }),
        notes: lost_disks(result).into_iter().chain(loss).chain([verified]).collect(),
        next: Next::Done,
    }
}

/// Updates `Verified` of a completed Backup after its archive was read again. Returns `None` if
/// nothing changes. The Backup stays completed: a new attempt would capture another moment.
pub fn reverified(
    old: &BackupStatus,
    damage: Option<&StoreError>,
    now: Time,
) -> Option<(BackupStatus, EventRecord)> {
    if old.conditions.is_true(ConditionType::Verified) == damage.is_none() {
        return None;
    }
    let mut status = old.clone();
    let Some(damage) = damage else {
        let message = "the archive is readable again";
        status.conditions.unset(ConditionType::Stalled);
        set(&mut status, ConditionType::Verified, true, Reason::Verified, message, now);
        return Some((status, EventRecord::normal(Reason::Verified, message.to_owned())));
    };
    let (reason, message) =
        (Reason::ArchiveInvalid, format!("this backup cannot be restored: {damage}"));
    set(&mut status, ConditionType::Verified, false, reason, &message, now);
    set(&mut status, ConditionType::Stalled, true, reason, &message, now);
    Some((status, EventRecord::warning(reason, message)))
}

/// What is told of claims without their disks: a backup cannot give them back what was on them.
fn lost_disks(result: &MadeBackup) -> Option<EventRecord> {
    if result.lost_disks.is_empty() {
        return None;
    }
    let text = format!(
        "{}. No backup holds what was on a disk, and a restore stops at these claims: bring the data back from a copy of the storage system, or delete the claims if nobody needs it",
        result.lost_disks.iter().take(5).cloned().collect::<Vec<_>>().join("; ")
    );
    Some(EventRecord::warning(Reason::DiskMissing, text))
}

fn write_down(status: &mut BackupStatus, facts: &Facts, result: &MadeBackup, now: Time) {
    status.site = facts.site.as_ref().map(|site| SiteRef {
        name: site.name_any(),
        uid: site.uid(),
        id: Some(site.spec.id.clone()),
    });
    status.location = Some(result.location.clone());
    status.digest = Some(result.digest.clone());
    status.objects = Some(result.objects);
    status.bytes = Some(result.bytes);
    status.signed_by.clone_from(&result.signed_by);
    status.volumes.clone_from(&result.volumes);
    let (encrypted, reason, message) = match result.recipients {
        0 => {
            let hint = "Secrets lie readable in the store: start the operator with --age-recipient (docs/archive-format.md)";
            (false, Reason::NotEncrypted, hint.to_owned())
        }
        n => (true, Reason::Encrypted, format!("encrypted with age to {n} recipients")),
    };
    set(status, ConditionType::Encrypted, encrypted, reason, &message, now);
    status.resource_versions = Some(result.versions.clone());
    status.changed_objects = Some(result.changed.clone()).filter(|changed| changed.count > 0);
}

/// Why no hook of the Site is run for this Backup, if none is: not while the Site or an App of it is held,
/// when its workloads are, or may be, out of service. The first Backup of a request comes before that.
pub fn why_hooks_are_skipped(facts: &Facts) -> Option<String> {
    let deletion = facts.site.as_ref()?.status.as_ref().and_then(|s| s.deletion.as_ref());
    let for_request = facts.backup.spec.purpose == BackupPurpose::BeforeDeletion;
    let request = facts.backup.labels().get(names::LABEL_REQUEST_UID);
    let of_others = |app: &&Deletion| request != Some(&app.request_uid);
    if let Some(app) = facts.held_apps.iter().find(of_others) {
        return Some(format!(
            "not run: an App of the Site is held for the DeletionRequest {}, its workloads may be out of service",
            app.request_ref.name
        ));
    }
    match deletion {
        _ if for_request && facts.follows => {
            Some("not run: an earlier Backup of the same DeletionRequest has run the hooks, and what is held may be out of service".to_owned())
        }
        Some(deletion) if !for_request || deletion.retention_end_time.is_some() => Some(format!(
            "not run: the Site is held for the DeletionRequest {}, its workloads may be out of service",
            deletion.request_ref.name
        )),
        _ => None,
    }
}

/// What a Backup says while the site is read and written, where that takes long.
pub fn under_way(facts: &Facts, now: Time) -> BackupStatus {
    let message = "the site is being read, written and read back";
    unknown_yet(facts, Reason::Progressing, message, now)
}

fn unknown_yet(facts: &Facts, reason: Reason, message: &str, now: Time) -> BackupStatus {
    let mut status = status_of(facts);
    set(&mut status, ConditionType::Reconciling, true, reason, message, now);
    let (unknown, generation) = (ConditionStatus::Unknown, status.observed_generation);
    status.conditions.set(ConditionType::Succeeded, unknown, reason, message, generation, now);
    status
}

pub fn hook_runs(facts: &Facts, message: &str, now: Time) -> Decision {
    let status = unknown_yet(facts, Reason::HookRunning, message, now);
    let begun = status.hooks.iter().filter_map(|hook| hook.start_time).max();
    // A long one is looked at less often.
    let since = begun.map_or(0, |begun| now.seconds_since(begun)).unsigned_abs();
    let wait = (Duration::from_secs(since) / 10).clamp(HOOK_LOOKS.0, HOOK_LOOKS.1);
    Decision { status, for_site: None, notes: vec![], next: Next::Wait(wait) }
}

/// A hook did not end well, and nothing goes on after it: the Backup can never be made, because no
/// hook is run twice for it.
pub fn hook_failed(facts: &Facts, reason: Reason, why: &str, now: Time) -> Decision {
    let again = match facts.backup.spec.purpose {
        BackupPurpose::BeforeDeletion => "cancel the DeletionRequest, and make another one",
        _ => "make another Backup",
    };
    let message = format!(
        "not made: {why}; no hook is run twice for one backup: correct the Site's spec.hooks, then {again}"
    );
    refused(facts, reason, message, now)
}

fn refused(facts: &Facts, reason: Reason, message: String, now: Time) -> Decision {
    let mut decision = not_made(facts, reason, message.clone(), Next::Done, now);
    let status = &mut decision.status;
    status.conditions.unset(ConditionType::Reconciling);
    set(status, ConditionType::Stalled, true, reason, &message, now);
    status.completion_time = Some(now);
    decision
}

fn not_made(facts: &Facts, reason: Reason, message: String, next: Next, now: Time) -> Decision {
    let mut status = status_of(facts);
    // Said once, not at every attempt.
    let said = status.conditions.get(ConditionType::Succeeded);
    let known = said.is_some_and(|condition| condition.message == message);
    set(&mut status, ConditionType::Reconciling, true, reason, &message, now);
    set(&mut status, ConditionType::Succeeded, false, reason, &message, now);
    let notes = if known { vec![] } else { vec![EventRecord::warning(reason, message)] };
    Decision { status, for_site: None, notes, next }
}

fn status_of(facts: &Facts) -> BackupStatus {
    let old = facts.backup.status.clone().unwrap_or_default();
    BackupStatus { observed_generation: facts.backup.metadata.generation, ..old }
}

fn set(
    status: &mut BackupStatus,
    type_: ConditionType,
    holds: bool,
    reason: Reason,
    message: &str,
    now: Time,
) {
    let value = if holds { ConditionStatus::True } else { ConditionStatus::False };
    status.conditions.set(type_, value, reason, message, status.observed_generation, now);
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
