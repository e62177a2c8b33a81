//! Parses the times and durations that users type.

use anyhow::{Result, anyhow};
use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone as _, Utc};

use crate::kinds::Time;

/// Keeps the arithmetic on times in range.
const MAX_SECONDS: u64 = 100 * 366 * 86_400;

/// Parses a number of seconds, or a duration such as `72h` or `1h30m`.
pub fn seconds(text: &str) -> Result<i64> {
    let seconds =
        text.trim().parse().ok().or_else(|| Some(humantime::parse_duration(text).ok()?.as_secs()));
    let seconds = seconds.filter(|it| *it <= MAX_SECONDS).and_then(|it| i64::try_from(it).ok());
    seconds.ok_or_else(|| anyhow!("expected seconds or a duration, such as 90, 30m, 72h or 7d"))
}

/// Parses the time of a backup. A date means the end of that day, and a duration means that long ago.
pub fn at(text: &str) -> Result<Time> {
    let now = Time::from(Utc::now());
    let Ok(date) = text.trim().parse::<NaiveDate>() else { return since(text) };
    let end = local(date.and_hms_opt(23, 59, 59).unwrap_or_default())?;
    Ok(if date == Local::now().date_naive() { now } else { end })
}

/// Parses the start of a period. A duration means that long ago.
pub fn since(text: &str) -> Result<Time> {
    parse(text, -1)
}

/// Parses a time ahead. A duration means that long from now.
pub fn ahead(text: &str) -> Result<Time> {
    parse(text, 1)
}

/// A date means the start of that day. A time without a zone is local.
fn parse(text: &str, direction: i64) -> Result<Time> {
    let text = text.trim();
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(time.to_utc().into());
    }
    // A bare number could be a year.
    if let Some(seconds) = seconds(text).ok().filter(|_| text.ends_with(char::is_alphabetic)) {
        return Ok(Time::from(Utc::now()).plus_seconds(direction * seconds));
    }
    let spaced = text.replace('T', " ");
    let with_time = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|it| NaiveDateTime::parse_from_str(&spaced, it).ok());
    let time = with_time.or_else(|| Some(text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN)));
    local(time.ok_or_else(|| {
        anyhow!("expected a time such as 2026-11-20T06:00:00Z, 2026-11-20 07:00, 2026-11-20 or 72h")
    })?)
}

fn local(time: NaiveDateTime) -> Result<Time> {
    let time = Local.from_local_datetime(&time).single().ok_or_else(|| {
        anyhow!("this local time is skipped or repeated by a clock change. Use UTC, such as 2026-11-20T06:00:00Z")
    })?;
    Ok(time.to_utc().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_times_dates_and_durations() {
        let local =
            |h, m, s| Time::from(Local.with_ymd_and_hms(2025, 11, 20, h, m, s).unwrap().to_utc());
        assert_eq!(at("2025-11-20T07:00:00+01:00").unwrap().to_string(), "2025-11-20T06:00:00Z");
        assert_eq!(at("2025-11-20 07:00").unwrap(), local(7, 0, 0));
        assert_eq!(at("2025-11-20").unwrap(), local(23, 59, 59));
        assert_eq!(since("2025-11-20").unwrap(), local(0, 0, 0));
        assert!(at(&Local::now().date_naive().to_string()).unwrap() <= Utc::now().into());
        assert!((2 * 259_200..2 * 259_200 + 60).contains(
            &ahead("72h").unwrap().seconds_since(since("3d").unwrap()).saturating_add(30)
        ));
        for bad in ["20.11.2026", "2026", "2026-02-30", "-3d", "999999999y", ""] {
            assert!(at(bad).unwrap_err().to_string().contains("2026-11-20 07:00"), "{bad}");
        }
        assert_eq!(["90", "1h30m", "7d"].map(|it| seconds(it).unwrap()), [90, 5400, 604_800]);
    }
}
