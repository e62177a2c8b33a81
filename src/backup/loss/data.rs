//! Compares the snapshots and copies of a backup with those of earlier ones. Pure.

use std::collections::BTreeMap;

use crate::backup::claim::Claim;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::format::{counted, size};
use crate::kinds::{BackupPurpose, ClaimContent, ClaimRule};
use crate::store::catalogue::data::has_shrunk;
use crate::store::{CatalogueEntry, CopyPeak, Summary};

/// How long the fullest recent backup is used for comparison, in seconds.
pub const PEAK_SECONDS: i64 = 7 * 86_400;

/// The descriptions of what is lost, by the location of the backup that still has it.
pub type Losses = BTreeMap<String, Vec<String>>;

/// Returns what the `new` backup lacks, and the peaks to compare the next one with.
pub fn compare(
    new: &CatalogueEntry,
    summary: &Summary,
    claims: &[Claim],
    rules: &[ClaimRule],
    (last, before): (&CatalogueEntry, &Summary),
) -> (Losses, BTreeMap<String, CopyPeak>) {
    let (mut losses, mut peaks) = (Losses::new(), BTreeMap::new());
    let mut lose =
        |location: &str, why: String| losses.entry(location.to_owned()).or_default().push(why);
    let claim = |name: &str| {
        let (namespace, short) = split_claim(name);
        let is_scratch =
            ClaimRule::content_of(rules, namespace, short) == Some(ClaimContent::Scratch);
        claims.iter().find(|it| it.name == name && !is_scratch)
    };
    let is_recreated = |name: &str| {
        before
            .volume_uids
            .get(name)
            .zip(summary.volume_uids.get(name))
            .is_some_and(|(old, now)| old != now)
    };
    // A deletion copies data that the Site's other backups may not.
    let must_have_same = last.purpose != BackupPurpose::BeforeDeletion;
    for claim in last.own_snapshots().filter_map(|it| claim(&it.claim)) {
        let (name, volume) = (&claim.name, before.volumes.get(&claim.name));
        if must_have_same && new.own_snapshot_of(name).is_none() && new.copy_of(name).is_none() {
            lose(&last.location, format!("PVC {name} has no snapshot any more"));
        } else if is_recreated(name) && !volume.is_some_and(|it| claim.replaces.contains(it)) {
            lose(&last.location, format!("the PersistentVolume of PVC {name} was recreated"));
        }
    }
    for old in &last.data {
        let (name, claim) = (&old.name, claim(&old.name));
        let what = format!("{} {name}", if old.volume.is_some() { "PVC" } else { "dump" });
        let Some(now) = new.copy_of(name) else {
            // A PVC that is gone is reported as a lost volume.
            if must_have_same && (claim.is_some() || old.volume.is_none()) {
                lose(&last.location, format!("{what} has no copy in the backup store any more"));
            }
            continue;
        };
        let now_has = (now.content.files, now.content.bytes);
        // A restore or a rollback goes back to a smaller state on purpose.
        let restored = claim
            .and_then(|it| it.restored.as_ref())
            .filter(|_| old.volume != now.volume || is_recreated(name));
        let restored = restored.and_then(|it| it.files.zip(it.bytes));
        let (files, bytes) = (old.content.files, old.content.bytes);
        let previous = CopyPeak { location: last.location.clone(), time: last.time, files, bytes };
        let peak =
            before.copy_peaks.get(name).filter(|it| new.time.seconds_since(it.time) < PEAK_SECONDS);
        let earlier: Vec<&CopyPeak> = [&previous].into_iter().chain(peak).collect();
        if restored.is_some_and(|restored| !has_shrunk(restored, now_has)) {
            continue;
        }
        if let Some(fuller) = earlier.iter().find(|it| has_shrunk((it.files, it.bytes), now_has)) {
            let describe = |(files, bytes): (i64, i64)| {
                format!("{} in {}", size(bytes), counted(files, "file"))
            };
            let from = describe((fuller.files, fuller.bytes));
            lose(
                &fuller.location,
                format!("{what} has shrunk from {from} to {}", describe(now_has)),
            );
        } else if let Some(larger) =
            earlier.iter().rfind(|it| it.files > now_has.0 || it.bytes > now_has.1)
        {
            peaks.insert(name.clone(), (*larger).clone());
        }
    }
    (losses, peaks)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store::fixtures::{catalogued, site};

    /// Takes one backup a day with these numbers of files, and returns the ones that are held.
    fn held(files: &[Option<i64>]) -> Vec<String> {
        let claims =
            [Claim::of("acme/data".to_owned(), &json!({"spec": {"volumeName": "v"}}), true)];
        let start: crate::kinds::Time =
            serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        let (mut last, mut held): (Option<(CatalogueEntry, Summary)>, _) = (None, vec![]);
        for (day, files) in files.iter().enumerate() {
            let mut entry =
                catalogued(site(), "b", start.plus_seconds(day as i64 * 86_400), &day.to_string());
            entry.data.extend(files.map(|files| {
                let copy = json!({
                    "name": "acme/data", "volume": "v", "generation": "g", "id": "i", "files": files, "bytes": files,
                    "uploadedBytes": 0, "time": entry.time, "sequence": 0, "repository": {"files": 0, "bytes": 0},
                });
                serde_json::from_value(copy).unwrap()
            }));
            let mut summary = Summary::default();
            if let Some((before, its)) = &last {
                let (losses, peaks) = compare(&entry, &summary, &claims, &[], (before, its));
                held.extend(losses.into_keys());
                summary.copy_peaks = peaks;
            }
            last = Some((entry, summary));
        }
        held
    }

    #[test]
    fn holds_the_last_backup_with_the_files_once() {
        assert_eq!(held(&[20, 20, 0, 0].map(Some)), ["1"]);
        assert_eq!(held(&[Some(20), None, None]), ["0"]);
        assert_eq!(held(&[20, 17, 14, 13].map(Some)), ["0"], "a loss in small steps");
        assert_eq!(held(&[20, 15, 40, 31].map(Some)), [""; 0]);
    }

    #[test]
    fn truncated_files_are_a_loss() {
        assert!(has_shrunk((20, 200), (20, 0)) && has_shrunk((20, 1 << 20), (20, 1 << 18)));
        assert!(!has_shrunk((1, 200), (1, 20)) && !has_shrunk((0, 0), (0, 0)));
    }
}
