//! Builds the Backups that a Restore takes before or after it changes something.

use kube::{Api, Client, ResourceExt};

use crate::cluster::create_if_absent;
use crate::kinds::{
    Backup, BackupPurpose, BackupSpec, ConditionType, Conditions, Reason, Site, SiteRef, Time,
    names,
};
use crate::restore::volume::facts::{Safety, Stop};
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

/// Creates the `new` Backup unless it is `live` already, and returns it once it has ended.
pub async fn await_end(
    api: &Api<Backup>,
    new: &Backup,
    live: Option<Backup>,
) -> Result<Backup, Stop> {
    if live.is_none() {
        create_if_absent(api, new).await?;
    }
    let wait = || Stop::Wait(Reason::BackingUp, format!("waiting for Backup {}", new.name_any()));
    live.filter(Backup::has_ended).ok_or_else(wait)
}

/// Returns why a Backup has failed.
pub fn cause(backup: &Backup) -> &str {
    let succeeded =
        backup.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Succeeded));
    succeeded.map_or("", |it| &it.message)
}

/// Creates a Backup of only these PVCs, and returns it once it has saved them all.
pub async fn save_volumes(
    client: &Client,
    mut new: Backup,
    claims: &[String],
    method: Safety,
) -> Result<Backup, Stop> {
    new.annotations_mut().insert(names::ANNOTATION_SAFETY_OF.to_owned(), claims.join(","));
    if method == Safety::Copy {
        new.labels_mut().insert(names::LABEL_DATA_ASKED.to_owned(), "true".to_owned());
    }

    let api = Api::<Backup>::all(client.clone());
    let name = new.name_any();
    let backup = await_end(&api, &new, api.get_opt(&name).await?).await?;

    let status = backup.status.clone().unwrap_or_default();
    let is_saved = |claim: &String| {
        status.snapshots.iter().any(|it| it.claim == *claim)
            || status
                .data
                .iter()
                .flat_map(|data| &data.copies)
                .any(|it| it.name == *claim && it.content.is_some())
    };
    if backup.is_verified() && claims.iter().all(is_saved) {
        return Ok(backup);
    }
    let cause = cause(&backup);
    Err(Stop::Failed(
        Reason::NoSafetyBackup,
        format!(
            "Backup {name} has not saved the volumes with newer data: {cause}. Fix that and try again. If you have saved the data yourself, add --skip-safety-backup"
        ),
    ))
}
