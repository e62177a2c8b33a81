//! Summarizes the files that a verified backup has saved. Pure.

use crate::kinds::saved::SavedFiles;
use crate::kinds::{BackupStatus, SiteSpec, SnapshotState, VolumeProtection};

/// Returns `None` for a Site that has no files to save.
pub fn saved_files(site: &SiteSpec, backup: &BackupStatus) -> Option<SavedFiles> {
    let keeps_snapshots = !backup.data.as_ref().is_some_and(|data| data.temporary_snapshots);
    let time_of = |volume: &VolumeProtection| {
        let mut kept = backup.snapshots.iter().filter(|_| keeps_snapshots);
        let snapshot = kept.find(|it| it.claim == volume.claim && it.state == SnapshotState::Ready);
        volume.stored_time.or(snapshot.and_then(|it| it.start_time))
    };

    let is_wanted =
        |it: &&VolumeProtection| !site.is_scratch(&it.claim) && !site.excludes(&it.claim);
    let times: Vec<_> = backup.volumes.iter().filter(is_wanted).map(time_of).collect();
    (!times.is_empty()).then(|| SavedFiles {
        time: times.iter().flatten().min().copied(),
        unsaved_claims: times.iter().filter(|it| it.is_none()).count() as i64,
    })
}
