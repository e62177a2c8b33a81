//! Pauses drift correction for an object that another client keeps changing. Without the pause, two
//! controllers could revert each other's changes forever.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::kinds::Time;

/// Number of corrections of one object within [`WINDOW`] that triggers the pause.
pub const LIMIT: usize = 5;
/// The period in which corrections are counted, and the length of the pause, in seconds.
pub const WINDOW: i64 = 300;

#[derive(Clone, Debug, Default)]
pub struct DriftBackoff(Arc<Mutex<HashMap<String, Corrections>>>);

/// The time of each correction, and a description of the reverted change.
type Corrections = Vec<(Time, String)>;

impl DriftBackoff {
    pub fn record(&self, uid: &str, change: &str, now: Time) {
        let mut all = self.all();
        all.retain(|_, corrections| {
            corrections.iter().any(|(at, _)| now.seconds_since(*at) < WINDOW)
        });
        let corrections = all.entry(uid.to_owned()).or_default();
        corrections.retain(|(at, _)| now.seconds_since(*at) < WINDOW);
        corrections.push((now, change.to_owned()));
    }

    /// Returns the end of the pause and the last reverted change, if corrections are paused.
    pub fn until(&self, uid: &str, now: Time) -> Option<(Time, String)> {
        let all = self.all();
        let corrections = all.get(uid)?;
        let recent = corrections.iter().filter(|(at, _)| now.seconds_since(*at) < WINDOW).count();
        let (last, change) = corrections.last()?;
        (recent >= LIMIT).then(|| (last.plus_seconds(WINDOW), change.clone()))
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Corrections>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_after_repeated_corrections() {
        let at = |s| Time::from(chrono::DateTime::from_timestamp(s, 0).unwrap());
        let all = DriftBackoff::default();
        for t in 0..4 {
            all.record("u", "spec.replicas by hpa", at(t));
            assert_eq!(all.until("u", at(t)), None, "{t}");
        }
        all.record("u", "spec.replicas by hpa", at(4));
        let until = all.until("u", at(5)).map(|(until, _)| until);
        assert_eq!(until, Some(at(304)));
        assert_eq!(all.until("v", at(5)), None);
        assert_eq!(all.until("u", at(305)), None, "corrections resume after the pause");
    }
}
