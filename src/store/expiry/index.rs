//! Answers questions about one backup without a scan of the others, because a Site can have thousands. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};

use chrono::NaiveDate;

use crate::store::{CatalogueEntry, SiteArchives, Tier};

pub struct Index<'a> {
    /// All entries, oldest first.
    pub entries: &'a [CatalogueEntry],
    /// The entries whose archives exist and have the catalogued size, oldest first.
    pub complete: Vec<&'a CatalogueEntry>,
    /// The locations of the archives whose deletion has begun.
    pub marked_expired: HashSet<&'a str>,
    /// The complete entries of each tier, by the first day of their period.
    periods: BTreeMap<(Tier, NaiveDate), Vec<&'a CatalogueEntry>>,
}

impl<'a> Index<'a> {
    pub fn of(archives: &'a SiteArchives) -> Self {
        let entries = &archives.listing.entries;
        let sizes: HashMap<&str, u64> =
            archives.files.iter().map(|file| (file.location.as_str(), file.size)).collect();
        let is_complete = |entry: &&CatalogueEntry| {
            sizes.get(entry.objects_archive()) == Some(&entry.bytes)
                && sizes.contains_key(entry.location.as_str())
        };
        let complete: Vec<_> = entries.iter().filter(is_complete).collect();

        let mut periods = BTreeMap::<_, Vec<_>>::new();
        for entry in &complete {
            for tier in entry.tiers.keep_until.keys() {
                periods.entry((*tier, tier.period(entry.time))).or_default().push(*entry);
            }
        }
        let marked_expired = archives.expired.iter().map(String::as_str).collect();
        Self { entries, complete, marked_expired, periods }
    }

    /// Whether a complete backup takes the place of this one in a tier.
    pub fn is_displaced(&self, entry: &CatalogueEntry, tier: Tier) -> bool {
        let Some(period) = self.periods.get(&(tier, tier.period(entry.time))) else { return false };
        // The next backup is usually the one that displaces it.
        let (earlier, later) = period.split_at(period.partition_point(|it| it.time <= entry.time));
        later.iter().chain(earlier).any(|it| it.displaces(entry, tier))
    }
}
