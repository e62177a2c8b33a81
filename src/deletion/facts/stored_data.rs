//! Compares the PVCs of an entity with the data that its Backups have copied to the store. Pure.

use kube::ResourceExt;

use super::SiteFacts;
use super::backup::backup_of;
use super::entity::LiveEntity;
use crate::deletion::facts::count;
use crate::hold::workload::{Claim, Disk};
use crate::kinds::{BackupData, Consistency, CopyState, DataCopy, PlanEntity, Time};

/// The data that a purge relies on is read back at most this long before the retention window ends.
const MAX_CHECK_AGE_SECONDS: i64 = 3600;

fn verified_data(site: &SiteFacts) -> Option<&BackupData> {
    backup_of(site).filter(|it| it.is_verified())?.status.as_ref()?.data.as_ref()
}

/// Returns the copies in the newest Backup, once that is verified.
pub(crate) fn copies(site: &SiteFacts) -> &[DataCopy] {
    verified_data(site).map_or(&[], |data| &data.copies)
}

/// Whether the newest Backup must be replaced because of its data. Either the policy began to require
/// data after it, or the window is ending and the data was last read back days ago. Since then, a file
/// in the store may have been damaged, and a workload that never stops has written more.
pub(crate) fn is_due(
    site: &SiteFacts,
    is_required: bool,
    window_end: Option<Time>,
    now: Time,
) -> bool {
    let Some(backup) = backup_of(site).filter(|it| it.is_verified()) else { return false };
    if is_required && !verified_data(site).is_some_and(|data| data.volumes) {
        return true;
    }
    let created = backup.creation_timestamp().as_ref().map(Time::from);
    let due = window_end.map(|end| end.plus_seconds(-MAX_CHECK_AGE_SECONDS));
    copies(site).iter().any(|copy| copy.state == CopyState::Stored && copy.volume.is_some())
        && created.zip(due).is_some_and(|(created, due)| created < due && due <= now)
}

impl<'a> LiveEntity<'a> {
    /// Returns the PVCs that hold data of the tenant.
    pub(crate) fn claims_with_data(self) -> impl Iterator<Item = &'a Claim> {
        let spec = &self.site().site.spec;
        self.claims().filter(|claim| claim.disk != Disk::Unbound && !spec.is_scratch(&claim.name))
    }

    /// Returns the first PVC that no backup can copy, and the reason.
    pub(crate) fn first_uncopyable(self) -> Option<(&'a str, &'static str)> {
        self.claims_with_data().find_map(|claim| match claim {
            Claim { is_block: true, name, .. } => Some((name.as_str(), "it is a raw block volume")),
            Claim { name, .. } => self
                .site()
                .site
                .spec
                .excludes(name)
                .then_some((name.as_str(), "the Site excludes it")),
        })
    }

    /// Returns the first PVC of which the verified Backup has no safe copy, and the reason.
    pub(crate) fn first_not_stored(self) -> Option<(&'a str, &'a str)> {
        self.claims_with_data().find_map(|claim| {
            let why = match copies(self.site()).iter().find(|copy| copy.name == claim.name) {
                None => "the backup has no copy of it",
                Some(copy) if copy.state != CopyState::Stored => {
                    copy.message.as_deref().unwrap_or_default()
                }
                Some(copy) if copy.consistency == Some(Consistency::Live) => {
                    "it was read while it was in use"
                }
                Some(_) => return None,
            };
            Some((claim.name.as_str(), why))
        })
    }

    /// Records in the plan which of the entity's PVCs the Site's newest backup has in the store.
    pub(crate) fn record_stored(self, entity: &mut PlanEntity) {
        let all = self.site().site.status.iter().flat_map(|status| &status.stored_volumes);
        let own: Vec<_> =
            all.filter(|it| self.claims().any(|claim| claim.name == it.claim)).collect();
        entity.stored_claims = count(own.len());
        entity.stored_bytes = own.iter().map(|it| it.bytes).sum();
        for disk in &mut entity.disks {
            disk.stored_time = own.iter().find(|it| it.claim == disk.claim).map(|it| it.time);
        }
    }
}
