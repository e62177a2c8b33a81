//! Evaluates schedules in CronJob syntax, with optional jitter. Pure.

use std::str::FromStr as _;

use chrono::{DateTime, TimeDelta, TimeZone as _, Utc};
use chrono_tz::Tz;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use sha2::{Digest as _, Sha256};

use crate::kinds::Time;

/// The jitter is at most the schedule's period divided by this number.
const JITTER_DIVISOR: i64 = 10;
/// The upper bound for the jitter, in seconds.
const MAX_JITTER_SECONDS: i64 = 1800;
/// The number of slots that are sampled to find the period, the shortest interval between two
/// slots.
const SLOTS: usize = 8;

#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    zone: Tz,
    jitter: TimeDelta,
    /// The exclusive upper bound for this schedule's jitter, in seconds.
    spread: i64,
}

impl Schedule {
    /// Parses a five-field schedule in an IANA time zone, or in UTC if unset. `fields` is the path
    /// for error messages, for example `spec.backup`.
    ///
    /// With `spread`, each run starts after its slot by a fixed delay that is derived from that
    /// string. The delay is at most a tenth of the schedule's period and at most 30 minutes.
    pub fn new(
        fields: &str,
        schedule: &str,
        time_zone: Option<&str>,
        spread: Option<&str>,
    ) -> Result<Self, String> {
        let zone = time_zone.unwrap_or("Etc/UTC").trim();
        let zone = Tz::from_str(zone).map_err(|_| {
            let suggestion = similar(zone).unwrap_or("Europe/Berlin");
            format!("{fields}.timeZone {zone:?} is not an IANA time zone; use a name such as {suggestion}")
        })?;
        let schedule = schedule.trim();
        let bad = |why: String| {
            let why = why.trim_end_matches('.');
            format!(
                "{fields}.schedule {schedule:?} is invalid: {why}; use a cron schedule with 5 \
                 fields, such as 0 3 * * *"
            )
        };
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        // CronJob accepts `@midnight`, but the parser does not.
        let pattern = if schedule == "@midnight" { "@daily" } else { schedule };
        let cron = parser.build().parse(pattern).map_err(|error| bad(error.to_string()))?;
        // Sample from a fixed date, so that the jitter is the same for every slot.
        let mut at = zone
            .with_ymd_and_hms(2024, 1, 1, 0, 0, 0)
            .earliest()
            .unwrap_or_else(|| zone.from_utc_datetime(&DateTime::<Utc>::UNIX_EPOCH.naive_utc()));
        let mut period = i64::MAX;
        for slot in 0..SLOTS {
            let next = cron.find_next_occurrence(&at, false);
            let next = next.map_err(|_| bad("it never matches a date".to_owned()))?;
            if slot > 0 {
                period = period.min((next - at).num_seconds());
            }
            at = next;
        }
        let bound = (period / JITTER_DIVISOR).clamp(1, MAX_JITTER_SECONDS).unsigned_abs();
        let jitter = spread.map_or(0, |seed| i64::try_from(hash(seed) % bound).unwrap_or(0));
        Ok(Self { cron, zone, jitter: TimeDelta::seconds(jitter), spread: bound.cast_signed() })
    }

    /// Rounds the jitter to one of `groups` values, so that runs start in batches.
    pub fn in_groups(self, groups: i64) -> Self {
        let step = (self.spread / groups).max(1);
        Self { jitter: TimeDelta::seconds(self.jitter.num_seconds() / step * step), ..self }
    }

    #[cfg(test)]
    pub fn jitter_seconds(&self) -> i64 {
        self.jitter.num_seconds()
    }

    /// Returns the latest slot whose run should have started by now.
    pub fn latest(&self, now: Time) -> Option<Time> {
        let shifted = (now.utc() - self.jitter).with_timezone(&self.zone);
        let slot = self.cron.find_previous_occurrence(&shifted, true).ok()?;
        Some(slot.with_timezone(&Utc).into())
    }

    /// Returns the start time of the next run.
    pub fn next(&self, now: Time) -> Option<Time> {
        let shifted = (now.utc() - self.jitter).with_timezone(&self.zone);
        let slot = self.cron.find_next_occurrence(&shifted, false).ok()?;
        Some((slot.with_timezone(&Utc) + self.jitter).into())
    }
}

/// Finds the time zone with this name, ignoring case and treating spaces as underscores.
fn similar(zone: &str) -> Option<&'static str> {
    let zone = zone.replace(' ', "_");
    let all = chrono_tz::TZ_VARIANTS.iter().map(|known| known.name());
    all.into_iter().find(|known| known.eq_ignore_ascii_case(&zone))
}

/// A hash that is stable across processes and versions.
pub fn hash(text: &str) -> u64 {
    let digest = Sha256::digest(text.as_bytes());
    digest.iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}
