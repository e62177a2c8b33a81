//! Writes the history records of ended objects without delaying the open ones.

use std::collections::HashSet;
use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Short, because a record must not keep an object from being deleted while the store is down.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failure. Otherwise thousands of ended objects would each wait for the timeout.
pub const RETRY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct History {
    recorded: Mutex<HashSet<String>>,
    failed: Mutex<Option<Instant>>,
}

impl History {
    /// Runs `write` unless it has succeeded for this UID. Returns false if it must be tried again later.
    pub async fn record<E: Display>(
        &self,
        uid: &str,
        write: impl Future<Output = Result<(), E>>,
    ) -> bool {
        if self.recorded.lock().contains(uid) {
            return true;
        }
        if self.failed.lock().is_some_and(|time| time.elapsed() < RETRY) {
            return false;
        }
        let why = match tokio::time::timeout(TIMEOUT, write).await {
            Ok(Ok(())) => {
                self.recorded.lock().insert(uid.to_owned());
                return true;
            }
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::info!(uid, "cannot add to the history in the backup store; retrying later: {why}");
        *self.failed.lock() = Some(Instant::now());
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn writes_once_and_pauses_after_a_failure() {
        let (history, never) =
            (History::default(), async || -> Result<(), &str> { panic!("written") });
        assert!(history.record("a", async { Ok::<(), &str>(()) }).await);
        assert!(!history.record("b", async { Err("the store is down") }).await);
        assert!(history.record("a", never()).await);
        assert!(!history.record("c", never()).await);
    }
}
