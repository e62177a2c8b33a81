//! Says whether the data of a PVC survives its deletion, and whether it survives the loss of its disk.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::finding::{Finding, Health, MAX_LISTED, bad, good};
use super::reader::Reader;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::format::listed;
use crate::kinds::{Backup, Protection, SnapshotState};
use crate::snapshots::objects::class_of;

const RETAIN_ADVICE: &str = "Turn on the recycle bin for these PVCs, or set the reclaim policy of \
                             their volumes to Retain. See docs/reference/retention.md#recycle-bin";

/// The choices for a class that cannot be copied safely.
pub const WITHOUT_SNAPSHOTS: &str = "add a VolumeSnapshotClass, list the PVC in the Site's \
    spec.data.exclude and use a dump hook, or set spec.data.withoutSnapshot to Live, which is not safe for a database";

/// The storage of the cluster. Each part is empty if the user cannot read it.
#[derive(Debug, Default)]
pub struct Storage {
    /// The bound volumes, by the `namespace/name` of their PVCs.
    pub volumes: HashMap<String, Volume>,
    /// Whether `volumes` was read.
    pub has_volumes: bool,
    pub classes: Vec<Class>,
    pub snapshot_classes: Vec<Value>,
}

/// What protects the data of one PVC.
#[derive(Debug)]
pub struct Survival {
    pub claim: String,
    /// What keeps the data if the PVC is deleted.
    deletion: Option<&'static str>,
    /// What keeps the data if the disk is lost.
    disk_loss: Option<&'static str>,
    /// How to get the data into a backup.
    advice: String,
}

impl Storage {
    /// Returns false if a PVC is known to have no volume any more.
    pub fn may_be_bound(&self, claim: &str) -> bool {
        !self.has_volumes || self.volumes.contains_key(claim)
    }

    /// Compares a PVC's volume as it is now with what a backup has of it.
    pub fn survival(&self, claim: &str, backup: Option<&Backup>) -> Survival {
        let status = backup.and_then(|it| it.status.as_ref());
        let recorded = status.iter().flat_map(|it| &it.volumes).find(|it| it.claim == claim);
        let was = |protection| recorded.is_some_and(|it| it.protection == protection);
        let has_own_snapshot = status
            .iter()
            .filter(|status| !status.data.as_ref().is_some_and(|data| data.temporary_snapshots))
            .flat_map(|status| &status.snapshots)
            .any(|it| it.claim == claim && it.state == SnapshotState::Ready);

        let saved = if recorded.is_some_and(|it| it.stored_time.is_some()) {
            Some("copy in the store")
        } else {
            (has_own_snapshot || was(Protection::Snapshot)).then_some("snapshot")
        };

        let volume = self.volumes.get(claim);
        let retained = match volume {
            Some(live) if live.is_retained && live.bin_seconds().is_some() => Some("recycle bin"),
            Some(live) => live.is_retained.then_some("policy Retain"),
            None => was(Protection::RetainedDisk).then_some("policy Retain"),
        };

        Survival {
            claim: claim.to_owned(),
            deletion: retained.or(saved),
            disk_loss: saved,
            advice: volume
                .map_or_else(|| "Set the Site's spec.data".to_owned(), |it| self.advice(it)),
        }
    }

    fn class_of(&self, volume: &Volume) -> Option<Class> {
        Some(
            self.classes.iter().find(|class| class.name == volume.class)?.clone().judged_by(volume),
        )
    }

    /// Whether a mover could read a clone of the volume's snapshot.
    pub fn can_clone(&self, volume: &Volume) -> bool {
        let has_snapshots = volume
            .driver
            .as_ref()
            .is_some_and(|driver| class_of(driver, &self.snapshot_classes).is_ok());
        let class = self.class_of(volume);
        has_snapshots && class.is_some_and(|it| it.provisions() && it.shares_with_mover().is_none())
    }

    /// Whether a backup reads the volume while it is in use, unless its Site says otherwise.
    pub fn is_read_live(&self, volume: &Volume) -> bool {
        let class = self.class_of(volume);
        let is_shared = class.is_some_and(|it| it.shares_with_mover().is_some());
        !self.can_clone(volume) && (is_shared || volume.is_local_or_shared())
    }

    fn advice(&self, volume: &Volume) -> String {
        let how = match (self.can_clone(volume), volume.is_block) {
            (true, true) => "set the Site's spec.data.snapshots",
            (true, false) => {
                "set the Site's spec.data.snapshots, or its spec.data.store and the chart value \
                 data.enabled"
            }
            (false, true) => {
                "which has no usable snapshots, back up raw block volumes with a dump hook"
            }
            (false, false) if self.is_read_live(volume) => {
                "live copies need the chart value data.enabled and the policy's copyVolumes"
            }
            (false, false) => &format!(
                "which has no usable snapshots, {WITHOUT_SNAPSHOTS}. Each needs the chart value data.enabled"
            ),
        };
        format!("For StorageClass {:?}, {how}", volume.class)
    }
}

