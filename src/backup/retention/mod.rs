//! Handles user changes to a completed Backup: an extended `keepUntilTime`, the release of a held
//! backup, and a request to verify it again.

pub mod periodic;
mod recheck;
pub mod verify;

use kube::{Api, ResourceExt};
use serde_json::json;

use crate::kinds::{Backup, HeldBackup, Reason, TargetKind, Time, names};

use self::recheck::Check;
use crate::cluster::{
    Context, Error, EventRecord, ObjectVersion, Result, find_by_id, patch_if_unchanged,
    patch_site_status, write_status,
};
use crate::data::Movers;
use crate::store::{Store, StoreError, layout};
use std::time::Duration;

/// Maximum number of held backups in a Site's status.
const MAX_LISTED: usize = 20;

/// Returns whether a completed Backup has a change that the operator has not handled yet.
pub fn is_pending(backup: &Backup) -> bool {
    let has = |annotation| backup.annotations().contains_key(annotation);
    has(names::ANNOTATION_RELEASE) || has(names::ANNOTATION_VERIFY) || unrecorded(backup).is_some()
}

/// Returns the archive and its extended time, if the store has not recorded it. The catalogue has
/// the time from generation 1.
fn unrecorded(backup: &Backup) -> Option<(&str, Time)> {
    let (status, time) = (backup.status.as_ref()?, backup.spec.keep_until_time?);
    let is_new =
        backup.metadata.generation > Some(1) && status.recorded_keep_until_time != Some(time);
    Some((status.location.as_deref().filter(|_| is_new)?, time))
}

/// Returns the held backups of a Site for its status.
pub async fn held(store: &Store, id: &str) -> Result<Vec<HeldBackup>, StoreError> {
    let holds = store.extra_retention(&layout::site_directory(id)).await?.holds;
    let older = holds.len().saturating_sub(MAX_LISTED);
    Ok(holds.into_iter().skip(older).map(|hold| hold.backup).collect())
}

/// Handles one pending change. The final write triggers the next reconcile. Returns how long to wait if
/// the change needs more time.
pub async fn reconcile(
    ctx: &Context,
    store: &Store,
    movers: Option<&Movers>,
    backup: &Backup,
) -> Result<Option<Duration>> {
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let old = backup.status.clone().unwrap_or_default();
    if let Some((location, time)) = unrecorded(backup) {
        let written = store.keep_until(location, time).await;
        written.map_err(|error| Error::other("record keepUntilTime in the store", error))?;
        let mut status = old.clone();
        status.recorded_keep_until_time = Some(time);
        status.observed_generation = backup.metadata.generation;
        return write_status(&api, backup, Some(&old), &status, false).await.map(|_| None);
    }
    let id = old.site.and_then(|site| site.id);
    let (annotation, handled) = match (backup.annotations().get(names::ANNOTATION_RELEASE), &id) {
        (Some(names), Some(id)) => {
            (names::ANNOTATION_RELEASE, release(ctx, store, backup, id, names).await)
        }
        (Some(_), None) => (names::ANNOTATION_RELEASE, Ok(())),
        (None, Some(id)) => {
            let check = recheck::advance(ctx, store, movers, backup, id).await?;
            let verified =
                if check == Check::Running { Ok(()) } else { verify::site(ctx, store, id).await };
            if check != Check::Done {
                return verified.map(|()| Some(recheck::POLL_INTERVAL));
            }
            (names::ANNOTATION_VERIFY, verified)
        }
        (None, None) => (names::ANNOTATION_VERIFY, Ok(())),
    };
    handled?;
    // If the Backup has changed, this conflicts. The retry repeats the work, which is harmless.
    let patch = json!({ "metadata": { "annotations": { (annotation): null } } });
    patch_if_unchanged(&api, &ObjectVersion::of(backup), patch).await.map(|_| None)
}

async fn release(ctx: &Context, store: &Store, on: &Backup, id: &str, names: &str) -> Result<()> {
    let failed = |error| Error::other("release a held backup", error);
    let retention = store.extra_retention(&layout::site_directory(id)).await.map_err(failed)?;
    for name in names.split(',').map(str::trim) {
        let prefix = format!("{}/{}.", layout::site_directory(id), layout::segment(name));
        let holds = retention.holds.iter().map(|hold| &hold.location);
        let archives: Vec<_> =
            holds.chain(&retention.unreadable).filter(|at| at.starts_with(&prefix)).collect();
        for archive in &archives {
            store.release(archive).await.map_err(failed)?;
        }
        let text = match archives.is_empty() {
            true => format!("the Site with ID {id} has no held backup named {name:?}"),
            false => format!("released backup {name}; it now expires normally"),
        };
        ctx.record_event(on, &EventRecord::normal(Reason::BackupReleased, text)).await;
    }
    let status = json!({ "heldBackups": held(store, id).await.map_err(failed)? });
    for site in find_by_id(&ctx.client, id).await?.iter().filter(|it| it.kind == TargetKind::Site) {
        patch_site_status(&ctx.client, &site.name, &site.uid, status.clone()).await?;
    }
    Ok(())
}
