//! Says what survives each of four losses, from the settings and the results of the tests. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::targets::{Cluster, Copies, Protected, Setup, Target};
use crate::data::generations::kept_generations;
use crate::kinds::check::{Outcome, Test};
use crate::kinds::default_keep_seconds;
use crate::kinds::format::size;
use crate::kubectl::view::reader::Reader;
use crate::kubectl::view::volumes::WITHOUT_SNAPSHOTS;
use crate::snapshots::objects::quantity;

pub struct Findings {
    pub results: BTreeMap<Target, Outcome>,
    /// Whether the store is a PVC of this cluster.
    pub has_trial_store: bool,
}

impl Findings {
    /// Returns the answer that one protection gives, unless it is off or has failed.
    fn by(&self, setup: &Setup, test: Test, name: &str) -> Option<String> {
        match self.results.get(&setup.target(test)?)? {
            Outcome::Passed => Some(format!("yes ({name})")),
            Outcome::Skipped => Some(format!("untested ({name})")),
            Outcome::Failed => None,
        }
    }

    /// The answers for the loss of an object, a PVC, files and the cluster.
    fn answers(&self, setup: &Setup) -> [String; 4] {
        let in_backups = |test, name| self.by(setup, test, name).filter(|_| setup.has_backups);
        let copy = in_backups(Test::Copy, if setup.reads_live { "live copy" } else { "copy" });
        let files = copy.clone().or(in_backups(Test::Snapshot, "snapshot"));

        let bin = match setup.copies {
            Copies::Excluded => setup.has_bin.then(|| "untested (bin)".to_owned()),
            _ => self.by(setup, Test::Undo, "bin").filter(|_| setup.has_bin),
        };
        let object = bin.clone().or(setup.has_backups.then(|| "yes (backup)".to_owned()));
        let cluster = (setup.has_backups && !self.has_trial_store)
            .then(|| copy.unwrap_or("objects only".to_owned()));

        [object, bin.or(files.clone()), files, cluster].map(|it| it.unwrap_or("NO".to_owned()))
    }

    /// Names each protection that is off, and ends with the table.
    pub fn describe(&self, volumes: &[Protected<'_>], reader: &Reader) -> String {
        let mut counts: BTreeMap<&Setup, usize> = BTreeMap::new();
        for volume in volumes {
            *counts.entry(&volume.setup).or_default() += usize::from(volume.site.is_some());
        }

        let mut remarks: BTreeSet<_> = counts.keys().flat_map(|it| remarks(it)).collect();
        if self.has_trial_store {
            remarks.insert("The store is a PVC, which is lost with the cluster".to_owned());
        }

        let row = |(setup, count): (&&Setup, &usize)| {
            let class = if setup.class.is_empty() { "-" } else { &setup.class };
            let subject = [class.to_owned(), setup.policy.clone(), count.to_string()];
            subject.into_iter().chain(self.answers(setup)).collect()
        };
        let head = ["STORAGECLASS", "POLICY", "PVCS", "AN OBJECT", "A PVC", "FILES", "THE CLUSTER"];
        let table = reader.table(&head, counts.iter().map(row).collect());
        let remarks: String = remarks.iter().map(|it| format!("{it}.\n")).collect();
        format!("{remarks}\nThe data survives the loss of:\n{table}")
    }
}

fn remarks(setup: &Setup) -> Vec<String> {
    let Setup { class, policy, .. } = setup;
    let copies = match setup.copies {
        Copies::On => None,
        Copies::Off => Some(format!(
            "Volume copies are off. Remove spec.copyVolumes from DeletionPolicy {policy}; see docs/backups.md#volume-data"
        )),
        Copies::NoMovers => {
            Some("Volume copies need a bucket, and the chart value data.enabled".to_owned())
        }
        Copies::Excluded => {
            Some(format!("Sites list PVCs of StorageClass {class:?} in spec.data.exclude"))
        }
        Copies::NoSnapshots => Some(format!(
            "StorageClass {class:?} makes backups partial, because it has no usable snapshots. You can {WITHOUT_SNAPSHOTS}"
        )),
        Copies::RawBlock => Some(format!(
            "The raw block volumes of StorageClass {class:?} cannot be copied. Use a dump hook, or the Site's spec.data.snapshots"
        )),
    };
    let bin = (!setup.has_bin)
        .then(|| format!("The recycle bin is off. Remove spec.recycleBin.keepSeconds from DeletionPolicy {policy}"));
    let backups = (!setup.has_backups)
        .then(|| "Some Sites get no scheduled backups. Set or resume their spec.backup".to_owned());
    [copies, bin, backups].into_iter().flatten().collect()
}

/// Estimates the size of the copies in the bucket. A volume without a copy counts as full.
pub fn bucket_size(cluster: &Cluster, volumes: &[Protected<'_>]) -> Option<String> {
    let mut once: i64 = 0;
    let mut total: i64 = 0;
    let mut copied = volumes.iter().filter(|it| it.setup.copies == Copies::On).peekable();
    copied.peek()?.site?;

    for Protected { setup, site, volume } in copied {
        let Some(site) = site else { continue };
        let mut stored = site.status.iter().flat_map(|status| &status.stored_volumes);
        let measured =
            stored.find(|it| Some(&it.claim) == volume.claim.as_ref()).map(|it| it.bytes);
        let capacity = volume.capacity.as_deref().and_then(quantity).unwrap_or_default() as i64;
        let bytes = measured.unwrap_or(capacity);

        let keep =
            site.spec.backup.as_ref().map_or_else(default_keep_seconds, |it| it.keep_seconds);
        let tiers = cluster.policy(&setup.policy).keep_backups.unwrap_or_default();
        once = once.saturating_add(bytes);
        total = total.saturating_add(bytes.saturating_mul(kept_generations(keep, tiers)));
    }
    Some(format!(
        "The bucket needs up to {} for one copy of the files, and about {} for all backups that are \
         kept. Changed files add to that, and compression reduces it.",
        size(once),
        size(total)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_protection_that_is_on_and_works_counts() {
        let answers = |change: fn(&mut Setup), copy| {
            let mut setup = Setup {
                class: "standard".into(),
                policy: "default".into(),
                copies: Copies::On,
                takes_snapshots: false,
                reads_live: false,
                has_bin: true,
                has_backups: true,
            };
            change(&mut setup);
            let tested = [
                (Test::Undo, Outcome::Passed),
                (Test::Snapshot, Outcome::Passed),
                (Test::Copy, copy),
            ];
            let results =
                tested.into_iter().filter_map(|(test, it)| Some((setup.target(test)?, it)));
            Findings { results: results.collect(), has_trial_store: false }
                .answers(&setup)
                .join(", ")
        };

        let without_files = "yes (bin), yes (bin), NO, objects only";
        assert_eq!(
            answers(|_| (), Outcome::Passed),
            "yes (bin), yes (bin), yes (copy), yes (copy)"
        );
        assert_eq!(answers(|_| (), Outcome::Failed), without_files);
        assert_eq!(answers(|it| it.copies = Copies::NoSnapshots, Outcome::Passed), without_files);
        assert_eq!(
            answers(|it| it.has_backups = false, Outcome::Passed),
            "yes (bin), yes (bin), NO, NO"
        );
        assert_eq!(
            answers(|it| (it.has_bin, it.takes_snapshots) = (false, true), Outcome::Failed),
            "yes (backup), yes (snapshot), yes (snapshot), objects only"
        );
    }
}
