//! Compares the legal holds in a Site's spec with their record, and decides whether they are in force. Pure.

use kube::ResourceExt;

use crate::cluster::objects::activity::not_active;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::format::listed;
use crate::kinds::legal_hold::{GRACE_SECONDS, SEPARATOR, holds};
use crate::kinds::{Backup, DeletionPhase, Reason, Site, SiteState, Time, names};
use crate::store::CatalogueEntry;
use crate::store::legal_holds::HoldRecord;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Record(HoldRecord),
    /// Put this reason into the spec, because it lacks a hold that nobody has lifted.
    Reinstate(String),
    /// The spec and the record agree.
    Report,
    Wait,
}

/// `last` is the record that the store has for the Site's ID.
///
/// A Site without a hold in its spec ends one only if its status shows that it had the hold, because
/// the guard has then checked the removal. Any other was restored, or recreated from Git.
pub fn decide(site: &Site, last: Option<&HoldRecord>, now: Time) -> Step {
    let wanted = site.spec.legal_hold.as_ref().map(|it| &*it.reason);
    let stored = last.and_then(|it| it.reason.as_deref());
    let next = HoldRecord::after(last, &site.spec.id, &site.name_any(), wanted, now);
    let lift = site.annotations().get(names::ANNOTATION_LIFT_HOLD);
    let is_intended = last.is_some_and(|it| lift == Some(&it.time.to_string()));
    let missing = &holds(stored) - &holds(wanted);
    if missing.is_empty() {
        let is_confirmed = is_intended && last.is_some_and(|it| it.keep_until.is_some());
        return if holds(stored) != holds(wanted) || is_confirmed {
            Step::Record(next)
        } else {
            Step::Report
        };
    }
    let had_it = site.status.as_ref().is_some_and(|it| it.legal_hold.is_some());
    if had_it && (is_intended || wanted.is_none()) {
        let mut next = next;
        next.keep_until = (!is_intended).then(|| now.plus_seconds(GRACE_SECONDS));
        return Step::Record(next);
    }
    // A recreation compares the spec with its record. No request proceeds while it runs.
    match site.annotations().contains_key(names::ANNOTATION_RECREATE) {
        true => Step::Wait,
        false => Step::Reinstate(Vec::from_iter(missing.into_iter().chain(wanted)).join(SEPARATOR)),
    }
}

/// What has been done to preserve a Site since its hold was recorded.
#[derive(Default)]
pub struct Preserved {
    /// The first backup.
    pub entry: Option<CatalogueEntry>,
    /// The hold's own Backup. It is read only while there is no entry.
    pub backup: Option<Backup>,
    /// The volumes of the Site's PVCs.
    pub volumes: Vec<Volume>,
    /// Those that the recycle bin has yet to retain.
    pub pending: Vec<String>,
}

