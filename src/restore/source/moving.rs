//! Lets a Site that moves between clusters run in only one of them.

use super::selection::{Choice, SourceError, id_failure, store_error};
use crate::kinds::format::{listed, site_argument};
use crate::kinds::{Reason, Restore, RestoreFailure};
use crate::restore::job::failure;
use crate::store::Store;
use crate::store::history::ScheduledRecord;

/// Returns the store that a Restore reads its backups from.
pub fn store_of<'a>(restore: &Restore, own: &'a Store) -> Result<&'a Store, SourceError> {
    if !restore.spec.r#move {
        return Ok(own);
    }
    own.source().ok_or_else(|| {
        let why = "this cluster has no source store to move a Site from; set the chart value store.sourceUrl. See \
                   docs/tickets.md#move-a-tenant-to-another-cluster";
        SourceError::Refused(Reason::NothingToRestore, why.to_owned())
    })
}

async fn handovers(store: &Store) -> Result<Vec<ScheduledRecord>, SourceError> {
    let mut open = store.scheduled_records().await.map_err(|error| store_error(&error))?;
    open.good.retain(|it| it.handed_over.is_some());
    // Wrong keys must not look like a tenant that still runs.
    match open.refused.first() {
        Some(error) if open.good.is_empty() => Err(store_error(error)),
        _ => Ok(open.good),
    }
}

/// Returns the UIDs of the Sites that no longer run in the cluster that owns the store. Call it before the backups are
/// listed, so that the last one is among them.
pub async fn stopped(source: &Store, ids: &[String]) -> Result<Vec<String>, SourceError> {
    let mut uids =
        Vec::from_iter(handovers(source).await?.into_iter().filter_map(|it| it.handed_over));

    for id in ids {
        let purged = source.purged_site(id).await.map_err(|error| store_error(&error))?;
        let purged = purged.filter(|it| it.doubt.is_none() && !it.purge.details.released);
        uids.extend(purged.map(|it| it.purge.uid));
    }
    Ok(uids)
}

/// Waits for the chosen Sites of a move that still run. A dry run only says so.
pub fn await_handover(
    restore: &Restore,
    stopped: &[String],
    choice: &Choice,
) -> Result<Option<RestoreFailure>, SourceError> {
    let running =
        choice.chosen.iter().filter(|it| restore.spec.r#move && !stopped.contains(&it.site.uid));
    let running = Vec::from_iter(running.map(|it| it.site.id.clone()));
    let Some(first) = running.first() else { return Ok(None) };

    let why = format!(
        "waits until the other cluster has stopped {}. To request that there, run `kubectl reprieve request site {} \
         --move --reason TEXT`",
        listed(&running, 5),
        site_argument(first)
    );
    match restore.spec.dry_run {
        true => Ok(Some(failure("", None, Reason::AwaitingHandover, format!("a restore {why}")))),
        false => Err(SourceError::Waiting(Reason::AwaitingHandover, format!("the Restore {why}"))),
    }
}

/// Leaves out the Sites that a lost cluster had handed over to another one.
pub async fn skip_moved(store: &Store, choice: &mut Choice) -> Result<(), SourceError> {
    let handovers = match handovers(store).await {
        Err(SourceError::Refused(..)) => vec![],
        handovers => handovers?,
    };

    for ScheduledRecord { request, handed_over, .. } in handovers {
        for moved in choice.chosen.extract_if(.., |it| handed_over.as_ref() == Some(&it.site.uid)) {
            let why = format!(
                "skipped, because DeletionRequest {} has handed it over to another cluster. If it does not run \
                 there, restore it by its ID",
                request.name
            );
            let notice = id_failure(&moved.site.name, &moved.site.id, Reason::HandedOver, why);
            choice.notices.push(notice);
        }
    }
    Ok(())
}
