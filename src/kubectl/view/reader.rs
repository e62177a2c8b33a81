//! Formats times and tables for the user's clock, time zone and terminal width.

use std::io::IsTerminal as _;

use chrono::{DateTime, Datelike as _, FixedOffset, Local, Utc};
use comfy_table::presets::NOTHING;
use comfy_table::{ColumnConstraint, ContentArrangement, Table};
use terminal_size::{Width, terminal_size};

use crate::kinds::Time;
use crate::kinds::format::duration;

#[derive(Clone, Copy, Debug)]
pub struct Reader {
    pub now: Time,
    /// Converts a time to the user's time zone.
    zone: fn(DateTime<Utc>) -> DateTime<FixedOffset>,
    /// The terminal width in characters. `None` if the output is not a terminal.
    width: Option<u16>,
}

impl Reader {
    pub fn from_environment() -> Self {
        let width = std::io::stdout().is_terminal().then(terminal_size).flatten();
        Self {
            now: Utc::now().into(),
            zone: |time| time.with_timezone(&Local).fixed_offset(),
            width: width.map(|(Width(width), _)| width),
        }
    }

    /// Returns a copy with the current time.
    pub fn refreshed(self) -> Self {
        Self { now: Utc::now().into(), ..self }
    }

    /// Formats a time as `16:20 (15:20 UTC)`, with the date if it is not today.
    pub fn time(&self, time: Time) -> String {
        self.formatted(time, "%H:%M")
    }

    /// Like [`Self::time`], with seconds.
    pub fn exact_time(&self, time: Time) -> String {
        self.formatted(time, "%H:%M:%S")
    }

    fn formatted(&self, time: Time, clock: &str) -> String {
        let (local, now) = ((self.zone)(time.utc()), (self.zone)(self.now.utc()));
        let day = if local.date_naive() == now.date_naive() {
            ""
        } else if local.year() == now.year() {
            "%-d %b "
        } else {
            "%-d %b %Y "
        };
        if local.offset().local_minus_utc() == 0 {
            return local.format(&format!("{day}{clock} UTC")).to_string();
        }
        format!("{} ({} UTC)", local.format(&format!("{day}{clock}")), time.utc().format(clock))
    }

    /// Formats a time of today as `16:20:07`, and any other as `2 Jan 16:20`, in the zone of [`Self::zone_name`].
    pub fn short_time(&self, time: Time) -> String {
        let [local, now] = [time, self.now].map(|it| (self.zone)(it.utc()));
        let is_today = local.date_naive() == now.date_naive();
        local.format(if is_today { "%H:%M:%S" } else { "%-d %b %H:%M" }).to_string()
    }

    pub fn zone_name(&self) -> String {
        let offset = *(self.zone)(self.now.utc()).offset();
        if offset.local_minus_utc() == 0 { "UTC".to_owned() } else { offset.to_string() }
    }

    /// Formats the current time as `16:20:07`.
    pub fn clock(&self) -> String {
        (self.zone)(self.now.utc()).format("%H:%M:%S").to_string()
    }

    /// Formats an age, such as `3 hours ago`.
    pub fn ago(&self, time: Time) -> String {
        match self.now.seconds_since(time).max(0) {
            seconds if seconds < 60 => "just now".to_owned(),
            seconds => format!("{} ago", rounded_duration(seconds)),
        }
    }

    /// Renders a table, and wraps cells if the terminal is too narrow.
    pub fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> String {
        let mut table = Table::new();
        table.load_style(NOTHING).set_header(head).add_rows(rows);
        if let Some(width) = self.width {
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        // Never wrap the first column, because a wrapped ID or name cannot be copied.
        if let Some(first) = table.column_mut(0) {
            first.set_constraint(ColumnConstraint::ContentWidth);
        }
        table.trim_fmt() + "\n"
    }
}

/// Formats a duration with at most two units.
fn rounded_duration(seconds: i64) -> String {
    let unit = match seconds {
        172_800.. => 86_400,
        7200.. => 3600,
        _ => 60,
    };
    duration(seconds / unit * unit)
}

#[cfg(test)]
impl Reader {
    /// Returns a reader whose time zone is UTC+1.
    pub fn for_test(now: &str, width: Option<u16>) -> Self {
        let zone =
            |time: DateTime<Utc>| time.with_timezone(&FixedOffset::east_opt(3600).expect("a zone"));
        let now = DateTime::parse_from_rfc3339(now).expect("a time").to_utc().into();
        Self { now, zone, width }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_local_times_with_utc() {
        let reader = Reader::for_test("2026-12-21T12:00:00Z", None);
        let at = |text: &str| DateTime::parse_from_rfc3339(text).unwrap().to_utc().into();
        for (time, expected) in [
            ("2026-12-21T15:20:31Z", "16:20 (15:20 UTC)"),
            ("2026-12-21T23:30:00Z", "22 Dec 00:30 (23:30 UTC)"),
            ("2027-01-02T08:00:00Z", "2 Jan 2027 09:00 (08:00 UTC)"),
        ] {
            assert_eq!(reader.time(at(time)), expected);
        }
        for (time, expected) in [
            ("2026-12-21T11:59:30Z", "just now"),
            ("2026-12-21T10:30:00Z", "1 hour 30 minutes ago"),
            ("2026-12-20T11:00:00Z", "1 day 1 hour ago"),
            ("2026-12-11T11:00:00Z", "10 days ago"),
        ] {
            assert_eq!(reader.ago(at(time)), expected);
        }
    }

    #[test]
    fn wraps_tables_to_the_terminal_width() {
        let rows = || vec![vec!["site-1".to_owned(), "a long text that goes on and on".to_owned()]];
        let wide = Reader::for_test("2026-12-21T12:00:00Z", None).table(&["ID", "WHY"], rows());
        assert_eq!(wide, "ID      WHY\nsite-1  a long text that goes on and on\n");
        let narrow =
            Reader::for_test("2026-12-21T12:00:00Z", Some(24)).table(&["ID", "WHY"], rows());
        assert!(narrow.lines().count() > 2 && narrow.contains("site-1 "), "{narrow}");
        assert!(narrow.lines().all(|line| line.chars().count() <= 24), "{narrow}");
    }
}
