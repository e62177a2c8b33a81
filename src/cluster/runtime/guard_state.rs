//! The observed state of the guard, and the probe results that are cached between checks.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures::{Stream, stream};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::guard::Mode;

/// How long a successful probe stays valid while the guard is unchanged. Every purge step checks
/// the guard, so uncached probes would be most of the operator's requests.
pub(super) const PROBE_AGE: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardState {
    /// The problems that were found. Empty if the guard is enforced.
    pub problems: Vec<String>,
    /// A digest of the names, UIDs and generations of the live objects. It differs even after a
    /// change is reverted.
    pub fingerprint: String,
    /// Whether the circuit breaker has frozen deletions.
    pub frozen: bool,
    /// The mode with which the live objects were compared.
    pub mode: Mode,
}

/// The guard state that the operator caches between checks.
#[derive(Debug)]
pub struct Guard {
    /// The time of each policy's last successful probe, and the guard's fingerprint at that time.
    pub(super) denials: Mutex<HashMap<&'static str, (Instant, String)>>,
    /// The state that `guard_watch` observed last.
    pub(super) seen: watch::Sender<GuardState>,
}

impl Default for Guard {
    fn default() -> Self {
        Self { denials: Mutex::default(), seen: watch::Sender::new(GuardState::default()) }
    }
}

impl Guard {
    /// Yields whenever the observed state changes.
    pub fn changes(&self) -> impl Stream<Item = ()> + Send + Sync + 'static {
        stream::unfold(self.seen.subscribe(), |mut seen| async move {
            seen.changed().await.ok()?;
            Some(((), seen))
        })
    }

    /// The problems from the last check, or `None` before the first check.
    pub fn problems(&self) -> Option<Vec<String>> {
        let seen = self.seen.borrow();
        (!seen.fingerprint.is_empty()).then(|| seen.problems.clone())
    }

    /// Publishes the observed state. Returns whether it changed.
    pub(super) fn publish(&self, state: GuardState) -> bool {
        self.seen.send_if_modified(|seen| {
            let changed = *seen != state;
            *seen = state;
            changed
        })
    }

    pub(super) fn denied_recently(&self, policy: &str, fingerprint: &str) -> bool {
        let bounced = self.denials.lock();
        bounced.get(policy).is_some_and(|(at, of)| at.elapsed() < PROBE_AGE && of == fingerprint)
    }

    pub(super) fn record_denial(&self, policy: &'static str, fingerprint: &str) {
        let mut bounced = self.denials.lock();
        bounced.insert(policy, (Instant::now(), fingerprint.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_result_expires_and_depends_on_the_fingerprint() {
        let guard = Guard::default();
        assert!(!guard.denied_recently("p", "f"));
        guard.record_denial("p", "f");
        assert!(guard.denied_recently("p", "f"));
        assert!(!guard.denied_recently("p", "another"), "the guard has changed");
        assert!(!guard.denied_recently("q", "f"), "another policy was not probed");
        let old =
            Instant::now().checked_sub(PROBE_AGE).expect("the machine has been up for longer");
        guard.denials.lock().insert("p", (old, "f".to_owned()));
        assert!(!guard.denied_recently("p", "f"), "the probe has expired");
    }

    #[test]
    fn publishes_only_changes() {
        let guard = Guard::default();
        let state =
            GuardState { problems: vec![], fingerprint: "f".to_owned(), ..Default::default() };
        assert!(guard.publish(state.clone()));
        assert!(!guard.publish(state.clone()));
        assert!(guard.publish(GuardState { problems: vec!["gone".to_owned()], ..state }));
    }
}
