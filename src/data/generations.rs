//! Selects the generation that a backup adds to, and starts a new one when necessary.

use super::NewRepository;
use super::mover::PARTS;
use super::movers::{Movers, random_hex};
use crate::cluster::runtime::schedule::hash;
use crate::cluster::{Error, Result};
use crate::kinds::{KeepBackups, Time};
use crate::store::{DataKey, Generation, Mark, Repository, StoreError};
use chrono::NaiveDateTime;

const DAY: i64 = 86_400;
/// A first copy that keeps timing out is continued for this long.
const MAX_INTERRUPTED_SECONDS: i64 = 7 * DAY;
const NAME_TIME: &str = "%Y%m%dt%H%M%Sz";

/// Whether a generation may be deleted once no backup refers to it. An interrupted one is deleted long
/// after the last backup could have selected it.
pub fn is_given_up(generation: &Generation, now: Time) -> bool {
    let started = NaiveDateTime::parse_and_remainder(&generation.repository.generation, NAME_TIME);
    let age = started.map(|(time, _)| now.seconds_since(time.and_utc().into()));
    generation.marks.contains(&Mark::Retired)
        || generation.marks.contains(&Mark::Interrupted)
            && age.is_ok_and(|age| age > 2 * MAX_INTERRUPTED_SECONDS)
}

/// Returns the retention by which a Site's generations are sized. Each begins with a full upload, so
/// short ones would save no space while tiers keep them.
pub fn with_tiers(keep_seconds: i64, tiers: KeepBackups) -> i64 {
    keep_seconds.max(tiers.longest_seconds().min(30 * DAY))
}

fn length(keep_seconds: i64) -> i64 {
    keep_seconds.clamp(7 * DAY, 365 * DAY)
}

/// Estimates how many generations the backups of a Site keep at a time.
pub fn kept_generations(keep_seconds: i64, tiers: KeepBackups) -> i64 {
    let longest = keep_seconds.max(tiers.longest_seconds());
    (longest - 1) / length(with_tiers(keep_seconds, tiers)) + 2
}

/// Which generation a backup needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// How long a generation takes backups, in seconds.
    length: i64,
    reserved_for: Option<String>,
}

impl Need {
    /// `keep_seconds` is how long the Site keeps its backups. A backup that stays longer than those gets
    /// a generation of its own, named by `group`. It would otherwise keep all of their data.
    pub fn new(
        keep_seconds: Option<i64>,
        keep_until: Option<Time>,
        group: &str,
        now: Time,
    ) -> Self {
        let length = length(keep_seconds.unwrap_or_default());
        let usual = keep_seconds.unwrap_or_default().max(length) + DAY;
        let stays_longer = keep_until.is_some_and(|until| until.seconds_since(now) > usual);
        Self { length, reserved_for: stays_longer.then(|| group.to_owned()) }
    }

    /// Returns into how many parts the checks divide the data, so that the backups of the shortest
    /// generation read all of it. `next` returns the time of the scheduled backup after a time.
    pub fn parts(&self, start: Time, next: impl Fn(Time) -> Option<Time>) -> u32 {
        let end = start.plus_seconds(self.length - self.length / 4);
        let times = std::iter::successors(next(start), |time| next(*time));
        times.take_while(|time| *time <= end).take(PARTS as usize).count().max(1) as u32
    }

    /// Whether a generation with this key is still young enough. Each ends up to a quarter early, so
    /// that the sites of a fleet do not all start a full backup on the same day.
    fn accepts(&self, generation: &str, key: &DataKey, now: Time) -> bool {
        let length = self.length - (hash(generation) % (self.length as u64 / 4)) as i64;
        key.reserved_for == self.reserved_for && (0..length).contains(&now.seconds_since(key.time))
    }
}

fn failed(error: StoreError) -> Error {
    Error::other("open the repository for volume data", error)
}

