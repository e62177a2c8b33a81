//! Plays the queues of sites and movers with the measured rates. Pure.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use super::facts::{Pending, Stage};
use super::rates::{Rates, SecondsLeft};

/// The times at which a site passes its stages, in seconds from now.
#[derive(Clone, Default)]
pub struct Timeline {
    pub started: f64,
    pub created: f64,
    pub ready: f64,
    pub done: f64,
}

/// The times at which the busy ones of `limit` slots become free.
struct Slots {
    limit: usize,
    busy: BinaryHeap<Reverse<Duration>>,
}

impl Slots {
    fn new(limit: usize) -> Self {
        Self { limit: limit.max(1), busy: BinaryHeap::new() }
    }

    /// Returns when work starts that is ready at `earliest`.
    fn take(&mut self, earliest: f64, seconds: f64) -> f64 {
        let free = if self.busy.len() < self.limit { None } else { self.busy.pop() };
        let start = free.map_or(0.0, |Reverse(at)| at.as_secs_f64()).max(earliest);
        self.busy.push(Reverse(Duration::from_secs_f64(start + seconds)));
        start
    }
}

pub fn run(rates: &Rates, pending: &[Pending], slots: usize, movers: usize) -> Vec<Timeline> {
    let (mut slots, mut movers) = (Slots::new(slots), Slots::new(movers));
    let mut fill = |site: &Pending, is_running: bool, start: f64| {
        let volumes = site.volumes.iter().filter(|it| it.elapsed.is_some() == is_running);
        let seconds = volumes.map(|it| rates.left_of_fill(it));
        seconds.map(|it| movers.take(start, it) + it).fold(start, f64::max)
    };
    let begun = Vec::from_iter(pending.iter().map(|site| fill(site, true, 0.0)));

    let mut order = Vec::from_iter(pending.iter().enumerate());
    order.sort_by_key(|(_, site)| site.stage == Stage::Queued);
    let mut timelines = vec![Timeline::default(); pending.len()];
    for (index, site) in order {
        let SecondsLeft { create, waiting, verify, hooks } = rates.left_of_site(site);
        // A site does not occupy a slot while it waits for volumes, workloads or hooks.
        let started = slots.take(0.0, create + verify);
        let created = fill(site, false, started).max(begun[index]) + create;
        let ready = created + waiting;
        timelines[index] = Timeline { started, created, ready, done: ready + verify + hooks };
    }
    timelines
}
