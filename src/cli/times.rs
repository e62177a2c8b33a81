//! Parses the times and durations that users type.

use std::sync::LazyLock;

use anyhow::{Result, anyhow, bail};
use chrono::{
    DateTime, Datelike as _, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta,
    TimeZone as _, Utc,
};
use regex::Regex;

use crate::kinds::Time;

/// Keeps the arithmetic on times in range.
const MAX_SECONDS: u64 = 100 * 366 * 86_400;

/// A time that the cluster has just printed can be this far ahead of the user's clock.
const MAX_CLOCK_SKEW_SECONDS: i64 = 60;

static MONTHS: LazyLock<Regex> = LazyLock::new(|| pattern(r"\d\s*M($|[^[:alpha:]])"));
static UTC_SUFFIX: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)\s*(utc|z)$"));
static SHORT_YEAR: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"^\d{1,2}[-./]\d{1,2}[-./]\d{1,2}($|\D)|^\d{1,2} [[:alpha:]]+ \d\d,? ")
});

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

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
    check_year(text)?;
    let Ok(date) = text.trim().parse::<NaiveDate>() else { return since(text) };
    let end = local(date.and_hms_opt(23, 59, 59).unwrap_or_default())?;
    Ok(if date == Local::now().date_naive() { now } else { end })
}

/// Parses the end of a period, which includes the whole minute of a time without seconds.
pub fn until(text: &str) -> Result<Time> {
    let has_no_seconds = text
        .split(' ')
        .find(|word| word.contains(':'))
        .is_some_and(|clock| clock.matches(':').count() == 1);
    Ok(at(text)?.plus_seconds(if has_no_seconds { 59 } else { 0 }))
}

/// Parses the start of a period. A duration means that long ago.
pub fn since(text: &str) -> Result<Time> {
    if MONTHS.is_match(text) {
        bail!(
            "M could mean minutes or months. Write m for minutes, as in 30m, or months, as in 3months"
        );
    }
    parse(text.trim().trim_end_matches(" ago"), -1)
}

/// Parses a time ahead. A duration means that long from now.
pub fn ahead(text: &str) -> Result<Time> {
    parse(text, 1)
}

/// A date means the start of that day. A time without a zone is local.
fn parse(text: &str, direction: i64) -> Result<Time> {
    let text = text.trim();
    check_year(text)?;
    if let Some(time) = with_offset(text) {
        return Ok(time.to_utc().into());
    }
    // A bare number could be a year.
    if let Some(seconds) = seconds(text).ok().filter(|_| text.ends_with(char::is_alphabetic)) {
        return Ok(Time::from(Utc::now()).plus_seconds(direction * seconds));
    }
    match direction < 0 {
        true => latest_occurrence(text, Utc::now()),
        false => on_day_of(text, Utc::now()),
    }
}

/// Reads RFC 3339, the two forms of `kubectl describe`, and those of `git log` and `date -u`.
fn with_offset(text: &str) -> Option<DateTime<FixedOffset>> {
    const FORMS: [&str; 5] = [
        "%Y-%m-%d %H:%M:%S%.f %z %Z",
        "%Y-%m-%d %H:%M:%S%.f %z",
        "%Y-%m-%dT%H:%M:%S%.f%z",
        "%a %b %e %H:%M:%S %Y %z",
        "%a %b %e %H:%M:%S %z %Y",
    ];
    // RFC 2822 reads an unknown zone name as UTC, and CST as American time.
    let is_unambiguous = text.ends_with(|it: char| it.is_ascii_digit()) || text.ends_with(" GMT");
    let described = DateTime::parse_from_rfc2822(text).ok().filter(|_| is_unambiguous);

    let numeric = text.replace(" UTC ", " +0000 ");
    let other = || FORMS.iter().find_map(|form| DateTime::parse_from_str(&numeric, form).ok());
    DateTime::parse_from_rfc3339(text).ok().or(described).or_else(other)
}

/// Completes a missing date or year so that the time has passed.
fn latest_occurrence(text: &str, now: DateTime<Utc>) -> Result<Time> {
    let has_passed = |time: &Time| time.seconds_since(now.into()) <= MAX_CLOCK_SKEW_SECONDS;
    // The last day of the previous year is `ordinal` days ago.
    for days in [0, 1, 2, now.ordinal() + 1] {
        let time = on_day_of(text, now - TimeDelta::days(days.into()))?;
        if has_passed(&time) {
            return Ok(time);
        }
    }
    on_day_of(text, now)
}

/// Takes a missing date or year from `now`.
fn on_day_of(text: &str, now: DateTime<Utc>) -> Result<Time> {
    let expected = || {
        anyhow!(
            "expected a time such as 2026-11-20T06:00:00Z, 2026-11-20 07:00, 2026-11-20, 07:00 or 72h"
        )
    };

    // Reprieve prints a time in two zones, as in `22 Dec 00:30 (23:30 UTC)`.
    let (text, second) = text.split_once(" (").unwrap_or((text, ""));
    if let Some(zone) = UTC_SUFFIX.find(text) {
        let time = without_zone(&text[..zone.start()], now.date_naive()).ok_or_else(expected)?;
        return Ok(time.and_utc().into());
    }
    let time = without_zone(text, now.with_timezone(&Local).date_naive()).ok_or_else(expected)?;
    if second.is_empty() {
        return local(time);
    }
    let utc = NaiveTime::parse_from_str(second, "%H:%M UTC)").map_err(|_| expected())?;
    Ok(with_utc_clock(time, utc))
}

