//! Decides which transfers get the free movers. The queue is only in memory, and fills again after a
//! restart because every transfer keeps asking. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// A transfer that has not asked for this long was cancelled, or is waiting for something else.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// A transfer that has not started after this long stops counting, so that a volume that cannot be
/// provisioned or mounted does not stop other sites.
pub const MAX_START: Duration = Duration::from_secs(300);

/// The sites of a Restore start together and ask in no particular order. A restore therefore waits this
/// long for more important ones.
const GATHER: Duration = Duration::from_secs(2);

/// The order of transfers. Restores come first, then the higher priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub is_backup: bool,
    pub priority: Reverse<i32>,
    /// The site's position in its Restore.
    pub place: i64,
    /// The largest volume of a site starts first, because the site waits for it.
    pub bytes: Reverse<i64>,
}

#[derive(Default)]
pub struct Queue {
    /// The time of the last question, by rank and order of arrival.
    waiting: BTreeMap<(Rank, u64), (String, Instant)>,
    /// The key in `waiting`, and the time of the first question.
    keys: HashMap<String, ((Rank, u64), Instant)>,
    /// The transfers that may start and have no Job yet: since when, and their last question.
    granted: HashMap<String, (Instant, Instant)>,
    arrivals: u64,
}

impl Queue {
    /// Returns whether a transfer may start, given the number of movers that no Job occupies.
    pub fn ask(&mut self, name: &str, rank: Rank, free: usize, now: Instant) -> bool {
        if let Some((_, asked)) = self.granted.get_mut(name) {
            *asked = now;
            return true;
        }
        self.arrivals += 1;
        let (key, first) =
            *self.keys.entry(name.to_owned()).or_insert(((rank, self.arrivals), now));
        self.waiting.insert(key, (name.to_owned(), now));
        self.forget_silent(now);
        let starting = self.granted.values().filter(|(since, _)| now - *since < MAX_START).count();
        let is_next = self.waiting.keys().take(free.saturating_sub(starting)).any(|it| *it == key);
        if !is_next || !rank.is_backup && now - first < GATHER {
            return false;
        }
        self.remove(name);
        self.granted.insert(name.to_owned(), (now, now));
        true
    }

    /// Removes a transfer that has a Job now, or has failed.
    pub fn remove(&mut self, name: &str) {
        self.granted.remove(name);
        if let Some((key, _)) = self.keys.remove(name) {
            self.waiting.remove(&key);
        }
    }

    pub fn waiting(&mut self, now: Instant) -> usize {
        self.forget_silent(now);
        self.waiting.len()
    }

    /// Looks only at the front, so that a question takes constant time in a long queue.
    fn forget_silent(&mut self, now: Instant) {
        self.granted.retain(|_, (_, asked)| now - *asked < MAX_SILENCE);
        while let Some(first) = self.waiting.first_entry()
            && now - first.get().1 >= MAX_SILENCE
        {
            self.keys.remove(&first.remove().0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank(is_backup: bool, priority: i32, bytes: i64) -> Rank {
        Rank { is_backup, priority: Reverse(priority), place: 0, bytes: Reverse(bytes) }
    }

    #[test]
    fn restores_go_first_then_priority_then_size_then_arrival() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        let mut all = vec![
            ("backup", rank(true, 1000, 9)),
            ("small", rank(false, 0, 1)),
            ("small, later", rank(false, 0, 1)),
            ("large", rank(false, 0, 9)),
            ("urgent", rank(false, 5, 1)),
        ];
        // A free mover does not go to the restore that happens to ask first.
        assert!(all[1..].iter().all(|(name, rank)| !queue.ask(name, *rank, 1, now)));
        let now = now + GATHER;
        for expected in ["urgent", "large", "small", "small, later", "backup"] {
            let started: Vec<_> =
                all.extract_if(.., |(name, rank)| queue.ask(name, *rank, 1, now)).collect();
            assert_eq!(started.iter().map(|it| it.0).collect::<Vec<_>>(), [expected]);
            queue.remove(expected);
        }
    }

    #[test]
    fn a_silent_or_stuck_transfer_does_not_block_the_others() {
        let (mut queue, start, rank) = (Queue::default(), Instant::now(), rank(true, 0, 0));
        assert!(!queue.ask("silent", rank, 0, start));
        assert!(!queue.ask("stuck", rank, 1, start));
        let granted = start + MAX_SILENCE;
        assert!(queue.ask("stuck", rank, 1, granted));
        for (after, expected) in [(MAX_START - Duration::from_secs(1), false), (MAX_START, true)] {
            assert!(queue.ask("stuck", rank, 1, granted + after));
            assert_eq!(queue.ask("next", rank, 1, granted + after), expected);
        }
    }
}
