//! Decides when the circuit breaker trips and resets. Pure.

use std::collections::HashMap;

use crate::cluster::objects::breaker::{BreakerState, Trip};
use crate::guard::Mode;
use crate::kinds::format::{counted, duration};
use crate::kinds::{Breaker, BreakerMode, ConditionStatus, DeletionPolicy, Reason, Time, Unfreeze};

const MAX_NAMED: usize = 5;
/// A script deletes other objects before the first one that counts.
const MARGIN_SECONDS: i64 = 60;
/// A rollout that replaces an object has created it again within this time.
const REPLACEMENT_SECONDS: i64 = 5;

#[derive(Clone, Copy, Debug)]
pub struct Hit {
    /// The time of the first deletion in the journal.
    pub deleted: Time,
    pub last_deleted: Time,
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
    /// Whether a hit in one more Site is enough.
    pub fn is_one_short(&self, settings: &Breaker) -> bool {
        self.state.trip.is_none() && self.hits.len() as i64 + 1 == settings.sites
    }

    /// Whether enough Sites are hit, but a rollout may still replace what they have lost. Deletions stop meanwhile.
    pub fn is_in_doubt(&self, settings: Option<&Breaker>) -> bool {
        self.state.trip.is_none() && settings.is_some_and(|it| self.hits.len() as i64 >= it.sites)
    }

    /// Once enough Sites are hit, a second hit in a Site extends the period to undo.
    pub fn counts(&self, site: &str, settings: Option<&Breaker>) -> bool {
        let extends = self.state.trip.is_some() || self.is_in_doubt(settings);
        settings.is_some()
            && self.state.paused_until.is_none()
            && (extends || !self.hits.contains_key(site))
    }

    pub fn add(&mut self, site: String, deleted: Time, now: Time) {
        let first = Hit { deleted, last_deleted: deleted, counted: now };
        let hit = self.hits.entry(site).or_insert(first);
        hit.last_deleted = hit.last_deleted.max(deleted);
        if self.state.trip.is_some() {
            hit.counted = now;
        }
    }

    pub fn reset(&mut self, order: &Unfreeze, now: Time) {
        let paused_until =
            (order.seconds > 0).then(|| now.plus_seconds(order.seconds.min(Unfreeze::MAX_SECONDS)));
        *self = Self { state: BreakerState { trip: None, paused_until }, ..Self::default() };
    }

    /// Applies the hits and the time to the state.
    pub fn update(&mut self, settings: Option<&Breaker>, now: Time) {
        let is_recent =
            |time: Time| settings.is_some_and(|it| now.seconds_since(time) < it.window_seconds);
        self.hits.retain(|_, hit| is_recent(hit.counted));
        self.state.paused_until.take_if(|it| *it <= now);

        let has_lasted = |hit: &&Hit| {
            self.state.trip.is_some() || now.seconds_since(hit.counted) >= REPLACEMENT_SECONDS
        };
        let lasting = self.hits.values().filter(has_lasted).count();
        match settings.filter(|it| lasting as i64 >= it.sites) {
            Some(it) => {
                self.state.trip.get_or_insert_with(|| trip(&self.hits, now)).frozen |= it.freezes()
            }
            // Only a person lifts a freeze. A sync may have changed or deleted the policy.
            None => _ = self.state.trip.take_if(|it| !it.frozen && !is_recent(it.time)),
        }

        let Some(trip) = &mut self.state.trip else { return };
        for (site, hit) in &self.hits {
            trip.count += usize::from(trip.counted.insert(site.clone()));
            let (first, last) = trip.hits.unwrap_or((trip.time, trip.time));
            trip.hits = Some((first.min(hit.deleted), last.max(hit.last_deleted)));
        }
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

    /// Hits a new Site at each time, and returns whether the breaker is tripped once the last has lasted.
    fn hit(counter: &mut Counter, settings: &Breaker, times: &[i64]) -> bool {
        for time in times {
            counter.update(Some(settings), at(*time));
            if counter.counts(&time.to_string(), Some(settings)) {
                counter.add(time.to_string(), at(time - 2), at(*time));
            }
        }
        counter.update(Some(settings), at(times[times.len() - 1] + REPLACEMENT_SECONDS));
        counter.state.trip.is_some()
    }

    #[test]
    fn hits_that_do_not_last_stop_deletions_but_trip_nothing() {
        let (counter, settings) = (&mut Counter::default(), Some(&Breaker::default()));
        (0..5).for_each(|site| counter.add(site.to_string(), at(0), at(0)));
        counter.update(settings, at(4));
        assert!(counter.is_in_doubt(settings) && counter.state.trip.is_none());

        // The rollout goes on to the next Site.
        counter.hits.remove("0");
        counter.add("5".to_owned(), at(4), at(4));
        counter.update(settings, at(8));
        assert!(counter.is_in_doubt(settings) && counter.state.trip.is_none());

        // A second deletion in a Site does not put the trip off.
        counter.add("5".to_owned(), at(8), at(8));
        counter.update(settings, at(9));
        assert!(!counter.is_in_doubt(settings) && counter.state.trip.is_some());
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
        assert_eq!(counter.state.trip.as_ref().unwrap().hits, Some((at(8), at(19))));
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
        assert!(hit(counter, settings, &[610]));
        assert!(hit(counter, settings, &[1200]));
        assert_eq!(counter.state.trip.as_ref().unwrap().since, at(38));
        assert_eq!(counter.state.trip.as_ref().unwrap().count, 6);
        assert!(!hit(counter, settings, &[1215]));
        counter.reset(&Unfreeze { seconds: 10, ..Unfreeze::default() }, at(1300));
        assert!(!hit(counter, settings, &Vec::from_iter(1300..1314)));
        assert!(hit(counter, settings, &[1320]));
    }
}
