//! Looks up the bursts of deletions behind a trip of the circuit breaker, which prints their command.

use std::time::{Duration, Instant};

use super::source::selection::SourceError;
use super::source::undo::bursts::Deletion;
use super::source::undo::find_bursts;
use crate::cluster::objects::breaker::{Accident, KINDS, Trip};
use crate::cluster::{Context, Error, Loop, Result};
use crate::kinds::{Burst, Time, UndoSource};
use crate::store::Store;

const TICK: Duration = Duration::from_secs(1);
/// While a burst goes on, the pause is this multiple of a lookup's duration.
const PAUSE_FACTOR: u32 = 5;
/// How long before the first hit a burst may have begun.
const LEAD_SECONDS: i64 = 3600;

pub struct Lookup {
    ctx: Context,
    store: Store,
    /// The hits whose bursts have ended.
    settled: Option<(Time, Time)>,
}

impl Loop for Lookup {
    const NAME: &str = "breaker-command";

    async fn reconcile(&mut self) -> Result<Duration> {
        let trip = self.ctx.trip.lock().clone().filter(|it| it.hits != self.settled);
        let Some(trip @ Trip { hits: Some(hits), .. }) = trip else { return Ok(TICK) };

        let started = Instant::now();
        let found = self.find(&trip.sites, hits).await;
        let burst = found.as_ref().ok().cloned().flatten();
        *self.ctx.accident.lock() = Some(Accident { hits, burst });

        if found?.is_some_and(|it| it.ongoing) {
            return Ok(TICK.max(started.elapsed() * PAUSE_FACTOR));
        }
        self.settled = Some(hits);
        Ok(TICK)
    }
}

impl Lookup {
    pub fn new(ctx: Context, store: Store) -> Self {
        Self { ctx, store, settled: None }
    }

    async fn find(
        &self,
        first_sites: &[String],
        (first, last): (Time, Time),
    ) -> Result<Option<Burst>> {
        let source = UndoSource {
            since_time: first.plus_seconds(-LEAD_SECONDS),
            until_time: None,
            ids: None,
            list_bursts: true,
            changes: false,
            repairs: false,
        };
        let (bursts, _) = find_bursts(&self.ctx, &self.store, &source).await.map_err(|error| {
            let (SourceError::Refused(_, why) | SourceError::Waiting(_, why)) = error;
            Error::other("look up the deletions that tripped the circuit breaker", why)
        })?;

        // A hit is counted a little after its deletion.
        let may_be_hit = |it: &Deletion| {
            let delay = if first_sites.contains(&it.site.name) { Burst::PAUSE_SECONDS } else { 0 };
            (first.plus_seconds(-delay)..=last).contains(&it.time)
                && KINDS.iter().any(|(_, kind)| it.kind.trim_end_matches(".apps") == *kind)
        };
        Ok(bursts.deletions.around(may_be_hit))
    }
}