/// Returns one finding for each of the two questions.
pub fn findings(all: &[Survival]) -> [Finding; 2] {
    let claims = |exposed: &[&Survival]| {
        listed(&Vec::from_iter(exposed.iter().map(|it| it.claim.clone())), MAX_LISTED)
    };

    let deleted: Vec<_> = all.iter().filter(|it| it.deletion.is_none()).collect();
    let deletion = if deleted.is_empty() {
        good("the data of every volume survives the deletion of its PVC")
    } else {
        let summary = "volumes do not survive the deletion of their PVCs, because they have the \
                       reclaim policy Delete and are in no backup";
        bad(format!("{summary}: {}", claims(&deleted)), RETAIN_ADVICE)
    };

    // Snapshots and copies are optional, so their absence does not change the exit code.
    let unsaved: Vec<_> = all.iter().filter(|it| it.disk_loss.is_none()).collect();
    let disk_loss = if unsaved.is_empty() {
        good("the data of every volume survives the loss of its disk, as of the last backup")
    } else {
        let summary = "volumes do not survive the loss of their disks, because the backup has no \
                       snapshot or copy of them";
        let advice = BTreeSet::from_iter(unsaved.iter().map(|it| it.advice.as_str()));
        let advice = Vec::from_iter(advice).join(". ");
        Finding {
            health: Health::Unknown,
            summary: format!("{summary}: {}", claims(&unsaved)),
            remedy: Some(format!("{advice}. Then take a backup. See docs/backups.md#volume-data")),
        }
    };
    [deletion, disk_loss]
}

/// Returns the table and the advice of `backup show`.
pub fn describe(storage: &Storage, backup: &Backup, reader: &Reader) -> String {
    let volumes = backup.status.iter().flat_map(|status| &status.volumes);
    let mut all: Vec<_> = volumes.map(|it| storage.survival(&it.claim, Some(backup))).collect();
    let is_bound = |it: &Survival| storage.volumes.contains_key(&it.claim);

    let answer = |by: Option<&str>| by.map_or("no".to_owned(), |by| format!("yes ({by})"));
    let row = |it: &Survival| {
        let deletion = match it.deletion {
            None if !is_bound(it) => "unknown (no bound volume; see bin ls)".to_owned(),
            known => answer(known),
        };
        vec![it.claim.clone(), deletion, answer(it.disk_loss)]
    };
    let head = ["PVC", "SURVIVES DELETION", "SURVIVES DISK LOSS"];
    let mut text = reader.table(&head, all.iter().map(row).collect());

    all.retain(is_bound);
    for remedy in findings(&all).into_iter().filter_map(|it| it.remedy) {
        text += &format!("{remedy}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::objects::holder::Holder;

    const CLAIM: &str = "acme/files";

    fn storage(volume: Volume) -> Storage {
        let class = json!({"metadata": {"name": "fast"}, "provisioner": "disks"});
        Storage {
            volumes: [(CLAIM.to_owned(), volume)].into(),
            has_volumes: true,
            classes: vec![Class::of(&class)],
            snapshot_classes: vec![json!({"metadata": {"name": "snap"}, "driver": "disks"})],
        }
    }

    #[test]
    fn the_bin_answers_only_the_first_question() {
        use Health::{Bad, Good, Unknown};
        let binned =
            Volume { is_retained: true, holders: vec![Holder::Bin(60)], ..Volume::default() };
        let rows = [
            (Volume::default(), None, [Bad, Unknown]),
            (binned, None, [Good, Unknown]),
            (Volume::default(), Some("2026-01-01T00:00:00Z"), [Good, Good]),
        ];
        for (volume, stored, expected) in rows {
            let backup = json!({
                "metadata": {}, "spec": {"siteRef": {"name": "acme"}},
                "status": {"volumes": [{"claim": CLAIM, "protection": "None", "storedTime": stored}]},
            });
            let backup = serde_json::from_value(backup).unwrap();
            let survival = storage(volume).survival(CLAIM, Some(&backup));
            assert_eq!(findings(&[survival]).map(|it| it.health), expected);
        }
    }

    #[test]
    fn advises_only_what_the_storage_class_supports() {
        let settings = ["data.snapshots", "data.enabled", "withoutSnapshot"];
        for (driver, is_block, expected) in [
            (Some("disks"), false, [true, true, false]),
            (Some("disks"), true, [true, false, false]),
            (Some("other"), false, [false, true, true]),
            (None, false, [false, true, true]),
            (None, true, [false; 3]),
        ] {
            let driver = driver.map(str::to_owned);
            let volume = Volume { driver, is_block, class: "fast".into(), ..Volume::default() };
            let advice = storage(volume).survival(CLAIM, None).advice;
            assert_eq!(settings.map(|it| advice.contains(it)), expected, "{advice}");
        }
    }
}
