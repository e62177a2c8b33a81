//! Notifications about Sites whose backups are overdue, have no schedule or have lost data. One message
//! covers all Sites with the same problem. Pure.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{History, Notification, Topic, TopicState};
use crate::kinds::{Audience, MessageEvent, Time};
use crate::notify::facts::{BackupProblem, Facts};
use crate::notify::text::sanitize::{long_line, short_line};

/// The maximum number of Sites that a message lists.
const MAX_LISTED: usize = 10;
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
    newest: Vec<AffectedSite>,
    oldest: Option<Time>,
    /// Changes when a Site is added or removed.
    fingerprint: u64,
}

#[derive(Clone, Debug)]
struct AffectedSite {
    name: String,
    tenant: String,
    problem: BackupProblem,
}

pub fn topics(facts: &Facts) -> Vec<Topic> {
    let topic = |(event, key, interval): (MessageEvent, &str, i64)| {
        let all = facts.sites.iter().filter_map(|(name, row)| {
            Some((name, row.backup_problems.iter().find(|problem| problem.event == event)?))
        });
        let mut all: Vec<(&String, &BackupProblem)> = all.collect();
        all.sort_unstable_by_key(|&(name, problem)| (Reverse(problem.since), name));
        let newest = all.iter().take(MAX_LISTED).map(|&(name, problem)| AffectedSite {
            name: name.clone(),
            tenant: facts.sites[name].tenant.clone(),
            problem: problem.clone(),
        });
        let affected = Affected {
            event,
            interval,
            count: all.len(),
            newest: newest.collect(),
            oldest: all.last().map(|(_, problem)| problem.since),
            fingerprint: all.iter().fold(0, |sum, (_, problem)| sum ^ problem.fingerprint),
        };
        Topic {
            key: key.to_owned(),
            audience: Audience::Operators,
            site: None,
            contacts: [].into(),
            state: TopicState::Backups(affected),
        }
    };
    TOPICS.into_iter().map(topic).collect()
}

impl Affected {
    pub fn pending(&self, history: History<'_>, now: Time) -> Option<Notification> {
        // The detail of a problem report ends with its fingerprint. A resolution has no
        // fingerprint.
        let report =
            history.last().and_then(|last| Some((last.time, last.detail.split_once(' ')?.1)));
        let fingerprint = format!("{:x}", self.fingerprint);
        // A missing schedule can be intentional, so only additional Sites cause another message.
        let only_additions = self.event == MessageEvent::BackupsUnscheduled;
        let is_due = match (self.oldest, report) {
            (None, report) => report.is_some() && !only_additions,
            (Some(oldest), None) => now.seconds_since(oldest) >= DELAY,
            (Some(_), Some((time, reported))) => {
                let has_addition = self.newest.iter().any(|site| site.problem.since >= time);
                reported != fingerprint
                    && now.seconds_since(time) >= self.interval
                    && (has_addition || !only_additions)
            }
        };
        if !is_due {
            return None;
        }
        let sites = self.newest.iter().map(|site| {
            json!({
                "name": site.name, "tenant": short_line(&site.tenant),
                "message": long_line(&site.problem.message),
            })
        });
        let sites: Vec<Value> = sites.collect();
        let more = self.count - sites.len();
        let fields = json!({ "count": self.count, "sites": sites, "more": more });
        let number = history.count();
        let detail =
            if self.count > 0 { format!("{number} {fingerprint}") } else { number.to_string() };
        Some(Notification { detail, ..Notification::new(self.event, fields) })
    }
}
