//! What the operator remembers about the movers' Jobs. A list replaces them from time to time, and a
//! watch reports their ends in between.

use std::collections::HashMap;
use std::time::Instant;

use serde_json::Value;

use super::job::{LiveMover, Transfer};
use super::queue::{MAX_START, Urgency, Usage};
use super::report::Failure;
use crate::kinds::Time;

#[derive(Default)]
pub struct Roster {
    pub jobs: HashMap<String, Entry>,
    pub listed: Option<Instant>,
}

#[derive(Clone, Default)]
pub struct Entry {
    pub mover: LiveMover,
    /// Unset after a restart, until its owner asks for it.
    pub transfer: Option<Transfer>,
    /// The content of the Secret that its admission creates.
    pub credentials: Option<Value>,
    /// Whether it may run, once that is decided.
    pub admitted: Option<Result<(), Failure>>,
}

impl Roster {
    pub fn replace(&mut self, live: HashMap<String, LiveMover>) {
        self.jobs.retain(|name, _| live.contains_key(name));
        for (name, mover) in live {
            self.jobs.entry(name).or_default().mover = mover;
        }
        self.listed = Some(Instant::now());
    }

    /// Counts the movers that the limit applies to.
    pub fn running(&self, now: Time) -> Usage {
        let mut usage = Usage::default();
        for Entry { mover, transfer, admitted, .. } in self.jobs.values() {
            let is_stuck = mover.is_pending() && mover.age(now) > MAX_START.as_secs() as i64;
            if !mover.has_ended() && !is_stuck && !matches!(admitted, Some(Err(_))) {
                usage.add(transfer.as_ref().map_or(Urgency::Routine, |it| it.rank.urgency), 1);
            }
        }
        usage
    }
}
