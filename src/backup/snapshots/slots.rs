//! Limits how many snapshots are in progress. Backups take turns in the order in which they asked.
//!
//! A Backup gets the slots for all its PVCs at once, so that its snapshots are close in time. The
//! queue is only in memory. After a restart, the Backups that have started take their slots again.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;

/// Slots are freed after this long, so that snapshots that hang do not stop other Sites.
const MAX_HOLD: Duration = Duration::from_secs(900);
/// A Backup that has not asked for this long is waiting for something else, or was deleted.
const MAX_SILENCE: Duration = Duration::from_secs(120);
/// The poll interval for each full round of snapshots that is ahead in the queue.
const ROUND: Duration = Duration::from_millis(500);
const MAX_WAIT: Duration = Duration::from_secs(30);

pub struct Slots {
    limit: usize,
    queue: Mutex<Vec<Ticket>>,
    in_use: Gauge,
}

struct Ticket {
    backup: String,
    count: usize,
    granted: Option<Instant>,
    asked: Instant,
}

impl Slots {
    pub fn new(limit: usize, in_use: Gauge) -> Self {
        in_use.set(0);
        Self { limit, queue: Mutex::default(), in_use }
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Takes `count` slots for a Backup, or returns when to ask again.
    pub fn acquire(&self, backup: &str, count: usize, has_started: bool) -> Option<Duration> {
        self.acquire_at(backup, count, has_started, Instant::now())
    }

    pub fn release(&self, backup: &str) {
        self.acquire(backup, 0, true);
    }

    fn acquire_at(
        &self,
        backup: &str,
        count: usize,
        has_started: bool,
        now: Instant,
    ) -> Option<Duration> {
        let mut queue = self.queue.lock();
        let position = queue.iter().position(|it| it.backup == backup).unwrap_or_else(|| {
            queue.push(Ticket { backup: backup.to_owned(), count, granted: None, asked: now });
            queue.len() - 1
        });
        (queue[position].count, queue[position].asked) = (count, now);
        let is_live = |it: &Ticket| now - it.asked < MAX_SILENCE;
        let holds =
            |it: &Ticket| is_live(it) && it.granted.is_some_and(|since| now - since < MAX_HOLD);
        let is_ahead = |(index, it): &(usize, &Ticket)| {
            holds(it) || *index < position && it.granted.is_none() && is_live(it)
        };
        let ahead: usize = queue.iter().enumerate().filter(is_ahead).map(|(_, it)| it.count).sum();
        if has_started || count == 0 || ahead == 0 || ahead + count <= self.limit {
            queue[position].granted.get_or_insert(now);
        }
        let wait = queue[position].granted.is_none().then(|| {
            let rounds = u32::try_from(ahead.div_ceil(self.limit)).unwrap_or(u32::MAX);
            ROUND.saturating_mul(rounds).min(MAX_WAIT)
        });
        queue.retain(|it| it.count > 0 && is_live(it));
        self.in_use.set(queue.iter().filter(|it| holds(it)).map(|it| it.count as i64).sum());
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_site_runs_alone_and_is_not_overtaken() {
        let slots = Slots::new(4, Gauge::default());
        let granted = |backup, count| slots.acquire(backup, count, false).is_none();
        assert!(granted("a", 2) && !granted("large", 9) && !granted("b", 1) && granted("none", 0));
        slots.release("a");
        assert!(!granted("b", 1) && granted("large", 9) && !granted("b", 1));
        assert_eq!(slots.in_use.get(), 9);
        slots.release("large");
        assert!(granted("b", 1) && granted("c", 3) && !granted("d", 1));
        assert!(slots.acquire("started before a restart", 2, true).is_none());
    }

    #[test]
    fn a_backup_that_hangs_or_vanishes_stops_blocking_others() {
        for (polls, blocks) in [(true, MAX_HOLD), (false, MAX_SILENCE)] {
            let (slots, start) = (Slots::new(1, Gauge::default()), Instant::now());
            slots.acquire_at("stuck", 1, false, start);
            let turn = (0..1000).map(Duration::from_secs).find(|elapsed| {
                if polls {
                    slots.acquire_at("stuck", 1, true, start + *elapsed);
                }
                slots.acquire_at("next", 1, false, start + *elapsed).is_none()
            });
            assert_eq!(turn, Some(blocks));
        }
    }
}
