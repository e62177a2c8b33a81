//! Builds the Backups that a Restore takes before or after it changes something.

use kube::ResourceExt;

use crate::kinds::{Backup, BackupPurpose, BackupSpec, Site, SiteRef, Time, names};
use crate::store::{Store, StoreError};

/// How long the state from before a change is kept.
pub const SAFETY_SECONDS: i64 = 30 * 86_400;

/// The name derives from `uid`, so a restarted operator finds the Backup again.
pub fn name(site: &Site, when: &str, uid: &str) -> String {
    format!("{}-{when}-{}", site.name_any(), uid.get(..8).unwrap_or(uid))
}

/// A Backup of no volumes runs no hook, snapshot or copy, which the damage could break.
pub fn of_objects(site: &Site, when: &str, uid: &str, now: Time) -> Backup {
    let mut backup = new(site, when, uid, now.plus_seconds(SAFETY_SECONDS), true);
    backup.annotations_mut().insert(names::ANNOTATION_SAFETY_OF.to_owned(), String::new());
    backup
}

pub fn new(site: &Site, when: &str, uid: &str, keep_until: Time, is_safety: bool) -> Backup {
    let name = name(site, when, uid);
    let site_ref =
        SiteRef { name: site.name_any(), uid: site.uid(), id: Some(site.spec.id.clone()) };
    let spec =
        BackupSpec { site_ref, purpose: BackupPurpose::Manual, keep_until_time: Some(keep_until) };
    let mut backup = Backup::new(&name, spec);
    backup.annotations_mut().insert(names::ANNOTATION_REPAIR.to_owned(), uid.to_owned());
    if is_safety {
        backup.labels_mut().insert(names::LABEL_SAFETY.to_owned(), "true".to_owned());
    }
    backup
}

/// Returns the archive that a Restore of this ID uses by default.
///
/// A repair from that archive leaves it the default, because other parts of the Site may still be damaged.
/// After a repair from an older one, the default has the damage, so the next backup must replace it.
pub async fn default_location(store: &Store, id: &str) -> Result<Option<String>, StoreError> {
    Ok(store.site_catalogue(id).await?.default_backup().await?.map(|entry| entry.location))
}
