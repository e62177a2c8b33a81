//! Remembers a digest of recently written objects, so that a routine change costs no read. Pure.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use crate::cluster::objects::routine::changes::{BUSY_SECONDS, Content, MAX_CHANGES};
use crate::kinds::Time;
use crate::store::journal::{BUSY, CHANGES};

/// A forgotten object costs one read.
const MAX_OBJECTS: usize = 100_000;

struct Object {
    content: Content,
    /// When the count began, or when the object became busy.
    since: Time,
    changes: u8,
}

#[derive(Default)]
pub struct Known {
    hasher: RandomState,
    /// By a hash of the UID.
    objects: HashMap<u64, Object>,
}

impl Known {
    /// Returns the sort of file for the previous version, unless that is not needed.
    pub fn update(&mut self, uid: &str, content: Content, now: Time) -> Option<&'static str> {
        let id = self.hasher.hash_one(uid);
        let Some(object) = self.objects.get_mut(&id) else {
            if self.objects.len() >= MAX_OBJECTS {
                self.clear();
            }
            self.objects.insert(id, Object { content, since: now, changes: 0 });
            return Some(CHANGES);
        };

        if now.seconds_since(object.since) >= BUSY_SECONDS {
            *object = Object { since: now, changes: 0, ..*object };
        }
        let before = std::mem::replace(&mut object.content, content);
        if content == before || object.changes > MAX_CHANGES {
            return None;
        }

        // An autoscaler must not make its workload busy.
        object.changes += u8::from(!content.is_scaled_from(&before));
        if object.changes <= MAX_CHANGES {
            return Some(CHANGES);
        }
        object.since = now;
        Some(BUSY)
    }

    pub fn forget(&mut self, uid: &str) {
        self.objects.remove(&self.hasher.hash_one(uid));
    }

    /// After missed events, no digest is known to be that of the previous version.
    pub fn clear(&mut self) {
        self.objects.clear();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_busy_object_is_not_recorded_for_an_hour() {
        let mut known = Known::default();
        let mut write = |value: i64, second| {
            let now = Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(second);
            known.update("uid", Content::of(&json!({"data": value})), now)
        };

        for value in 0..=12 {
            assert_eq!(write(value, value), Some(CHANGES));
            assert_eq!(write(value, value), None);
        }
        assert_eq!(write(13, 100), Some(BUSY));
        assert_eq!(write(14, 3699), None);
        assert_eq!(write(15, 3700), Some(CHANGES));
    }
}
