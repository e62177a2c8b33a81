//! Reads the generations of a Site that are marked as damaged, and removes the mark from those that pass.
//! The files may have been repaired, or may only have been missing while a bucket was being copied.

use std::time::Duration;

use crate::backup::snapshots::owner;
use crate::cluster::{Context, Error, EventRecord, Result};
use crate::data::report::Report;
use crate::data::{Direction, Movers, Progress, Rank, Transfer, Urgency, cleanup};
use crate::kinds::{Backup, Reason};
use crate::store::{Mark, Placement, Store};

pub const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A generation can hold several full copies of a Site.
const TIMEOUT_SECONDS: i64 = 172_800;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Done,
    Running,
    /// The Backups may not show the mark yet.
    Started,
}

/// Advances the checks, whose movers belong to `backup`.
pub async fn advance(
    ctx: &Context,
    store: &Store,
    movers: Option<&Movers>,
    backup: &Backup,
    id: &str,
) -> Result<Check> {
    let Some(movers) = movers else { return Ok(Check::Done) };
    let failed = |error| Error::other("check the damaged volume data again", error);
    let (mut state, mut passed) = (Check::Done, vec![]);
    let generations = store.generations(Some(id)).await.map_err(failed)?;
    for repository in generations
        .into_iter()
        .filter(|it| it.marks.contains(&Mark::Damaged))
        .map(|it| it.repository)
    {
        let data = backup.status.as_ref().and_then(|status| status.data.as_ref());
        let is_its = data.and_then(|it| it.generation.as_ref()) == Some(&repository.generation);
        let transfer = Transfer {
            owner: owner(backup),
            subject: repository.directory(),
            repository,
            direction: Direction::Check,
            timeout_seconds: TIMEOUT_SECONDS,
            rank: Rank { urgency: Urgency::Routine, ..Rank::default() },
        };
        match movers.poll(&transfer).await? {
            Progress::Queued if backup.is_verified() && is_its => state = Check::Started,
            Progress::Turn => match movers
                .start(&transfer, &["check".to_owned()], &Placement::default(), false)
                .await?
            {
                Ok(()) => state = Check::Started,
                Err(_) => movers.withdraw(&transfer),
            },
            Progress::Queued | Progress::Running(_) => state = state.max(Check::Running),
            Progress::Ended(Report::Done) => passed.push(transfer.repository),
            Progress::Ended(_) => {}
        }
    }
    if state != Check::Done {
        return Ok(state);
    }
    // Delete the Jobs first, so that an old result can never remove a later mark.
    cleanup::after(ctx, &owner(backup)).await;
    movers.forget_list().await;
    for repository in passed {
        store.unmark_generation(&repository, Mark::Damaged).await.map_err(failed)?;
        let note = format!("all data in {} was read and is intact", repository.directory());
        ctx.record_event(backup, &EventRecord::normal(Reason::DataStored, note)).await;
    }
    Ok(Check::Done)
}