fn check_year(text: &str) -> Result<()> {
    if SHORT_YEAR.is_match(text.trim()) {
        bail!("a year with two digits could also be the day. Write all four, as in 2026-11-20");
    }
    Ok(())
}

/// A missing date or year is that of today.
fn without_zone(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    if let Ok(date) = text.parse::<NaiveDate>() {
        return Some(date.and_time(NaiveTime::MIN));
    }
    let (day, clock) = text.rsplit_once([' ', 'T']).unwrap_or(("", text));
    let day = day.trim_end_matches([',', ' ']);
    let in_words = |day: &str| NaiveDate::parse_from_str(day, "%d %B %Y").ok();
    let date = match day {
        "" => today,
        _ => day.parse().ok().or(in_words(day)).or(in_words(&format!("{day} {}", today.year())))?,
    };
    Some(date.and_time(clock.parse().ok()?))
}

/// The time may have been printed in a colleague's zone, which the clock in UTC reveals.
fn with_utc_clock(time: NaiveDateTime, utc: NaiveTime) -> Time {
    let same_day = time.date().and_time(utc);
    let days = match (time - same_day).num_minutes() {
        ..-720 => -1,
        721.. => 1,
        _ => 0,
    };
    let own = local(time).ok().filter(|it| it.utc().time() == utc);
    own.unwrap_or((same_day + TimeDelta::days(days)).and_utc().into())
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
    fn accepts_printed_times_and_names_an_ambiguity() {
        let now = "2027-01-05T00:02:00Z".parse().unwrap();
        for (text, expected) in [
            ("00:01 UTC", "2027-01-05T00:01:00Z".to_owned()),
            ("00:03 UTC", "2027-01-05T00:03:00Z".to_owned()),
            ("23:55 UTC", "2027-01-04T23:55:00Z".to_owned()),
            ("14:05 utc", "2027-01-04T14:05:00Z".to_owned()),
            ("14:05Z", "2027-01-04T14:05:00Z".to_owned()),
            ("2026-11-20T14:05Z", "2026-11-20T14:05:00Z".to_owned()),
            ("22 Dec 12:05 UTC", "2026-12-22T12:05:00Z".to_owned()),
            ("22 Dec 2027 12:05 UTC", "2027-12-22T12:05:00Z".to_owned()),
            ("22 Dec 2026 00:30 (23:30 UTC)", "2026-12-21T23:30:00Z".to_owned()),
            ("2 Jan 2027 22:00 (03:00 UTC)", "2027-01-03T03:00:00Z".to_owned()),
            (
                "20 December 2026, 15:20 UTC (16:20 in Europe/Berlin)",
                "2026-12-20T15:20:00Z".to_owned(),
            ),
        ] {
            assert_eq!(latest_occurrence(text, now).unwrap().to_string(), expected);
        }
        assert_eq!(until("13:05Z").unwrap(), until("13:05:59 utc").unwrap());
        assert_eq!(until("13:05 UTC").unwrap(), until("13:05:59 UTC").unwrap());
        assert_eq!(since("13:05:07").unwrap().seconds_since(since("13:05").unwrap()), 7);
        assert!(
            since("1 hour 5 minutes ago").unwrap().seconds_since(since("65m").unwrap()).abs() < 30
        );

        for (text, cause) in [
            ("30M", "months"),
            ("1h 30M", "months"),
            ("26-11-20", "two digits"),
            ("20-11-26 07:00", "two digits"),
            ("2 Jan 27 09:00", "two digits"),
        ] {
            assert!(at(text).unwrap_err().to_string().contains(cause), "{text}");
        }
    }

    #[test]
    fn accepts_the_times_of_other_tools() {
        for text in [
            "Fri, 20 Nov 2026 07:00:05 +0100",
            "Fri, 20 Nov 2026 06:00:05 GMT",
            "2026-11-20 07:00:05 +0100 CET",
            "2026-11-20 06:00:05.123456789 +0000 UTC",
            "2026-11-20 03:00:05 -0300 -03",
            "2026-11-20 07:00:05 +01:00",
            "2026-11-20T07:00:05+0100",
            "Fri Nov 20 07:00:05 2026 +0100",
            "Fri Nov 20 06:00:05 UTC 2026",
        ] {
            for parse in [at, since, until, ahead] {
                assert_eq!(parse(text).expect(text).to_string(), "2026-11-20T06:00:05Z", "{text}");
            }
        }
        assert!(at("Fri, 20 Nov 2026 07:00:05 CST").is_err());
    }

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
