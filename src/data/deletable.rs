//! Decides whether the volume of a mover's PVC may be deleted with it. Pure.

use crate::cluster::objects::disks::volume::Volume;

pub struct Facts<'a> {
    pub volume: &'a Volume,
    /// Whether a provisioner created the volume for the mover's PVC.
    pub is_provisioned: bool,
    /// Whether its storage is known to have had no files of anyone else. `None` if no mover has looked.
    pub was_empty: Option<bool>,
    /// Another PersistentVolume for the same storage.
    pub shared_with: Option<&'a String>,
}

/// Whether nothing else can have the storage of a new volume: it is a whole disk, or a directory that is
/// named after the mover's PVC.
pub fn is_unique(volume: &Volume) -> bool {
    let both = volume.storage.as_ref().zip(volume.claim_uid.as_ref());
    both.is_some_and(|(storage, uid)| {
        storage.contains(uid) || volume.is_formatted && storage.starts_with("csi://")
    })
}

/// Returns why the volume must be kept. A provisioner can give the same directory to several PVCs, and
/// deletes it with any of them.
pub fn why_kept(facts: &Facts<'_>) -> Option<String> {
    match facts {
        Facts { is_provisioned: false, .. } => {
            Some("it may have existed before the mover".to_owned())
        }
        Facts { shared_with: Some(other), .. } => {
            Some(format!("it shares its storage with PersistentVolume {other}"))
        }
        Facts { was_empty: Some(false), .. } => Some("it was not empty".to_owned()),
        Facts { was_empty: None, volume, .. } if !is_unique(volume) => {
            Some("no mover has confirmed that it was empty".to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_only_a_volume_that_has_nothing_of_anyone_else() {
        let other = "other".to_owned();
        for (storage, is_provisioned, was_empty, shared_with, is_deleted) in [
            ("csi://d/vol-1", true, Some(true), None, true),
            ("csi://d/pvc-uid", true, None, None, true),
            ("csi://d/disk-1", true, None, None, true),
            ("csi://d/share-1", true, None, None, false),
            ("nfs://n/reprieve-data", true, None, None, false),
            ("csi://d/pvc-uid", true, Some(false), None, false),
            ("nfs://n/reprieve-data", true, Some(true), Some(&other), false),
            ("csi://d/vol-1", false, Some(true), None, false),
        ] {
            let is_formatted = storage.contains("disk");
            let (storage, claim_uid) = (Some(storage.to_owned()), Some("uid".to_owned()));
            let volume = &Volume { storage, claim_uid, is_formatted, ..Volume::default() };
            let why = why_kept(&Facts { volume, is_provisioned, was_empty, shared_with });
            assert_eq!(why.is_none(), is_deleted, "{volume:?}: {why:?}");
        }
    }
}
