//! Says how long a daily, weekly or monthly backup is kept. Pure.
//!
//! Every catalogue entry has these times. Expiry never reads the policy, because a rebuilt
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
    pub(in crate::store) fn period(self, time: Time) -> NaiveDate {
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
    /// If set, the tiers apply only until a better backup of the same period exists. Release 0.5.0 gave
    /// them to the first backup for good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidate: Option<Candidate>,
    /// Until when each tier keeps this backup.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keep_until: BTreeMap<Tier, Time>,
}

/// A later variant is the better backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Candidate {
    /// It lacks the data of a PVC or dump.
    Partial,
    /// It lacks something that a held backup has.
    Lossy,
    Sound,
}

impl Tiers {
    /// Returns the tiers of a backup from `time`.
    pub fn assign(policy: KeepBackups, time: Time, candidate: Candidate) -> Self {
        let tiers = [Tier::Daily, Tier::Weekly, Tier::Monthly].into_iter();
        let keep_until: BTreeMap<_, _> =
            tiers.filter_map(|tier| Some((tier, tier.until(policy, time)?))).collect();

        Self { candidate: (!keep_until.is_empty()).then_some(candidate), keep_until }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
