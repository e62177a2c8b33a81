//! Builds the Backups that a schedule or a change of a Site causes. Pure.

use kube::ResourceExt;

use crate::kinds::{Backup, BackupPurpose, BackupSpec, Site, SiteRef, Time, default_keep_seconds};

/// Maximum length of the Site's name within a Backup's name.
const MAX_PREFIX_LENGTH: usize = 200;

pub fn name(site: &Site, suffix: &str) -> String {
    let mut prefix = site.name_any();
    prefix.truncate(MAX_PREFIX_LENGTH);
    // A name cannot have a hyphen after a dot.
    format!("{}-{suffix}", prefix.trim_end_matches('.'))
}

pub fn new(site: &Site, name: &str, now: Time) -> Backup {
    let keep = site.spec.backup.as_ref().map_or_else(default_keep_seconds, |it| it.keep_seconds);
    let spec = BackupSpec {
        site_ref: SiteRef {
            name: site.name_any(),
            uid: site.uid(),
            id: Some(site.spec.id.clone()),
        },
        purpose: BackupPurpose::Scheduled,
        keep_until_time: Some(now.plus_seconds(keep)),
    };
    Backup::new(name, spec)
}
