//! Records what keeps failing in each controller and loop. The leader writes a summary to its Lease with each
//! renewal, so `doctor` sees either the current failures or an operator that is down.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::client::error::Error;
use crate::kinds::Time;

/// A failure is reported once an attempt has failed this long after the first one.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const MAX_CAUSE_BYTES: usize = 800;

/// The subject of a failure that concerns a whole loop.
pub const WHOLE: &str = "";

#[derive(Debug)]
struct Failure {
    since: Time,
    first: Instant,
    last: Instant,
    cause: String,
}

impl Failure {
    fn is_lasting(&self) -> bool {
        self.last - self.first >= REPORT_AFTER
    }
}

/// The lasting failures of one controller or loop, with the details of the oldest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub controller: String,
    pub count: usize,
    pub subject: String,
    pub since: Time,
    pub cause: String,
}

/// The failures by controller and by subject, such as the name of a volume.
#[derive(Debug, Default)]
pub struct Failures(Mutex<BTreeMap<&'static str, BTreeMap<String, Failure>>>);

impl Failures {
    /// Records the outcome of an attempt, and logs a new cause. A conflict shows neither success nor failure.
    pub fn record(&self, controller: &'static str, subject: &str, error: Option<&Error>) {
        if self.record_at(controller, subject, error, Instant::now())
            && let Some(error) = error
        {
            tracing::warn!(room = controller, name = subject, "{error}; retrying");
        }
    }

    /// Records without logging. Returns whether the cause is new.
    pub(super) fn record_at(
        &self,
        controller: &'static str,
        subject: &str,
        error: Option<&Error>,
        now: Instant,
    ) -> bool {
        let mut all = self.0.lock();
        let failures = all.entry(controller).or_default();
        let Some(error) = error else {
            failures.remove(subject);
            return false;
        };
        if error.is_conflict() {
            return false;
        }

        let mut cause = error.to_string();
        cause.truncate(cause.floor_char_boundary(MAX_CAUSE_BYTES));
        let failure = failures.entry(subject.to_owned()).or_insert_with(|| Failure {
            since: chrono::Utc::now().into(),
            first: now,
            last: now,
            cause: String::new(),
        });
        let is_new = failure.cause != cause;
        failure.last = now;
        failure.cause = cause;
        is_new
    }

    /// Forgets the subjects that need no more work. `keep` also gets the time of the last attempt.
    pub fn retain(&self, controller: &str, mut keep: impl FnMut(&str, Instant) -> bool) {
        if let Some(failures) = self.0.lock().get_mut(controller) {
            failures.retain(|subject, failure| subject == WHOLE || keep(subject, failure.last));
        }
    }

    /// Returns the subjects whose last attempt has failed, each with the time of that attempt.
    pub fn attempts(&self, controller: &str) -> BTreeMap<String, Instant> {
        let all = self.0.lock();
        let failures = all.get(controller).into_iter().flatten();
        failures
            .filter(|(subject, _)| *subject != WHOLE)
            .map(|(subject, failure)| (subject.clone(), failure.last))
            .collect()
    }

    /// Returns the cause if this subject keeps failing.
    pub fn lasting(&self, controller: &str, subject: &str) -> Option<String> {
        let all = self.0.lock();
        let failure = all.get(controller)?.get(subject)?;
        failure.is_lasting().then(|| failure.cause.clone())
    }

    pub fn count(&self, controller: &str) -> usize {
        self.0.lock().get(controller).map_or(0, BTreeMap::len)
    }

    pub(super) fn controllers(&self) -> Vec<&'static str> {
        self.0.lock().keys().copied().collect()
    }

    pub fn summaries(&self) -> Vec<Summary> {
        let mut summaries = vec![];
        for (controller, failures) in self.0.lock().iter() {
            let lasting = || failures.iter().filter(|(_, failure)| failure.is_lasting());
            if let Some((subject, oldest)) = lasting().min_by_key(|(_, failure)| failure.first) {
                // A loop that fails as a whole may also name the subjects that wait for it.
                let subjects = lasting().filter(|(subject, _)| *subject != WHOLE).count();
                summaries.push(Summary {
                    controller: (*controller).to_owned(),
                    count: subjects.max(1),
                    subject: subject.clone(),
                    since: oldest.since,
                    cause: oldest.cause.clone(),
                });
            }
        }
        summaries
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_failure_from_its_repetition_until_a_success() {
        let failures = Failures::default();
        let start = Instant::now();
        let error = Error::other("write", "é".repeat(MAX_CAUSE_BYTES));

        assert!(failures.record_at("bin", "disk", Some(&error), start));
        assert_eq!((failures.count("bin"), failures.summaries()), (1, vec![]));

        assert!(!failures.record_at("bin", "disk", Some(&error), start + REPORT_AFTER));
        failures.record("bin", "other", None);
        for seconds in [1, 9] {
            failures.record_at("bin", WHOLE, Some(&error), start + Duration::from_secs(seconds));
        }
        let summary = failures.summaries().remove(0);
        assert_eq!((summary.subject.as_str(), summary.count), ("disk", 1));
        assert!(summary.cause.len() <= MAX_CAUSE_BYTES);

        failures.record("bin", "disk", None);
        failures.record("bin", WHOLE, None);
        assert_eq!((failures.count("bin"), failures.lasting("bin", "disk")), (0, None));
    }
}
