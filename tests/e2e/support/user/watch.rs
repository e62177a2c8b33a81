//! Waits for an object, as a user does with `kubectl get --watch`.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::api::{GetArgs, Session};
use super::{User, WAIT_TIMEOUT, brief};

/// A watch is restarted after this time, in case it missed an event.
const WATCH_RESTART_INTERVAL: Duration = Duration::from_secs(10);

impl User {
    /// Waits until the result of `kubectl get <what>` satisfies the predicate. `expected` describes
    /// that state in the failure message.
    #[track_caller]
    pub fn wait_until(
        &self,
        what: &str,
        expected: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        self.wait_until_within(WAIT_TIMEOUT, what, expected, predicate)
    }

    /// Like [`Self::wait_until`], with a custom timeout. A missing object is passed to the
    /// predicate as null.
    #[track_caller]
    pub fn wait_until_within(
        &self,
        timeout: Duration,
        what: &str,
        expected: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        let started = Instant::now();
        loop {
            let (live, error) = match self.try_get(what) {
                Ok(live) => (live, String::new()),
                Err(error) => (Value::Null, error),
            };
            if predicate(&live) {
                crate::support::checks::after(&self.sandbox_dir, &live);
                return live;
            }
            assert!(
                started.elapsed() < timeout,
                "{what}: expected {expected} within {timeout:?}; found: {} {error}\n\
                 the operator's log ends with:\n{}",
                brief(&live),
                crate::support::checks::logs::newest_lines(&self.sandbox_dir),
            );
            // Do not accept a state that is reached after the timeout.
            let remaining = timeout.saturating_sub(started.elapsed());
            if live["metadata"]["name"].is_string() {
                if let Some(seen) =
                    self.watch(what, &live, remaining.min(WATCH_RESTART_INTERVAL), &predicate)
                {
                    crate::support::checks::after(&self.sandbox_dir, &seen);
                    return seen;
                }
            } else {
                // Poll, because the object does not exist yet, or a watch would return a list's
                // items one by one.
                let pause = started.elapsed() / 10;
                let pause = pause.clamp(Duration::from_millis(50), Duration::from_millis(500));
                std::thread::sleep(pause.min(remaining));
            }
        }
    }

    /// Watches one object until the predicate is true. Returns `None` if the watch ends first.
    fn watch(
        &self,
        what: &str,
        from: &Value,
        timeout: Duration,
        predicate: impl Fn(&Value) -> bool,
    ) -> Option<Value> {
        let started = Instant::now();
        let found = GetArgs::parse(what).and_then(|what| {
            let mut session = Session::for_kubeconfig(&self.kubeconfig).ok()?;
            session.watch(&self.kubeconfig, &what, from, timeout, predicate)
        });
        if found.is_none() {
            // Avoid a busy loop: a watch ends immediately while the API server is unavailable.
            std::thread::sleep(Duration::from_millis(50).saturating_sub(started.elapsed()));
        }
        found
    }
}
