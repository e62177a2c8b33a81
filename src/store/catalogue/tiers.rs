//! Decides which backups are the daily, weekly and monthly ones. Pure.
//!
//! The result is written into the catalogue entry. Expiry never reads the policy, because a rebuilt
//! cluster may not have it yet.

use std::collections::BTreeMap;

use chrono::{Datelike, Months, NaiveDate, Weekday};
use serde::{Deserialize, Serialize};

use crate::kinds::{KeepBackups, Time};

const DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Tier {
    Daily,
    Weekly,
    Monthly,
}

impl Tier {
    /// Returns the first day of the period that contains this time.
    fn period(self, time: Time) -> NaiveDate {
        let date = time.utc().date_naive();
        match self {
            Self::Daily => date,
            Self::Weekly => date.week(Weekday::Mon).first_day(),
            Self::Monthly => date.with_day(1).expect("every month has a first day"),
        }
    }

    /// Returns until when this tier keeps a backup from `time`, or `None` if the tier is off.
    fn until(self, policy: KeepBackups, time: Time) -> Option<Time> {
        let until = match self {
            Self::Daily => time.plus_seconds(i64::from(policy.days) * DAY),
            Self::Weekly => time.plus_seconds(i64::from(policy.weeks) * 7 * DAY),
            Self::Monthly => {
                let months = Months::new(policy.months.try_into().ok()?);
                time.utc().checked_add_months(months)?.into()
            }
        };
        (until > time).then_some(until)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Tiers {
    /// The tiers whose current period has its backup, which is this one or an earlier one. The next
    /// backup therefore needs no older entry.
    pub filled: Vec<Tier>,
    /// Until when each tier keeps this backup.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keep_until: BTreeMap<Tier, Time>,
}

impl Tiers {
    /// Returns the tiers of a backup from `time`, given the time and the tiers of the previous one.
    pub fn assign(policy: KeepBackups, time: Time, previous: Option<(Time, &Self)>) -> Self {
        let mut tiers = Self::default();
        for tier in [Tier::Daily, Tier::Weekly, Tier::Monthly] {
            let Some(until) = tier.until(policy, time) else { continue };
            let is_filled = previous.is_some_and(|(earlier, of_earlier)| {
                of_earlier.filled.contains(&tier) && tier.period(earlier) == tier.period(time)
            });

            tiers.filled.push(tier);
            if !is_filled {
                tiers.keep_until.insert(tier, until);
            }
        }
        tiers
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
