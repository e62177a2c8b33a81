//! Shows the progress of a fleet restore on one screen, and records it as a Markdown table.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use crate::kinds::{RestoreStatus, SiteRestore, Time};

/// The number of sites per row of the progress bar.
const ROW: usize = 80;
/// The number of sites that are listed by name.
const MAX_LISTED: usize = 8;
/// The approximate number of rows in the table.
const TABLE_ROWS: usize = 12;

/// The state of a Restore and its Sites at one moment.
pub(super) struct Sample<'a> {
    /// The time since the Restore was created.
    pub at: Duration,
    pub status: &'a RestoreStatus,
    /// The existing Sites, each with its restore status until it is complete.
    pub sites: BTreeMap<String, Option<SiteRestore>>,
}

pub(super) struct Board {
    /// When the Restore was created.
    started: Time,
    sites: Vec<String>,
    /// One row per sample: the time, the restored, in-progress and waiting sites, and the estimate.
    samples: Vec<[String; 5]>,
}

impl Board {
    pub fn new(started: Time, sites: Vec<String>) -> Self {
        Self { started, sites, samples: vec![] }
    }

    /// Formats a time relative to the start of the Restore.
    fn after(&self, time: Time) -> String {
        clock(Duration::from_secs(time.seconds_since(self.started).try_into().unwrap_or_default()))
    }

    /// Records a sample and returns the screen content.
    pub fn record(&mut self, Sample { at, status, sites }: Sample<'_>) -> String {
        let counts = status.sites.clone().unwrap_or_default();
        let expected = match (status.estimated_completion_time, status.no_later_than_time) {
            (Some(expected), Some(latest)) => {
                format!("{} (at most {})", self.after(expected), self.after(latest))
            }
            _ if status.completion_time.is_some() => "done".to_owned(),
            _ => "no estimate yet".to_owned(),
        };
        let waiting = self.sites.len() as i64 - counts.verified - counts.restoring - counts.failed;
        let numbers = [counts.verified, counts.restoring, waiting].map(|n| n.to_string());
        let [back, in_progress, waiting] = numbers;
        let mut text = format!(
            "   {}  {back} restored, {in_progress} in progress, {waiting} waiting; ETA: {expected}\n",
            clock(at)
        );
        self.samples.push([clock(at), back, in_progress, waiting, expected]);
        let symbol = |site: &String| match sites.get(site) {
            None => '\u{b7}',
            Some(Some(part)) if part.stage == "Queued" => '\u{b7}',
            Some(Some(_)) => '\u{2592}',
            Some(None) => '\u{2588}',
        };
        for row in self.sites.chunks(ROW) {
            let _ = writeln!(text, "   {}", row.iter().map(symbol).collect::<String>());
        }
        let mut parts: Vec<(&String, &SiteRestore)> =
            sites.iter().filter_map(|(site, part)| Some((site, part.as_ref()?))).collect();
        parts.sort_by_key(|(_, part)| (part.stage == "Queued", part.place));
        for (site, part) in parts.into_iter().take(MAX_LISTED) {
            let place = part.place.unwrap_or_default();
            let back = part
                .estimated_completion_time
                .map_or_else(String::new, |at| format!("ETA {}", self.after(at)));
            let line = format!("   {place:>4}. {site:<24} {:<16} {back}", part.stage);
            let _ = writeln!(text, "{}", line.trim_end());
        }
        text
    }

    /// Returns evenly spaced samples as a Markdown table.
    pub fn table(&self) -> String {
        let mut text =
            "| elapsed | restored | in progress | waiting | ETA |\n|---|---|---|---|---|\n"
                .to_owned();
        let step = self.samples.len().div_ceil(TABLE_ROWS).max(1);
        let last = self.samples.len().saturating_sub(1);
        for (index, line) in self.samples.iter().enumerate() {
            if index % step == 0 || index == last {
                let _ = writeln!(text, "| {} |", line.join(" | "));
            }
        }
        text
    }

    pub fn markdown(&self, end: &str) -> String {
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        format!(
            "# Fleet restore demo\n\n{end}\n\n{}\nMeasured with `cargo demo --worst-day --sites \
             {}` on {cores} CPUs.\n",
            self.table(),
            self.sites.len()
        )
    }
}

/// Formats a duration as minutes and seconds, such as `1:07`.
pub(super) fn clock(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn status(value: Value) -> RestoreStatus {
        serde_json::from_value(value).expect("a status")
    }

    #[test]
    fn shows_each_site_and_records_the_samples() {
        let started = serde_json::from_value(json!("2026-12-21T13:58:00Z")).expect("a time");
        let mut board = Board::new(started, ["a", "b", "c", "d"].map(str::to_owned).to_vec());
        let part = |stage: &str, place: i64| -> Option<SiteRestore> {
            let part = json!({
                "restoreRef": {"name": "r"}, "stage": stage, "place": place, "objectsDone": 1, "objectsTotal": 2,
                "estimatedCompletionTime": "2026-12-21T14:00:00Z",
            });
            serde_json::from_value(part).expect("a restore status")
        };
        let in_progress = status(
            json!({"sites": {"total": 4, "queued": 1, "restoring": 1, "verified": 1, "failed": 0}}),
        );
        let sites = [("a", None), ("b", part("Verifying", 2)), ("c", part("Queued", 3))];
        let sites = sites.map(|(name, part)| (name.to_owned(), part)).into();
        let text =
            board.record(Sample { at: Duration::from_secs(61), status: &in_progress, sites });
        let expected = "   1:01  1 restored, 1 in progress, 2 waiting; ETA: no estimate yet
   \u{2588}\u{2592}\u{b7}\u{b7}
      2. b                        Verifying        ETA 2:00
      3. c                        Queued           ETA 2:00
";
        assert_eq!(text, expected);
        let done = status(json!({
            "sites": {"total": 4, "queued": 0, "restoring": 0, "verified": 4, "failed": 0},
            "completionTime": "2026-12-21T14:00:00Z",
        }));
        for second in 62..90 {
            board.record(Sample {
                at: Duration::from_secs(second),
                status: &done,
                sites: BTreeMap::new(),
            });
        }
        let text = board.markdown("All sites were restored.");
        assert!(text.contains("| 1:01 | 1 | 1 | 2 | no estimate yet |\n"), "{text}");
        assert!(text.contains("| 1:29 | 4 | 0 | 0 | done |\n"), "{text}");
        assert!(text.lines().count() < TABLE_ROWS + 10, "{text}");
    }
}