impl Movers {
    /// Selects a generation. It never takes one that a Site of another name has used, because an erasure deletes only
    /// whole generations.
    pub async fn generation(&self, site: &str, site_id: &str, need: &Need) -> Result<String> {
        let (store, now) = (&self.store, self.ctx.now());
        let mut all = store.generations(Some(site_id)).await.map_err(failed)?;
        let catalogue = store.site_catalogue(site_id).await.map_err(failed)?;
        for entry in catalogue.of_other_names(site).await.map_err(failed)? {
            all.retain(|it| {
                entry.data.iter().all(|data| data.generation != it.repository.generation)
            });
        }
        let is_open = |it: &Generation| it.marks.iter().all(|mark| *mark == Mark::Interrupted);
        for Generation { repository, marks } in all.into_iter().rev().filter(is_open) {
            let key = match store.data_key(&repository).await {
                Err(error) if error.is_transient() => return Err(failed(error)),
                key => key.ok().flatten(),
            };
            // New signing or encryption keys start a new generation, with a new password.
            let is_usable = |key: &DataKey| {
                key.keys_digest == store.keys_digest()
                    && need.accepts(&repository.generation, key, now)
                    && (marks.is_empty() || now.seconds_since(key.time) < MAX_INTERRUPTED_SECONDS)
            };
            if !key.as_ref().is_some_and(is_usable) {
                continue;
            }
            if store.is_initialized(&repository).await.map_err(failed)? {
                return Ok(repository.generation);
            }
            store.mark_generation(&repository, Mark::Retired).await.map_err(failed)?;
        }
        let name = format!("{}-{}", now.utc().format(NAME_TIME), random_hex(6)?);
        // The operator creates it, so that no mover needs the permission to write a configuration or a key.
        let NewRepository { password, files } = NewRepository::generate(now).map_err(|_| {
            Error::other("create a restic repository", "its keys could not be generated")
        })?;
        let key = DataKey::new(store, password, now, need.reserved_for.clone());
        store
            .create_generation(&Repository::new(site_id, &name), &key, files)
            .await
            .map_err(failed)?;
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::memory;

    #[test]
    fn the_backups_of_a_generation_check_all_of_its_parts() {
        let start: Time = serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
        for (keep_days, hours, expected) in [(7, 24, 5), (30, 24, 22), (7, 1, 30), (7, 24 * 7, 1)] {
            let need = Need::new(Some(keep_days * DAY), None, "b", start);
            assert_eq!(need.parts(start, |time| Some(time.plus_seconds(hours * 3600))), expected);
        }
    }

    #[test]
    fn an_interrupted_generation_is_given_up_after_two_weeks() {
        let start: Time = serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
        let is_deleted = |marks: &[Mark], days: i64| {
            let repository = Repository::new("s", "20260101t000000z-3fa9c01b7e55");
            let generation = Generation { repository, marks: marks.iter().copied().collect() };
            is_given_up(&generation, start.plus_seconds(days * DAY))
        };
        assert!(!is_deleted(&[Mark::Interrupted], 14) && is_deleted(&[Mark::Interrupted], 15));
        assert!(!is_deleted(&[], 999) && is_deleted(&[Mark::Retired], 0));
    }

    #[test]
    fn a_generation_takes_ordinary_backups_for_about_their_retention_time() {
        let start: Time = serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap();
        let day = |days| start.plus_seconds(days * DAY);
        let shared = DataKey::new(&memory(), String::new(), start, None);
        for (keep_days, young, old) in [(1, 5, 7), (40, 29, 40), (3650, 270, 365)] {
            let accepts = |days| {
                let need =
                    Need::new(Some(keep_days * DAY), Some(day(days + keep_days)), "b", day(days));
                need.accepts("g", &shared, day(days))
            };
            assert_eq!([-1, 0, young, old].map(accepts), [false, true, true, false], "{keep_days}");
        }
        let long = |group| Need::new(Some(7 * DAY), Some(day(30)), group, start);
        let reserved = DataKey::new(&memory(), String::new(), start, long("request").reserved_for);
        assert!(long("request").accepts("g", &reserved, start));
        assert!(
            !long("request").accepts("g", &shared, start)
                && !long("other").accepts("g", &reserved, start)
        );
        assert!(!Need::new(None, None, "request", start).accepts("g", &reserved, start));
    }
}
