//! Decides whether a Site's objects are saved, and whether its first backup or one of its changes is due. Pure.

use kube::ResourceExt;

use crate::cluster::objects::activity::not_active;
use crate::cluster::objects::digest::ShortDigest;
use crate::cluster::objects::ended_backup::Ended;
use crate::cluster::objects::scheduled_backup;
use crate::cluster::runtime::schedule::hash;
use crate::fleet::facts::Scan;
use crate::kinds::{Backup, Site, Time, check, names};

/// A time that is further in the future was written while a clock was wrong.
const MAX_AHEAD_SECONDS: i64 = 60;
/// A scheduled backup that is this close saves the changes. Both at once would mix their hooks.
const SLOT_MARGIN_SECONDS: i64 = 120;
/// The deployment of a new tenant has usually ended after this time.
const DEPLOYMENT_SECONDS: i64 = 60;

#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub site: &'a Site,
    /// Without it, only the first backup can be due.
    pub interval_seconds: Option<i64>,
    /// The finished Backups of Sites with this name.
    pub backups: &'a [Ended],
    pub has_open_backup: bool,
    pub scan: Option<Scan>,
    /// [`Decision::matched`] of the previous decision.
    pub matched: Option<Scan>,
    /// When the Site last got a workload or a PVC.
    pub deployed: Option<Time>,
    /// Whether the inventory has found one. It also knows those that the journal has not seen appear.
    pub has_workloads: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The last scan that has found the objects of a backup.
    pub matched: Option<Scan>,
    /// The last time at which the Site's objects were those of a backup, or else the Site's creation.
    pub saved_time: Time,
    /// Whether its policy wants backups on change.
    pub saves_changes: bool,
    /// Whether `saved_time` is more than two intervals ago.
    pub is_overdue: bool,
    /// When the wait ended, if a backup is due.
    pub due_since: Option<Time>,
}

/// Returns `None` for a Site that gets no regular backups at present, such as a held one.
pub fn decide(facts: Facts<'_>, now: Time) -> Option<Decision> {
    let Facts { site, interval_seconds, scan, .. } = facts;
    if not_active(site).is_some() || check::is_scratch(site) {
        return None;
    }

    let created = Time::from(site.metadata.creation_timestamp.as_ref()?);
    let is_plausible = |time: &Time| time.seconds_since(now) <= MAX_AHEAD_SECONDS;
    let is_own =
        |backup: &&Ended| backup.created.is_some_and(|it| it >= created && is_plausible(&it));
    let own = || facts.backups.iter().filter(is_own);

    // A partial backup has all objects, and repeating it would not repair its volume.
    let is_readable = |backup: &&Ended| backup.verified || backup.is_partial;
    // A restore passes over safety backups.
    let archived = || own().filter(|backup| backup.digest.is_some() && !backup.is_safety);
    let is_saved = |scan: &Scan| archived().filter(is_readable).any(|it| has_saved(site, it, scan));
    let matched = scan.filter(is_saved).or(facts.matched.filter(is_saved));
    let backed_up = archived().filter(is_readable).filter_map(|backup| backup.created);
    let saved_time = backed_up.chain(matched.map(|it| it.time)).fold(created, Time::max);

    // A restore takes the newest backup, so it is not enough that an older one matches.
    let has_changed = match archived().max_by_key(|backup| backup.created).filter(is_readable) {
        Some(newest) => {
            scan.is_some_and(|it| Some(it.time) > newest.created && !has_saved(site, newest, &it))
        }
        None => true,
    };

    // A new or restored Site waits too, so that backups do not compete with the restore of a fleet.
    let restored = site.status.as_ref().and_then(|status| status.last_restore.as_ref());
    let restored = restored.map(|it| it.verified_time).filter(is_plausible);
    let last_attempt = own().filter_map(|backup| backup.created).max();
    let last = last_attempt.max(restored).unwrap_or(created);
    let interval_end = interval_seconds.filter(|_| has_changed).map(|it| last.plus_seconds(it));

    // The first backup of an adopted namespace is often taken before its tenant is deployed.
    let is_adopted = site.annotations().contains_key(names::ANNOTATION_FIRST_BACKUP);
    let is_new = own().count() <= usize::from(is_adopted) && restored.is_none();
    let found = (facts.has_workloads && last_attempt.is_none()).then_some(created);
    let deployed = facts.deployed.max(found).filter(|it| is_new && *it >= last);
    let first = deployed.map(|it| it.plus_seconds(DEPLOYMENT_SECONDS));
    let due = first.into_iter().chain(interval_end).min();
    let may_start = !facts.has_open_backup && !must_wait(site, now);

    Some(Decision {
        matched,
        saved_time,
        saves_changes: interval_seconds.is_some(),
        is_overdue: interval_seconds.is_some_and(|it| now.seconds_since(saved_time) > 2 * it),
        due_since: due.filter(|it| *it <= now && may_start),
    })
}

/// Whether only routine changes separate a backup from a scan.
fn has_saved(site: &Site, backup: &Ended, scan: &Scan) -> bool {
    let saved = site.status.as_ref().and_then(|status| status.saved_objects.as_ref());
    let saved = saved.filter(|it| ShortDigest::parse(&it.digest) == backup.digest);
    backup.digest == Some(scan.digest)
        || saved.is_some_and(|it| ShortDigest::parse(&it.content) == Some(scan.content))
}

fn must_wait(site: &Site, now: Time) -> bool {
    let Some(status) = &site.status else { return true };
    let is_suspended = site.spec.backup.as_ref().is_some_and(|backup| backup.suspend);
    let is_slot_near = status
        .next_backup_time
        .is_some_and(|slot| slot.seconds_since(now).abs() <= SLOT_MARGIN_SECONDS);
    // The restore that supplies the missing data needs the previous backup to stay the newest.
    let lacks_data = !status.missing_volumes.is_empty();
    is_suspended || is_slot_near || lacks_data
}

/// Returns the Backup that is due. Its name does not depend on `now`, so a retry creates no duplicate.
pub fn backup(site: &Site, due_since: Time, now: Time) -> Backup {
    let token = hash(&format!("{} {due_since}", site.uid().unwrap_or_default())) & 0xff_ffff_ffff;

    let name = scheduled_backup::name(site, &format!("changed-{token:010x}"));

    let mut backup = scheduled_backup::new(site, &name, now);
    backup.labels_mut().insert(names::LABEL_ON_CHANGE.to_owned(), "true".to_owned());
    backup
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
