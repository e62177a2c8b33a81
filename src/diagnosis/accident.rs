//! Looks up the entries behind a trip of the circuit breaker, which prints their command.

use std::time::{Duration, Instant};

use super::timeline::entries_since;
use crate::cluster::objects::breaker::{Accident, KINDS, Trip};
use crate::cluster::{Context, Error, Loop, Result, Shutdown, repeat};
use crate::journal::timeline::entries::Entry;
use crate::journal::timeline::event::Event;
use crate::journal::timeline::parts::Part;
use crate::kinds::{Time, TimelineAction};
use crate::restore::source::selection::SourceError;
use crate::store::Store;

const TICK: Duration = Duration::from_secs(1);
/// While an entry goes on, the pause is this multiple of a lookup's duration.
const PAUSE_FACTOR: u32 = 5;
/// How long before the first hit an entry may have begun.
const LEAD_SECONDS: i64 = 3600;

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    repeat(ctx.clone(), Lookup { ctx, store, settled: None }, down).await;
}

struct Lookup {
    ctx: Context,
    store: Store,
    /// The hits whose entries have ended, and the number of their Sites.
    settled: Option<((Time, Time), usize)>,
}

impl Loop for Lookup {
    const NAME: &str = "breaker-command";

    async fn reconcile(&mut self) -> Result<Duration> {
        let trip = self.ctx.trip.lock().clone();
        let Some(trip @ Trip { hits: Some(hits), .. }) = trip else { return Ok(TICK) };
        if self.settled == Some((hits, trip.count)) || trip.has_inherited_command() {
            return Ok(TICK);
        }

        let started = Instant::now();
        let now = self.ctx.now();
        let found = self.find(&trip, hits).await;
        let entries = found.iter().flatten().map(|it| (it.id().to_string(), it.start())).collect();
        *self.ctx.accident.lock() = Some(Accident { hits, entries });
        if found?.iter().any(|it| it.is_ongoing(now)) {
            return Ok(TICK.max(started.elapsed() * PAUSE_FACTOR));
        }
        self.settled = Some((hits, trip.count));
        Ok(TICK)
    }
}

/// An upgrade that renames an object is no hit.
fn may_be_hit(part: &Part, event: &Event) -> bool {
    let is_successor = |it: &Event| {
        it.action == TimelineAction::Added && it.key.kind == event.key.kind && it.key != event.key
    };
    event.action == TimelineAction::Deleted
        && !event.is_routine
        && KINDS
            .iter()
            .any(|(_, kind)| event.key.qualified_kind().trim_end_matches(".apps") == *kind)
        && !part.events.iter().any(is_successor)
}

impl Lookup {
    async fn find(&self, trip: &Trip, (first, last): (Time, Time)) -> Result<Vec<Entry>> {
        let mut entries = entries_since(&self.ctx, &self.store, first.plus_seconds(-LEAD_SECONDS))
            .await
            .map_err(|error| {
                let (SourceError::Refused(_, why) | SourceError::Waiting(_, why)) = error;
                Error::other("look up the deletions that tripped the circuit breaker", why)
            })?;

        // Other tenants go on with their work, and so did these until their first hit.
        let sites = trip.hit_sites();
        let has_hit = |part: &Part| {
            sites.as_ref().is_none_or(|it| it.contains(part.site.name.as_str()))
                && part
                    .events
                    .iter()
                    .any(|it| (first..=last).contains(&it.time) && may_be_hit(part, it))
        };
        entries.retain(|it| !it.writer().is_reprieve() && it.parts.iter().any(has_hit));
        Ok(entries)
    }
}
