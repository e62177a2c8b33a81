//! Recognizes objects that a program creates and deletes all the time. Pure.

use std::collections::HashMap;

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::Time;

/// An object that lives longer is no member of a series.
const MAX_LIFE_SECONDS: i64 = 60;
/// A longer pause ends a series.
const MAX_PAUSE_SECONDS: i64 = 600;
/// So many members must each have been created after an earlier one was deleted. No single accident does that.
const MIN_SUCCESSORS: u32 = 5;

struct Progress {
    first_deletion: Time,
    last_deletion: Time,
    successors: u32,
    /// When there were enough of them.
    recognized: Option<Time>,
}

/// The series by the key of their members, without the last part or the number of the name.
#[derive(Default)]
pub struct Series(HashMap<ObjectKey, Progress>);

/// A lost Secret or PVC always matters.
fn stem(key: &ObjectKey) -> Option<ObjectKey> {
    let stem = match key.name.rfind('-') {
        Some(dash) => &key.name[..=dash],
        None => key.name.trim_end_matches(|it: char| it.is_ascii_digit()),
    };
    let has_data = key.is_pvc() || key.is("", "Secret");
    (!has_data).then(|| ObjectKey { name: stem.to_owned(), ..key.clone() })
}

pub fn is_short_lived(created: Option<Time>, deleted: Time) -> bool {
    created.is_some_and(|it| deleted.seconds_since(it) <= MAX_LIFE_SECONDS)
}

impl Series {
    /// Takes the deletions in the order of time.
    pub fn add_deletion(&mut self, key: &ObjectKey, created: Option<Time>, deleted: Time) {
        let Some(stem) = stem(key).filter(|_| is_short_lived(created, deleted)) else { return };
        let first = Progress {
            first_deletion: deleted,
            last_deletion: deleted,
            successors: 0,
            recognized: None,
        };

        let progress = self.0.entry(stem).or_insert(first);
        progress.successors += u32::from(created > Some(progress.first_deletion));
        progress.last_deletion = deleted;
        if progress.successors == MIN_SUCCESSORS {
            progress.recognized.get_or_insert(deleted);
        }
    }

    /// Whether an object has the name of a series, and was created while that was running.
    pub fn has(&self, key: &ObjectKey, created: Option<Time>) -> bool {
        stem(key).and_then(|it| self.0.get(&it)).is_some_and(|it| {
            let start = it.first_deletion.plus_seconds(-MAX_LIFE_SECONDS);
            let end = it.last_deletion.plus_seconds(MAX_LIFE_SECONDS);
            it.recognized.is_some() && created.is_some_and(|it| (start..=end).contains(&it))
        })
    }

    /// Whether it also came after the series was recognized. The timeline needs the earlier members to do the same.
    pub fn has_late(&self, key: &ObjectKey, created: Option<Time>) -> bool {
        let recognized = stem(key).and_then(|it| self.0.get(&it)?.recognized);
        self.has(key, created) && created > recognized
    }

    pub fn forget_ended(&mut self, now: Time) {
        self.0.retain(|_, it| now.seconds_since(it.last_deletion) <= MAX_PAUSE_SECONDS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::database_fixtures::at;

    #[test]
    fn a_series_needs_members_that_follow_each_other() {
        let is_series = |kind: &str, times: fn(i64) -> (i64, i64)| {
            let key = |number| ObjectKey::new("", kind, Some("acme"), &format!("lock-{number}"));
            let mut series = Series::default();
            for number in 0..20 {
                let (created, deleted) = times(number);
                series.add_deletion(&key(number), Some(at(created)), at(deleted));
            }
            assert!(!series.has(&key(99), Some(at(-1000))), "an old object is no member");
            series.has(&key(20), Some(at(40)))
        };

        assert!(is_series("ConfigMap", |it| (2 * it, 2 * it + 1)));
        assert!(!is_series("Secret", |it| (2 * it, 2 * it + 1)));
        assert!(!is_series("ConfigMap", |it| (it, 30 + it)), "a script has deleted them all");
        assert!(!is_series("ConfigMap", |it| (100 * it, 100 * it + 90)));
    }
}
