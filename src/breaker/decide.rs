//! Decides when the circuit breaker trips and resets. Pure.

use std::collections::HashMap;

use crate::cluster::objects::breaker::{BreakerState, Trip};
use crate::guard::Mode;
use crate::kinds::format::{counted, duration};
use crate::kinds::{Breaker, BreakerMode, ConditionStatus, DeletionPolicy, Reason, Time, Unfreeze};

const MAX_NAMED: usize = 5;
/// A script deletes other objects before the first one that counts.
const MARGIN_SECONDS: i64 = 60;

#[derive(Clone, Copy, Debug)]
pub struct Hit {
    /// The time of the deletion in the journal.
    pub deleted: Time,
    /// When its check has ended. The window counts from here, so that slow checks cannot prevent a trip.
    pub counted: Time,
}

#[derive(Debug, Default)]
pub struct Counter {
    pub state: BreakerState,
    /// The Sites that were hit within the window.
    pub hits: HashMap<String, Hit>,
}

/// Returns the settings with their mode, unless the breaker is off. A guard that only warns gets no freeze by default.
pub fn settings(policy: Option<&DeletionPolicy>, guard: Mode) -> Option<Breaker> {
    let mut settings = policy.map_or(Some(Breaker::default()), |it| it.spec.breaker().cloned())?;
    settings.mode.get_or_insert(match guard {
        Mode::Enforce => BreakerMode::Freeze,
        Mode::Warn => BreakerMode::Alert,
    });
    Some(settings)
}

impl Counter {
    /// Whether a hit in one more Site trips the breaker.
    pub fn is_one_short(&self, settings: &Breaker) -> bool {
        self.state.trip.is_none() && self.hits.len() as i64 + 1 >= settings.sites
    }

    /// After a trip, a second hit in a Site extends the period to undo.
    pub fn counts(&self, site: &str) -> bool {
        self.state.paused_until.is_none()
            && (self.state.trip.is_some() || !self.hits.contains_key(site))
    }

    pub fn reset(&mut self, order: &Unfreeze, now: Time) {
        let paused_until =
            (order.seconds > 0).then(|| now.plus_seconds(order.seconds.min(Unfreeze::MAX_SECONDS)));
        *self = Self { state: BreakerState { trip: None, paused_until }, ..Self::default() };
    }

    /// Applies the hits and the time to the state. Returns whether that has tripped the breaker.
    pub fn update(&mut self, settings: Option<&Breaker>, now: Time) -> bool {
        let was_tripped = self.state.trip.is_some();
        let is_recent =
            |time: Time| settings.is_some_and(|it| now.seconds_since(time) < it.window_seconds);
        self.hits.retain(|_, hit| is_recent(hit.counted));
        self.state.paused_until.take_if(|it| *it <= now);
        match settings.filter(|it| self.hits.len() as i64 >= it.sites) {
            Some(it) => {
                self.state.trip.get_or_insert_with(|| trip(&self.hits, now)).frozen |= it.freezes()
            }
            // Only a person lifts a freeze. A sync may have changed or deleted the policy.
            None => _ = self.state.trip.take_if(|it| !it.frozen && !is_recent(it.time)),
        }

        let Some(trip) = &mut self.state.trip else { return false };
        for (site, hit) in &self.hits {
            trip.count += usize::from(trip.counted.insert(site.clone()));
            let (first, last) = trip.hits.unwrap_or((trip.time, trip.time));
            trip.hits = Some((first.min(hit.deleted), last.max(hit.deleted)));
        }
        !was_tripped
    }

    /// Returns the condition `Tripped`.
    pub fn condition(
        &self,
        settings: Option<&Breaker>,
    ) -> Option<(ConditionStatus, Reason, String)> {
        if let Some(trip) = &self.state.trip {
            let reason = if trip.frozen { Reason::Frozen } else { Reason::TooManySitesHit };
            return Some((ConditionStatus::True, reason, trip.describe()));
        }
        let Breaker { sites, window_seconds, .. } = *settings?;
        Some(match self.state.paused_until {
            Some(until) => (
                ConditionStatus::False,
                Reason::BreakerPaused,
                format!("the circuit breaker is paused until {until}"),
            ),
            None => (
                ConditionStatus::False,
                Reason::Armed,
                format!(
                    "the circuit breaker trips at {} within {}",
                    counted(sites, "damaged Site"),
                    duration(window_seconds)
                ),
            ),
        })
    }
}

