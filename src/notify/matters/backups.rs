//! Notifications about Sites whose backups are overdue, have no schedule or have lost data. One message
//! covers all Sites with the same problem. Pure.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{History, Matter, News, Subject, written_in_full};
use crate::api::{Audience, MessageEvent, Time};
use crate::notify::facts::{BackupProblem, Facts};

/// How many Sites a message names.
const NAMED: usize = 10;
/// How long the first message waits, in seconds, so that it covers Sites that change together.
const DELAY: i64 = 5;
/// Each event, its key in the delivery records, and the minimum time before an update in seconds.
const TOPICS: [(MessageEvent, &str, i64); 3] = [
    (MessageEvent::BackupsOverdue, "backups-overdue", 3600),
    (MessageEvent::BackupsUnscheduled, "backups-unscheduled", 3600),
    (MessageEvent::LossDetected, "loss-detected", 300),
];

/// The Sites that have one kind of problem.
#[derive(Clone, Debug)]
pub struct Affected {
    event: MessageEvent,
    interval: i64,
    count: usize,
    /// The most recently affected Sites, newest first.
    newest: Vec<(String, BackupProblem)>,
    oldest: Option<Time>,
    /// Changes when a Site is added or removed.
    fingerprint: u64,
}

pub fn matters(facts: &Facts) -> Vec<Matter> {
    let matter = |(event, key, interval): (MessageEvent, &str, i64)| {
        let all = facts.sites.iter().filter_map(|(name, row)| {
            Some((name, row.backup_problems.iter().find(|problem| problem.event == event)?))
        });
        let mut all: Vec<(&String, &BackupProblem)> = all.collect();
        all.sort_unstable_by_key(|&(name, problem)| (Reverse(problem.since), name));
        let newest = all.iter().take(NAMED).map(|&(name, problem)| (name.clone(), problem.clone()));
        let affected = Affected {
            event,
            interval,
            count: all.len(),
            newest: newest.collect(),
            oldest: all.last().map(|(_, problem)| problem.since),
            fingerprint: all.iter().fold(0, |sum, (_, problem)| sum ^ problem.fingerprint),
        };
        Matter {
            key: key.to_owned(),
            audience: Audience::Operators,
            site: None,
            contacts: [].into(),
            subject: Subject::Backups(affected),
        }
    };
    TOPICS.into_iter().map(matter).collect()
}

impl Affected {
    pub fn news(&self, told: History<'_>, now: Time) -> Option<News> {
        // The detail of a report ends with its fingerprint. That of an all-clear has none.
        let report = told.last().and_then(|last| Some((last.time, last.detail.split_once(' ')?.1)));
        let fingerprint = format!("{:x}", self.fingerprint);
        // A missing schedule can be intentional, so only additional Sites are news.
        let only_additions = self.event == MessageEvent::BackupsUnscheduled;
        let is_due = match (self.oldest, report) {
            (None, report) => report.is_some() && !only_additions,
            (Some(oldest), None) => now.seconds_since(oldest) >= DELAY,
            (Some(_), Some((time, reported))) => {
                let has_addition = self.newest.iter().any(|(_, problem)| problem.since >= time);
                reported != fingerprint
                    && now.seconds_since(time) >= self.interval
                    && (has_addition || !only_additions)
            }
        };
        if !is_due {
            return None;
        }
        let sites = self.newest.iter().map(
            |(name, problem)| json!({ "name": name, "message": written_in_full(&problem.message) }),
        );
        let sites: Vec<Value> = sites.collect();
        let more = self.count - sites.len();
        let facts = json!({ "count": self.count, "sites": sites, "more": more });
        let number = told.count();
        let detail =
            if self.count > 0 { format!("{number} {fingerprint}") } else { number.to_string() };
        Some(News { detail, ..News::new(self.event, facts) })
    }
}
