//! Says why an undo cannot vouch for a Site. Pure.

use super::notices::named;
use crate::cluster::objects::gaps::{Fault, Gap};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::facts::Version;
use crate::journal::read::Events;
use crate::kinds::{Command, ObjectSelector, Reason, RestoreFailure, Site, Time};
use crate::restore::job::failure;
use crate::store::Identity;

/// Fails a Site that has had objects of a kind which the API server cannot list.
pub fn unreadable<'a>(
    site: &Identity,
    keys: impl Iterator<Item = &'a ObjectKey>,
) -> Option<RestoreFailure> {
    let why = format!(
        "these were neither checked nor restored, because their kind cannot be listed: {}. Repair \
         its CRD, conversion webhook or APIService, and run the undo again",
        named(keys)?
    );
    Some(failure(&site.name, None, Reason::JournalGap, why))
}

/// Fails a Site for which neither the journal nor a backup can say what it has lost.
pub fn uncovered(site: &Identity, Gap { from, to, cause, .. }: &Gap) -> RestoreFailure {
    let why = format!(
        "objects that were deleted between {from} and {to} may stay lost, because {cause} and the \
         Site has no backup from that time or before. Check the Site, and deploy it again if \
         something is missing. If the accident began later, choose a later sinceTime (--since)"
    );
    failure(&site.name, None, Reason::JournalGap, why)
}

/// Fails a Site that has lost an object which the journal could not store.
pub fn unusable(site: &Identity, gap: &Gap) -> RestoreFailure {
    let why =
        format!("{}, so its deletion at {} was not recorded. Deploy it again", gap.cause, gap.to);
    failure(&site.name, None, Reason::JournalGap, why)
}

pub fn too_many(site: &Identity, unread_since: Time) -> RestoreFailure {
    let limit = Events::Deletions.max_versions();
    let why = format!(
        "one undo reads only about {limit} deletions of a Site. For the rest, run the undo again with \
         `--since={unread_since}`"
    );
    failure(&site.name, None, Reason::JournalGap, why)
}

/// Fails a Site whose journal has deletions that could not be read.
pub fn unread(site: &Identity, gap: &Gap) -> Option<RestoreFailure> {
    match &gap.fault {
        Fault::InvalidFile(error) => Some(failure(&site.name, None, Reason::ArchiveInvalid, error)),
        Fault::TooManyFiles | Fault::TooManyVersions => {
            let Gap { from, to, cause, .. } = gap;
            let why = format!(
                "the deletions between {from} and {to} were not compared with the backup, because \
                 {cause}. Check the Site for objects that were deleted on purpose"
            );
            Some(failure(&site.name, None, Reason::JournalGap, why))
        }
        Fault::Unrecorded | Fault::StalledWriter => None,
    }
}

/// No backup can say which objects were changed in a gap.
pub fn unrecorded_changes(site: &Identity, gap: &Gap) -> RestoreFailure {
    let Gap { from, to, cause, kind, .. } = gap;
    let why = format!(
        "changes {}between {from} and {to} may not be undone, because {cause}. Compare the Site with \
         a backup: `kubectl reprieve diff site/{}`. If the accident began later, choose a later sinceTime (--since)",
        kind.as_ref().map(|kind| format!("to the kind {kind} ")).unwrap_or_default(),
        site.name
    );
    failure(&site.name, None, Reason::JournalGap, why)
}

pub fn bin_off(site: &Site) -> RestoreFailure {
    let why = format!(
        "its deletions are not recorded, because the recycle bin is off in DeletionPolicy {}. Run \
         `{}` to get what a backup has, or name only the other Sites with source.recycleBin.ids (--site). See \
         docs/reference/retention.md#recycle-bin",
        site.spec.policy_ref.name,
        Command::Restore { id: &site.spec.id, at: None },
    );
    failure(&Identity::of(site).name, None, Reason::JournalGap, why)
}

/// Fails a Site whose ID has had deletions in the period, for example in a lost cluster.
pub fn before_creation(
    site: &Identity,
    created: Time,
    deleted: &[Version],
) -> Option<RestoreFailure> {
    let why = format!(
        "deletions from before {created} are not undone, because this Site object did not exist \
         yet. They began at {} with {}. Restore those from an earlier backup, or choose a later \
         sinceTime (--since)",
        deleted.first()?.seen,
        named(deleted.iter().map(|it| &it.key))?,
    );
    Some(failure(&site.name, None, Reason::JournalGap, why))
}

pub fn lost_namespace(site: &Identity, name: &str, why: &str) -> RestoreFailure {
    let restore = Command::Restore { id: &site.id, at: None };
    let why = format!(
        "namespace {name} is lost, and {why}, or run `{restore}` and then undo with spec.revert (--revert)"
    );
    failure(&site.name, None, Reason::NamespaceLost, why)
}

pub fn replaced_namespace(site: &Identity, name: &str) -> RestoreFailure {
    let why = format!(
        "namespace {name} was deleted and created again, so it may belong to another tenant. Its \
         objects were not restored. See docs/reference/recovery.md#namespaces"
    );
    failure(&site.name, None, Reason::NamespaceLost, why)
}

pub fn unmatched(selector: &ObjectSelector, since: Time) -> RestoreFailure {
    let why = format!(
        "spec.include (--object) with {selector} matches no deletion or change since {since} that can be undone"
    );
    failure("", None, Reason::NothingToRestore, why)
}
