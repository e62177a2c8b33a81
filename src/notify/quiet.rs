//! Evaluates the quiet times of a Notifier. Pure.

use std::str::FromStr;

use chrono::{NaiveTime, TimeDelta, TimeZone, Utc};
use chrono_tz::Tz;

use crate::kinds::{QuietTime, Time};

/// Returns the end of the current quiet time for a recipient in `zone`, or `None` outside quiet
/// times.
pub fn until(times: &[QuietTime], zone: Option<Tz>, now: Time) -> Option<Time> {
    times.iter().filter_map(|time| end(time, zone, now)).max()
}

fn end(time: &QuietTime, zone: Option<Tz>, now: Time) -> Option<Time> {
    let configured = time.time_zone.as_deref().and_then(|zone| Tz::from_str(zone).ok());
    let zone = zone.or(configured).unwrap_or(Tz::UTC);
    let clock = |text: &str| NaiveTime::parse_from_str(text, "%H:%M").ok();
    let (start, end) = (clock(&time.start)?, clock(&time.end)?);
    let local = now.utc().with_timezone(&zone);
    let (day, clock) = (local.date_naive(), local.time());
    let (is_quiet, next_day) = if start < end {
        (start <= clock && clock < end, false)
    } else {
        (start <= clock || clock < end, clock >= start)
    };
    if !is_quiet {
        return None;
    }
    let day = if next_day { day.succ_opt()? } else { day };
    // If daylight saving time skips the end, use the time one hour later.
    let at = |later| zone.from_local_datetime(&(day.and_time(end) + later)).earliest();
    let end = at(TimeDelta::zero()).or_else(|| at(TimeDelta::hours(1)))?;
    Some(end.with_timezone(&Utc).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Time {
        serde_json::from_value(serde_json::json!(text)).unwrap()
    }

    #[test]
    fn quiet_times_follow_the_recipients_time_zone() {
        let time = |start: &str, end: &str, zone: Option<&str>| QuietTime {
            start: start.to_owned(),
            end: end.to_owned(),
            time_zone: zone.map(str::to_owned),
        };
        let night = [time("22:00", "07:00", Some("Europe/Berlin"))];
        for (now, zone, ends) in [
            ("2026-12-20T20:59:59Z", None, None),
            ("2026-12-20T21:00:00Z", None, Some("2026-12-21T06:00:00Z")),
            ("2026-12-21T05:59:59Z", None, Some("2026-12-21T06:00:00Z")),
            ("2026-12-21T06:00:00Z", None, None),
            ("2026-12-20T21:00:00Z", Some(Tz::America__New_York), None),
            ("2026-12-21T04:00:00Z", Some(Tz::America__New_York), Some("2026-12-21T12:00:00Z")),
        ] {
            assert_eq!(until(&night, zone, at(now)), ends.map(at), "{now} {zone:?}");
        }
        let noon = [time("12:00", "13:00", None), time("12:30", "14:00", None)];
        assert_eq!(
            until(&noon, None, at("2026-12-20T12:45:00Z")),
            Some(at("2026-12-20T14:00:00Z"))
        );
        assert_eq!(until(&noon, None, at("2026-12-20T14:00:00Z")), None);
        // Daylight saving time skips the hour in which this quiet time ends.
        let spring = [time("01:00", "02:30", Some("Europe/Berlin"))];
        let night = at("2027-03-28T00:30:00Z");
        assert_eq!(until(&spring, None, night), Some(at("2027-03-28T01:30:00Z")));
    }
}