/// Returns the reason and the message of the condition of a held Site. The reason `LegalHold` means that it is in force.
pub fn in_force(site: &Site, done: &Preserved) -> (Reason, String) {
    if !done.pending.is_empty() {
        return (
            Reason::Progressing,
            format!("retaining the volumes {}", listed(&done.pending, 5)),
        );
    }
    let Some(entry) = &done.entry else {
        // The hold cancels a request that has not begun its purge.
        let is_returning = site.status.as_ref().is_some_and(|it| {
            it.state == Some(SiteState::PendingDeletion)
                && it.deletion.as_ref().is_none_or(|it| it.phase == DeletionPhase::Held)
        });
        return match &done.backup {
            Some(it) if it.has_ended() => (
                Reason::BackupFailed,
                format!(
                    "Backup {} has failed; fix the cause, then run `kubectl reprieve backup site/{}`",
                    it.name_any(),
                    site.name_any()
                ),
            ),
            Some(it) => (Reason::Progressing, format!("waiting for Backup {}", it.name_any())),
            None if is_returning || not_active(site).is_none() => {
                (Reason::Progressing, "waiting for a backup".to_owned())
            }
            None => (
                Reason::EntityNotActive,
                "the Site cannot be backed up until it is active; its existing backups stay"
                    .to_owned(),
            ),
        };
    };
    let unsaved = |is_retained: bool| {
        let all = done
            .volumes
            .iter()
            .filter(|it| it.is_retained == is_retained)
            .filter_map(|it| it.claim.clone());
        let mut all: Vec<String> = all.filter(|it| !entry.has_data_of(it)).collect();
        all.sort();
        all
    };
    let mut gaps = vec![];
    for (what, all) in [
        ("the unretained PVCs", unsaved(false)),
        (
            "files that are changed or deleted on the PVCs without a snapshot or copy,",
            unsaved(true),
        ),
        ("the data that the backup failed to save,", entry.failed.clone()),
    ] {
        gaps.extend((!all.is_empty()).then(|| format!("{what} {}", listed(&all, 10))));
    }
    gaps.push(match site.spec.schedule().is_some_and(|it| !it.suspend) {
        true => "changes between backups".to_owned(),
        false => "later changes, because no backups are scheduled".to_owned(),
    });
    let gaps = gaps.join("; ");
    (
        Reason::LegalHold,
        format!(
            "backup {} and the volumes are kept. Not preserved: {gaps}; data outside the cluster",
            entry.backup
        ),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store::fixtures::{self, catalogued, header};

    fn site(lift: Option<Time>, spec: Option<&str>, had_it: bool) -> Site {
        serde_json::from_value(json!({
            "metadata": {"name": "acme", "annotations": lift.map(|it| json!({names::ANNOTATION_LIFT_HOLD: it}))},
            "spec": {"id": "s", "tenant": {"name": "Acme"}, "legalHold": spec.map(|it| json!({"reason": it}))},
            "status": {"legalHold": had_it.then(|| json!({"reason": "a", "time": header().time}))},
        }))
        .unwrap()
    }

    #[test]
    fn only_an_explicit_lift_ends_the_protection_at_once() {
        let (now, a, both) = (header().time, Some("a"), Some("a; also: b"));
        let (lift, old_lift) = (Some(now), Some(now.plus_seconds(-1)));
        for (site, stored, expected) in [
            (site(None, None, false), None, "Report"),
            (site(None, a, false), None, "record a"),
            (site(None, both, true), a, "record a; also: b"),
            (site(None, Some("b; also: a"), true), both, "Report"),
            (site(None, Some("b"), true), a, r#"Reinstate("a; also: b")"#),
            (site(lift, Some("b"), true), both, "record b"),
            (site(lift, None, true), a, "record nothing"),
            (site(None, None, true), a, "omitted"),
            (site(old_lift, None, true), a, "omitted"),
            (site(None, None, false), a, r#"Reinstate("a")"#),
            (site(lift, None, false), a, r#"Reinstate("a")"#),
        ] {
            let step = match decide(
                &site,
                Some(&HoldRecord::after(None, "s", "acme", stored, now)),
                now,
            ) {
                Step::Record(it) if it.keep_until.is_some() => "omitted".to_owned(),
                Step::Record(it) => format!("record {}", it.reason.as_deref().unwrap_or("nothing")),
                other => format!("{other:?}"),
            };
            assert_eq!(step, expected, "{site:?}");
        }
    }

    #[test]
    fn a_hold_is_in_force_only_with_a_backup_and_retained_volumes() {
        let site = site(None, Some("a"), true);
        assert_eq!(in_force(&site, &Preserved::default()).0, Reason::EntityNotActive);
        let volume = |name: &str, policy: &str| {
            Volume::of(
                &json!({"spec": {"claimRef": {"namespace": "acme", "name": name}, "persistentVolumeReclaimPolicy": policy}}),
            )
        };
        let mut done = Preserved {
            entry: Some(catalogued(fixtures::site(), "b", header().time, "")),
            backup: None,
            volumes: vec![volume("db", "Retain"), volume("cache", "Delete")],
            pending: vec!["pv".to_owned()],
        };
        assert_eq!(in_force(&site, &done).0, Reason::Progressing);
        done.pending.clear();
        let (reason, text) = in_force(&site, &done);
        assert_eq!(reason, Reason::LegalHold);
        assert!(
            ["unretained PVCs acme/cache;", "copy, acme/db;", "changes between backups"]
                .iter()
                .all(|it| text.contains(it)),
            "{text}"
        );
    }
}
