//! The writes of a plan that a user has confirmed. Pure.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ClaimSource, Time};

/// The operator remembers this many plans, with at most this many writes in all but the newest.
const MAX_PLANS: usize = 32;
const MAX_WRITES: usize = 500_000;

pub const UNCONFIRMED: &str = "is not in the confirmed plan. Review the plan again";

pub const NEEDS_CONSENT: &str = "Check the ID. To go on, review the plan with --dry-run, and pass its digest with \
--confirm. In a manifest, copy status.report.digest of a dry run to spec.confirmPlan";

/// It has only the content that a plan shows, because a viewer could guess a password from the digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    Create,
    /// It holds the name of the backup.
    Overwrite(&'a str),
    Swap,
    /// A PVC gets its data from this source. A copy and a snapshot have a time.
    Data(ClaimSource, Option<Time>),
    /// The source of a PVC is not known while its namespace is being deleted.
    BestData,
    /// A swap stops this workload, or writes this object's state.
    WithSwap,
    Remove,
    Restart,
    Run,
    /// The tenant has no symptom, and the plan shows these values for it.
    Unflagged(&'a [String]),
}

impl Write<'_> {
    fn hash(self, site: &str, key: &ObjectKey) -> u64 {
        let write = match self {
            Self::Create => "create".to_owned(),
            Self::Overwrite(backup) => format!("overwrite {backup}"),
            Self::Swap => "swap".to_owned(),
            Self::Data(source, time) => serde_json::json!([source, time]).to_string(),
            Self::BestData => "best data".to_owned(),
            Self::WithSwap => "with swap".to_owned(),
            Self::Remove => "remove".to_owned(),
            Self::Restart => "restart".to_owned(),
            Self::Run => "run".to_owned(),
            Self::Unflagged(values) => format!("unflagged {values:?}"),
        };
        let hash = Sha256::digest(format!("{site} {write} {key}"));
        u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}

/// The hashes of some writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    hashes: BTreeSet<u64>,
    /// The sum of those that an earlier run has made. They keep the digest valid for a repeat, and allow nothing.
    #[serde(skip)]
    made: u64,
}

impl Writes {
    pub fn add(&mut self, site: &str, key: &ObjectKey, write: Write<'_>) {
        self.hashes.insert(write.hash(site, key));
    }

    pub fn append(&mut self, mut other: Self) {
        self.hashes.extend(std::mem::take(&mut other.hashes));
        self.made = self.made.wrapping_add(other.made);
    }

    pub fn into_made(self) -> Self {
        Self { hashes: BTreeSet::new(), made: self.sum() }
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.hashes.is_superset(&other.hashes)
    }

    fn sum(&self) -> u64 {
        self.hashes.iter().fold(self.made, |sum, it| sum.wrapping_add(*it))
    }

    pub fn has(&self, site: &str, key: &ObjectKey, write: Write<'_>) -> bool {
        self.hashes.contains(&write.hash(site, key))
    }

    pub fn digest(&self) -> String {
        format!("{:016x}", self.sum())
    }
}

/// The plans of the last dry runs, so that their confirmation needs no second pass over the fleet.
#[derive(Default)]
pub struct Remembered(VecDeque<(String, Arc<Writes>)>);

impl Remembered {
    pub fn add(&mut self, writes: Writes) {
        let digest = writes.digest();
        self.0.retain(|(known, _)| *known != digest);

        let mut total = 0;
        self.0.truncate(MAX_PLANS - 1);
        self.0.retain(|(_, it)| {
            total += it.hashes.len();
            total <= MAX_WRITES
        });
        self.0.push_front((digest, Arc::new(writes)));
    }

    pub fn get(&self, digest: &str) -> Option<Arc<Writes>> {
        self.0.iter().find(|(known, _)| known == digest).map(|(_, it)| it.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_covers_no_other_site_object_action_or_backup() {
        let [key, other]: [ObjectKey; 2] =
            ["Secret/acme/db", "Secret/acme/mail"].map(|it| it.parse().unwrap());
        let mut writes = Writes::default();
        writes.add("acme", &key, Write::Overwrite("monday"));

        assert!(writes.has("acme", &key, Write::Overwrite("monday")));
        assert!(!writes.has("bolt", &key, Write::Overwrite("monday")));
        assert!(!writes.has("acme", &other, Write::Overwrite("monday")));
        assert!(!writes.has("acme", &key, Write::Overwrite("tuesday")));
        assert!(!writes.has("acme", &key, Write::Create));
    }

    /// A running Restore reads its stored hashes after an upgrade.
    #[test]
    fn the_hash_of_a_write_stays_the_same() {
        let mut writes = Writes::default();
        writes.add("acme", &"Secret/acme/db".parse().unwrap(), Write::Create);
        assert_eq!(writes.digest(), "aefee08d8daa23ea");
    }

    #[test]
    fn forgets_the_oldest_plan() {
        let plan = |number: usize| Writes { hashes: BTreeSet::from([number as u64]), made: 0 };
        let mut all = Remembered::default();
        (0..=MAX_PLANS).for_each(|number| all.add(plan(number)));

        assert_eq!(all.get(&plan(0).digest()), None);
        assert_eq!(all.get(&plan(1).digest()).as_deref(), Some(&plan(1)));
    }
}
