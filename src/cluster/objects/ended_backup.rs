//! The summary of a finished Backup, which is all that the operator caches of it. Pure.

use kube::ResourceExt;

use super::digest::ShortDigest;
use crate::kinds::{Backup, BackupPurpose, Time};

#[derive(Clone, Debug)]
pub struct Ended {
    pub name: String,
    pub uid: Option<String>,
    pub created: Option<Time>,
    pub verified: bool,
    pub is_partial: bool,
    pub is_safety: bool,
    pub purpose: BackupPurpose,
    /// The digest of its objects, if it has archived the whole Site.
    pub digest: Option<ShortDigest>,
}

impl Ended {
    pub fn of(backup: &Backup) -> Option<Self> {
        let status = backup.status.as_ref().filter(|status| status.has_ended())?;
        let digest = status.digest.as_deref().filter(|_| backup.safety_of().is_none());
        Some(Self {
            name: backup.name_any(),
            uid: backup.uid(),
            created: backup.metadata.creation_timestamp.as_ref().map(Time::from),
            verified: backup.is_verified(),
            is_partial: backup.is_partial(),
            is_safety: backup.is_safety(),
            purpose: backup.spec.purpose,
            digest: digest.and_then(ShortDigest::parse),
        })
    }
}
