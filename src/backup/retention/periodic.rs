//! Checks that all Backups are still readable: after a start, periodically, and while the store counts as emptied.

use std::time::{Duration, Instant};

use kube::Api;
use tokio::sync::watch;

use super::verify;
use crate::cluster::{Context, Loop, Result, Shutdown, count, list_where, repeat};
use crate::kinds::{Backup, ConditionType, Conditions, Reason, Time};
use crate::store::{Store, emptied};

const PERIOD: Duration = Duration::from_secs(6 * 3600);
/// The first check waits this long for each Backup, so that it does not compete with the controllers' first lists.
const CHECK_DELAY: Duration = Duration::from_millis(2);
/// While the store counts as emptied, the pause is at least this, and this multiple of a check's duration.
const MIN_PAUSE: Duration = Duration::from_secs(15);
const PAUSE_FACTOR: u32 = 10;

struct Verification {
    ctx: Context,
    store: Store,
    emptied: watch::Receiver<Option<Time>>,
    is_first: bool,
}

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let emptied = ctx.store_emptied.subscribe();
    repeat(ctx.clone(), Verification { ctx, store, emptied, is_first: true }, down).await;
}

impl Loop for Verification {
    const NAME: &str = "verification";
    const TIMEOUT: Duration = PERIOD;
    const MAX_BACKOFF: Duration = Duration::from_secs(600);

    async fn reconcile(&mut self) -> Result<Duration> {
        let ctx = &self.ctx;
        if std::mem::take(&mut self.is_first) {
            let backups =
                count::<Backup>(&ctx.client).await.ok().and_then(|it| u32::try_from(it).ok());
            tokio::time::sleep(CHECK_DELAY * backups.unwrap_or_default()).await;
        }

        let started = Instant::now();
        let emptied = *self.emptied.borrow_and_update();
        verify::all(ctx, &self.store).await?;
        let Some(since) = emptied else { return Ok(PERIOD) };

        let is_affected = |backup: &Backup| was_lost(backup, since);
        let lost = list_where(&Api::all(ctx.client.clone()), "list Backups", is_affected).await?;
        if !lost.is_empty() && lost.iter().all(Backup::is_verified) {
            emptied::resolve(ctx, since).await?;
        }
        Ok(MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR))
    }

    async fn woken(&mut self) {
        // This cannot fail, because the context owns the sender.
        _ = self.emptied.changed().await;
    }
}

/// Whether a Backup from before the store was emptied is unreadable, or has been since then.
fn was_lost(backup: &Backup, emptied: Time) -> bool {
    let Some(status) = &backup.status else { return false };
    let Some(verified) = status.conditions.get(ConditionType::Verified) else { return false };

    let has_changed = verified.last_transition_time >= emptied;
    let is_older = status.completion_time.is_some_and(|time| time < emptied);
    verified.reason == Reason::ArchiveInvalid.as_str() || is_older && has_changed
}