fn trip(hits: &HashMap<String, Hit>, now: Time) -> Trip {
    let mut all = Vec::from_iter(hits.iter().map(|(site, hit)| (hit.deleted, site)));
    all.sort();
    let since = all.first().map_or(now, |it| it.0).plus_seconds(-MARGIN_SECONDS);
    Trip {
        time: now,
        since,
        count: 0,
        counted: Default::default(),
        hits: None,
        command: None,
        frozen: false,
        sites: all.iter().take(MAX_NAMED).map(|it| it.1.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    /// Hits a new Site at each time, and returns whether the breaker is tripped after the last.
    fn hit(counter: &mut Counter, settings: &Breaker, times: &[i64]) -> bool {
        for time in times {
            counter.update(Some(settings), at(*time));
            let hit = Hit { deleted: at(time - 2), counted: at(*time) };
            counter.hits.extend(counter.counts(&time.to_string()).then(|| (time.to_string(), hit)));
            counter.update(Some(settings), at(*time));
        }
        counter.state.trip.is_some()
    }

    #[test]
    fn only_an_explicit_mode_or_a_warning_guard_prevents_a_freeze() {
        use BreakerMode::{Alert, Freeze};
        use serde_json::json;

        for (breaker, guard, expected) in [
            (json!(null), Mode::Enforce, Some(Freeze)),
            (json!({"sites": 9}), Mode::Enforce, Some(Freeze)),
            (json!({"sites": 9}), Mode::Warn, Some(Alert)),
            (json!({"mode": "Alert"}), Mode::Enforce, Some(Alert)),
            (json!({"mode": "Freeze"}), Mode::Warn, Some(Freeze)),
            (json!({"mode": "Off"}), Mode::Enforce, None),
        ] {
            let spec =
                serde_json::from_value(json!({"environment": "Production", "breaker": breaker}))
                    .unwrap();
            let found = settings(Some(&DeletionPolicy::new("default", spec)), guard);
            assert_eq!(found.and_then(|it| it.mode), expected, "{breaker} {guard:?}");
        }
        assert!(settings(None, Mode::Enforce).unwrap().freezes());
    }

    #[test]
    fn a_freeze_outlasts_the_window_and_the_policy() {
        let counter = &mut Counter::default();
        hit(
            counter,
            &Breaker { mode: Some(BreakerMode::Freeze), ..Breaker::default() },
            &[1, 2, 3, 4, 5],
        );
        counter.update(None, at(100_000));
        assert!(counter.state.is_frozen());
    }

    #[test]
    fn a_trip_knows_its_deletions_and_after_a_restart_only_its_first_sites() {
        let (counter, settings) = (&mut Counter::default(), &Breaker::default());
        let known = |state: &BreakerState| state.trip.as_ref()?.hit_sites().map(|it| it.len());
        let stored = |it: &Counter| serde_json::from_value(serde_json::json!(it.state)).unwrap();

        hit(counter, settings, &[10, 11, 12, 13, 14]);
        assert_eq!((known(&counter.state), known(&stored(counter))), (Some(5), Some(5)));

        hit(counter, settings, &[20]);
        assert_eq!((known(&counter.state), known(&stored(counter))), (Some(6), None));
        assert_eq!(counter.state.trip.as_ref().unwrap().hits, Some((at(8), at(18))));
    }

    #[test]
    fn a_stored_command_stays_until_the_next_hit() {
        let stored = |command: &str| {
            let trip = serde_json::json!({
                "time": at(9), "since": at(0), "sites": ["a"], "count": 1, "command": command,
            });
            let state = serde_json::from_value(serde_json::json!({ "trip": trip })).unwrap();
            Counter { state, ..Counter::default() }
        };
        let stays = |it: &Counter| it.state.trip.as_ref().unwrap().has_inherited_command();
        assert!(!stays(&stored("kubectl reprieve timeline")), "the lookup had found nothing yet");

        let counter = &mut stored("kubectl reprieve undo 7f3a9c2k");
        counter.update(Some(&Breaker::default()), at(10));
        assert!(stays(counter));
        hit(counter, &Breaker::default(), &[20]);
        assert!(!stays(counter));
    }

    #[test]
    fn trips_at_the_threshold_within_the_window_unless_it_is_paused() {
        let (counter, settings) = (&mut Counter::default(), &Breaker::default());
        assert!(!hit(counter, settings, &[0, 100, 100, 200, 300, 600]));
        assert!(hit(counter, settings, &[601, 1200]));
        assert_eq!(counter.state.trip.as_ref().unwrap().since, at(38));
        assert_eq!(counter.state.trip.as_ref().unwrap().count, 6);
        assert!(!hit(counter, settings, &[1201]));
        counter.reset(&Unfreeze { seconds: 10, ..Unfreeze::default() }, at(1300));
        assert!(!hit(counter, settings, &Vec::from_iter(1300..1314)));
        assert!(hit(counter, settings, &[1314]));
    }
}
