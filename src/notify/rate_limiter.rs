//! Tracks the deliveries of one Notifier: the rate limit, the deliveries in flight, and the backoff
//! of each failing recipient. Pure.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use crate::kinds::{Time, Unreachable};

/// The delay after the first failure, in seconds. It doubles with each further failure.
const INITIAL_BACKOFF: i64 = 5;
const MAX_BACKOFF: i64 = 900;
const MINUTE: i64 = 60;
/// How long the status lists a recipient after a message was given up, in seconds.
const GIVEN_UP_VISIBLE_FOR: i64 = 86_400;

#[derive(Debug, Default)]
pub struct RateLimiter {
    busy: HashSet<String>,
    last: HashMap<String, Time>,
    failing: BTreeMap<String, FailureState>,
    /// The start times of the deliveries in the last minute.
    recent: VecDeque<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct FailureState {
    since: Time,
    attempts: u32,
    next: Time,
    error: String,
    given_up: bool,
}

impl RateLimiter {
    /// Returns how many more deliveries may start now.
    pub fn remaining(&self, max_per_minute: i64, now: Time) -> usize {
        let recent = self.recent.iter().filter(|at| now.seconds_since(**at) < MINUTE).count();
        usize::try_from(max_per_minute).unwrap_or_default().saturating_sub(recent)
    }

    pub fn is_busy(&self, to: &str) -> bool {
        self.busy.contains(to)
    }

    pub fn busy(&self) -> usize {
        self.busy.len()
    }

    pub fn is_backing_off(&self, to: &str, now: Time) -> bool {
        self.failing.get(to).is_some_and(|failing| !failing.given_up && now < failing.next)
    }

    pub fn last(&self, to: &str) -> Option<Time> {
        self.last.get(to).copied()
    }

    pub fn begin(&mut self, to: &str, now: Time) {
        self.busy.insert(to.to_owned());
        self.recent.push_back(now);
        while self.recent.front().is_some_and(|at| now.seconds_since(*at) >= MINUTE) {
            self.recent.pop_front();
        }
    }

    pub fn delivered(&mut self, to: &str, now: Time) {
        self.busy.remove(to);
        self.failing.remove(to);
        self.last.insert(to.to_owned(), now);
    }

    /// Records a failure and returns whether to give up. `retry_after` is the delay that the
    /// receiver asked for.
    pub fn failed(
        &mut self,
        to: &str,
        error: String,
        retry_after: Option<i64>,
        give_up_after: i64,
        now: Time,
    ) -> bool {
        self.busy.remove(to);
        let old = self.failing.get(to).filter(|old| !old.given_up);
        let (since, attempts) = old.map_or((now, 0), |old| (old.since, old.attempts));
        let backoff = INITIAL_BACKOFF.saturating_mul(1 << attempts.min(16)).min(MAX_BACKOFF);
        let next = now.plus_seconds(backoff.max(retry_after.unwrap_or_default()));
        let given_up = now.seconds_since(since) >= give_up_after;
        let failing = FailureState { since, attempts: attempts + 1, next, error, given_up };
        self.failing.insert(to.to_owned(), failing);
        given_up
    }

    /// Records a permanent failure.
    pub fn given_up(&mut self, to: &str, error: String, now: Time) {
        self.busy.remove(to);
        let since = self.failing.get(to).map_or(now, |old| old.since);
        self.failing.insert(
            to.to_owned(),
            FailureState { since, attempts: 0, next: now, error, given_up: true },
        );
    }

    /// Lists the unreachable recipients. Those that are still being retried come first.
    pub fn unreachable(&self, now: Time) -> Vec<Unreachable> {
        let is_listed = |failing: &FailureState| {
            !failing.given_up || now.seconds_since(failing.next) < GIVEN_UP_VISIBLE_FOR
        };
        let mut all: Vec<Unreachable> = self
            .failing
            .iter()
            .filter(|(_, failing)| is_listed(failing))
            .map(|(to, failing)| Unreachable {
                recipient: redacted(to),
                since_time: failing.since,
                message: failing.error.clone(),
                given_up: failing.given_up,
            })
            .collect();
        all.sort_by_key(|entry| (entry.given_up, entry.since_time));
        all
    }
}

/// Reduces a URL to its origin, because the path and query may contain a secret.
pub fn redacted(to: &str) -> String {
    match url::Url::parse(to) {
        Ok(url) if url.has_host() => format!("{}/…", url.origin().ascii_serialization()),
        _ => to.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Time {
        chrono::DateTime::from_timestamp(seconds, 0).unwrap().into()
    }

    #[test]
    fn backs_off_exponentially_and_then_gives_up() {
        let (mut limiter, to) = (RateLimiter::default(), "ann@acme.example");
        let (mut now, mut backoffs) = (0, vec![]);
        loop {
            limiter.begin(to, at(now));
            assert!(limiter.is_busy(to));
            if limiter.failed(to, "timeout".to_owned(), None, 3600, at(now)) {
                break;
            }
            let from = now;
            while limiter.is_backing_off(to, at(now)) {
                now += 1;
            }
            backoffs.push(now - from);
        }
        assert_eq!(backoffs, [5, 10, 20, 40, 80, 160, 320, 640, 900, 900, 900]);
        let unreachable = limiter.unreachable(at(now));
        assert_eq!((unreachable[0].since_time, unreachable[0].given_up), (at(0), true));
        assert!(!limiter.is_backing_off(to, at(now)), "the next message is not delayed");
        limiter.delivered(to, at(now));
        assert_eq!((limiter.unreachable(at(now)), limiter.last(to)), (vec![], Some(at(now))));
        // A longer Retry-After overrides the backoff.
        limiter.failed(to, "429".to_owned(), Some(120), 3600, at(now));
        assert!(
            limiter.is_backing_off(to, at(now + 119)) && !limiter.is_backing_off(to, at(now + 120))
        );
    }

    #[test]
    fn limits_deliveries_per_minute() {
        let mut limiter = RateLimiter::default();
        for second in [0, 0, 30] {
            limiter.begin("a", at(second));
        }
        assert_eq!([30, 59, 60, 90].map(|now| limiter.remaining(3, at(now))), [0, 0, 2, 3]);
    }

    #[test]
    fn redacts_the_path_and_query_of_urls() {
        assert_eq!(
            redacted("https://hooks.example:8443/T0/secret?key=1"),
            "https://hooks.example:8443/…"
        );
        assert_eq!(redacted("ann@acme.example"), "ann@acme.example");
    }
}
