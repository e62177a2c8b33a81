//! The ID of an entry of the timeline. It names the entry's first event and says roughly when that
//! happened, so the entry is found without an index.

use std::fmt;
use std::str::FromStr;

use crate::kinds::time::Time;

/// It lacks the letters that are easily misread.
const ALPHABET: &str = "0123456789abcdefghjkmnpqrstvwxyz";
const LENGTH: usize = 8;
const HASH_BITS: u32 = 25;
/// The slots of time repeat after 388 days.
const SLOTS: i64 = 1 << 15;
const SLOT_SECONDS: i64 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EntryId {
    slot: i64,
    hash: i64,
}

fn short(event: u64) -> i64 {
    (event >> (u64::BITS - HASH_BITS)) as i64
}

impl EntryId {
    pub fn new(event: u64, time: Time) -> Self {
        Self {
            slot: time.utc().timestamp().div_euclid(SLOT_SECONDS).rem_euclid(SLOTS),
            hash: short(event),
        }
    }

    pub fn names(self, event: u64) -> bool {
        self.hash == short(event)
    }

    /// Returns the period that has the event.
    pub fn period(self, now: Time) -> (Time, Time) {
        let age =
            (now.utc().timestamp() - self.slot * SLOT_SECONDS).rem_euclid(SLOTS * SLOT_SECONDS);
        (now.plus_seconds(-age), now.plus_seconds(SLOT_SECONDS - age))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.hash * SLOTS + self.slot;
        let mut digits =
            (0..LENGTH).rev().map(|place| (number >> (5 * place)) as usize % ALPHABET.len());
        digits.try_for_each(|digit| f.write_str(&ALPHABET[digit..=digit]))
    }
}

impl FromStr for EntryId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let add = |number: i64, digit: char| {
            Some(number << 5 | ALPHABET.find(digit.to_ascii_lowercase())? as i64)
        };
        let number = Some(text.trim())
            .filter(|it| it.len() == LENGTH)
            .and_then(|it| it.chars().try_fold(0, add));
        let number = number.ok_or_else(|| {
            format!("expected the {LENGTH} characters of an ID from `kubectl reprieve timeline`")
        })?;
        Ok(Self { slot: number % SLOTS, hash: number / SLOTS })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_id_leads_to_its_event_for_a_year(event: u64, second in 0..4_000_000_000i64, age in 0..365 * 86_400i64, noise: String) {
            let time = Time::from(chrono::DateTime::from_timestamp(second, 0).unwrap());
            let id: EntryId = EntryId::new(event, time).to_string().to_uppercase().parse().unwrap();

            let (start, end) = id.period(time.plus_seconds(age));
            prop_assert!(id.names(event) && (start..end).contains(&time));
            prop_assert!(noise.trim().len() == LENGTH || noise.parse::<EntryId>().is_err());
        }
    }
}
