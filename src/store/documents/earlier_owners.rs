//! Separates the files of a purged Site from those of other Sites that had its ID before. Pure.

use std::collections::BTreeSet;

use super::ledger::Purge;
use crate::kinds::format::counted;
use crate::kinds::{SiteHistory, Time};
use crate::store::catalogue::entry::CatalogueEntry;
use crate::store::layout::{ARCHIVE_SUFFIX, DATA, DATA_KEYS, SITES};

/// What an erasure must leave in the directories of an ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EarlierOwners {
    sites: BTreeSet<String>,
    pub backups: usize,
    files: BTreeSet<String>,
    generations: BTreeSet<String>,
}

/// Returns the generation that a key, a mark or a file of a repository belongs to.
fn generation_of(location: &str) -> Option<&str> {
    let mut parts = location.split(['/', '.']);
    parts.next().filter(|it| [DATA, DATA_KEYS].contains(it))?;
    parts.nth(1)
}

fn is_part_of(entry: &CatalogueEntry, location: &str) -> bool {
    let is_beside = |archive: &str| {
        location.contains(archive.trim_start_matches(SITES).trim_end_matches(ARCHIVE_SUFFIX))
    };
    is_beside(&entry.location)
        || is_beside(entry.objects_archive())
        || entry.data.iter().any(|it| Some(&*it.generation) == generation_of(location))
}

impl EarlierOwners {
    /// `purges` and `entries` are all those of the ID, each entry with the name of its tenant. `files` have their time.
    pub fn of(
        last: &Purge,
        history: &SiteHistory,
        purges: &[Purge],
        entries: &[(&CatalogueEntry, Option<String>)],
        files: &[(String, Time)],
    ) -> Self {
        // A restore gives a Site a new UID, but keeps its name and its tenant.
        // In another history, the tenant must say more than the reused name does.
        let is_same = |name: &str, tenant: &Option<String>, time: Time| {
            name == last.name
                && (history.owns(time) || tenant.as_ref().is_some_and(|it| it != name))
                && tenant.as_ref().zip(last.details.tenant.as_ref()).is_none_or(|(a, b)| a == b)
        };
        let backed_up =
            entries.iter().map(|(it, tenant)| (&it.site.uid, &it.site.name, tenant, it.time));
        let known = backed_up
            .chain(purges.iter().map(|it| (&it.uid, &it.name, &it.details.tenant, it.time)));
        let same = known.clone().filter(|(_, name, tenant, time)| is_same(name, tenant, *time));
        let uids: BTreeSet<&String> = same.map(|(uid, ..)| uid).chain([&last.uid]).collect();
        let others = known.filter(|(uid, ..)| !uids.contains(uid));
        let Some(until) = others.clone().map(|(.., time)| time).max() else {
            return Self::default();
        };
        let (own, theirs): (Vec<_>, Vec<_>) =
            entries.iter().map(|it| it.0).partition(|it| uids.contains(&it.site.uid));
        // A file without a catalogue entry belongs to the Site of its time.
        let is_theirs = |(location, time): &&(String, Time)| {
            let is_in = |all: &[&CatalogueEntry]| all.iter().any(|it| is_part_of(it, location));
            is_in(&theirs) || *time <= until && !is_in(&own)
        };
        let files: BTreeSet<String> =
            files.iter().filter(is_theirs).map(|it| it.0.clone()).collect();
        Self {
            sites: others.map(|(_, name, ..)| format!("Site {name}")).collect(),
            backups: theirs.len(),
            generations: files
                .iter()
                .filter_map(|it| generation_of(it))
                .map(str::to_owned)
                .collect(),
            files,
        }
    }

    pub fn have(&self, location: &str) -> bool {
        self.files.contains(location)
            || generation_of(location).is_some_and(|it| self.generations.contains(it))
    }

    /// Describes what stays, if anything does.
    pub fn describe(&self) -> Option<String> {
        let join = |all: &BTreeSet<String>| Vec::from_iter(all.clone()).join(", ");
        let data = match self.generations.is_empty() {
            true => String::new(),
            false => format!(
                ", and any data that the erased Site has added to their repositories {}",
                join(&self.generations)
            ),
        };
        let (backups, sites) = (counted(self.backups, "backup"), join(&self.sites));
        (!self.files.is_empty()).then(|| {
            format!("{backups} and other files of earlier owners of the ID ({sites}){data}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Identity;
    use crate::store::fixtures::{catalogued, purge};

    #[test]
    fn only_a_site_with_the_same_name_and_tenant_is_the_same_owner() {
        let mut last = Purge { name: "acme".into(), ..purge("last", "leaving") };
        last.details.tenant = Some("Acme".into());
        let at = |seconds: i64| last.time.plus_seconds(seconds - 100);
        let theirs = [
            ("sites/1/old.u.a.jsonl.zst", 11),
            ("sites/1/old.u.a.json", 11),
            ("retention/1/old.u.a.keep.json", 50),
            ("sites/1/late/n.jsonl.zst", 5),
            ("keys/1/g1.json", 5),
            ("keys/1/g1.damaged", 50),
        ];
        let own = [("sites/1/stray.u.a.jsonl.zst", 50), ("keys/1/g2.json", 50)];
        let files: Vec<_> =
            theirs.iter().chain(&own).map(|(it, time)| (it.to_string(), at(*time))).collect();
        for (uid, name, tenant, is_other) in [
            ("last", "acme", Some("Renamed"), false),
            ("before-a-restore", "acme", Some("Acme"), false),
            ("before-a-restore", "acme", None, false),
            ("other", "acme", Some("Bolt"), true),
            ("other", "bolt", Some("Acme"), true),
        ] {
            let site = Identity { name: name.into(), uid: uid.into(), id: "1".into() };
            let entry = catalogued(site, "old", at(10), theirs[0].0);
            let earlier = EarlierOwners::of(
                &last,
                SiteHistory::UNBROKEN,
                &[],
                &[(&entry, tenant.map(str::to_owned))],
                &files,
            );
            assert!(theirs.iter().all(|it| earlier.have(it.0) == is_other), "{name} {tenant:?}");
            assert!(own.iter().all(|it| !earlier.have(it.0)));
            assert_eq!(
                [earlier.have("data/1/g1/config"), earlier.describe().is_some()],
                [is_other; 2]
            );
        }
    }
}
