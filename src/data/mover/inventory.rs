//! Describes the files of a volume without restic. A copy is compared with this description, and so is
//! a restored volume.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use sha2::{Digest as _, Sha256};

/// A new file system has this directory, whether or not the copied one had it.
pub const LOST_AND_FOUND: &str = "lost+found";

/// File servers show their own snapshots in this directory, whichever driver mounts the share.
pub const SERVER_SNAPSHOTS: &str = ".snapshot";

/// The entries that a storage system shows in the root of each volume, by CSI driver. They are neither copied nor
/// counted. The name alone proves nothing, because a tenant can have `.config` too.
pub const SYSTEM_ENTRIES: [(&str, &[&str]); 2] = [
    ("csi.juicefs.com", &[".accesslog", ".config", ".control", ".stats", ".trash"]),
    ("csi.trident.netapp.io", &[SERVER_SNAPSHOTS]),
];

/// A mounted volume.
#[derive(Clone, Copy)]
pub struct Mount<'a> {
    pub root: &'a Path,
    /// The names in its root that belong to the storage system.
    pub system: &'static [&'static str],
}

impl<'a> Mount<'a> {
    pub fn new(root: &'a Path, driver: &str) -> Self {
        Self {
            root,
            system: SYSTEM_ENTRIES.iter().find(|it| it.0 == driver).map_or(&[], |it| it.1),
        }
    }

    /// Takes a directory `.snapshot` for the server's. A backup never does, because it could be the tenant's.
    pub fn with_server_snapshots(self) -> Self {
        let found = self.root.join(SERVER_SNAPSHOTS).symlink_metadata();
        if self.system.is_empty() && found.is_ok_and(|it| it.is_dir()) {
            return Self { system: &[SERVER_SNAPSHOTS], ..self };
        }
        self
    }

    pub fn is_system(self, path: &Path) -> bool {
        self.system.iter().any(|name| path.ends_with(name) && path.parent() == Some(self.root))
    }

    /// Whether an empty volume has this entry.
    pub fn starts_with(self, path: &Path) -> bool {
        self.is_system(path) || path == self.root.join(LOST_AND_FOUND)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    pub files: i64,
    pub bytes: i64,
    /// The sum of one hash for each entry, so that the order of a directory does not matter.
    shape: u128,
    /// The same for the times of the last change, which a restore cannot reproduce.
    changes: u128,
}

/// Visits the tenant's entries, without following links.
pub fn walk(
    mount: Mount<'_>,
    mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut directories = vec![mount.root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            if mount.is_system(&path) {
                continue;
            }
            let metadata = entry.metadata()?;
            visit(&path, &metadata)?;
            directories.extend(metadata.is_dir().then_some(path));
        }
    }
    Ok(())
}

impl Inventory {
    pub fn of(mount: Mount<'_>) -> io::Result<Self> {
        Self::without(mount, None)
    }

    /// Describes the volume as if it did not have one file.
    pub fn without(mount: Mount<'_>, skipped: Option<&Path>) -> io::Result<Self> {
        let (mut inventory, volume) = (Self::default(), mount.root);
        inventory.add(volume, volume, &fs::metadata(volume)?)?;
        walk(mount, |path, metadata| match Some(path) == skipped {
            true => Ok(()),
            false => inventory.add(volume, path, metadata),
        })?;
        Ok(inventory)
    }

    /// Covers the name, type, owner and mode of every entry, file sizes, and link targets. Catalogue
    /// entries contain it, so it must stay the same across releases.
    pub fn digest(&self) -> String {
        format!("{:032x}", self.shape)
    }

    fn add(&mut self, volume: &Path, path: &Path, metadata: &Metadata) -> io::Result<()> {
        super::progress::LISTED.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let name = &path.as_os_str().as_bytes()[volume.as_os_str().len()..];
        let is_system = metadata.is_dir() && name.get(1..) == Some(LOST_AND_FOUND.as_bytes());
        // restic does not store sockets.
        if metadata.file_type().is_socket() || is_system {
            return Ok(());
        }
        let mut hash = Sha256::new_with_prefix(name);
        hash.update([0]);
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        if metadata.is_symlink() {
            hash.update(fs::read_link(path)?.as_os_str().as_bytes());
        } else {
            hash.update(metadata.mode().to_be_bytes());
        }
        hash.update(metadata.uid().to_be_bytes());
        hash.update(metadata.gid().to_be_bytes());
        hash.update(size.to_be_bytes());
        let hash = u128::from_be_bytes(*hash.finalize().first_chunk().expect("32 bytes"));
        let changed = metadata.ctime() as u128 * 1_000_000_000 + metadata.ctime_nsec() as u128;
        self.shape = self.shape.wrapping_add(hash);
        self.changes = self.changes.wrapping_add(changed.wrapping_mul(hash | 1));
        self.files += i64::from(metadata.is_file());
        self.bytes = self.bytes.saturating_add_unsigned(size);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn volume(change: impl Fn(&Path) -> io::Result<()>) -> Inventory {
        let volume = tempfile::tempdir().unwrap();
        let at = |name| volume.path().join(name);
        fs::create_dir(at("dir")).unwrap();
        fs::write(at("dir/file"), "text").unwrap();
        symlink("dir/file", at("link")).unwrap();
        change(volume.path()).unwrap();
        Inventory::of(Mount::new(volume.path(), "")).unwrap()
    }

    #[test]
    fn the_digest_depends_on_the_files_and_not_on_the_file_system() {
        let plain = volume(|_| Ok(()));
        assert_eq!((plain.files, plain.bytes), (1, 4));
        assert_eq!(volume(|it| fs::create_dir(it.join(LOST_AND_FOUND))).digest(), plain.digest());
        let mode = |path| fs::set_permissions(path, fs::Permissions::from_mode(0o2711));
        for changed in [
            volume(|it| fs::write(it.join("dir/file"), "longer")),
            volume(|it| fs::write(it.join("empty"), "")),
            volume(|it| fs::rename(it.join("dir/file"), it.join("dir/other"))),
            volume(|it| fs::remove_file(it.join("link")).and(symlink("dir", it.join("link")))),
            volume(|it| mode(it.join("dir/file"))),
            volume(|it| mode(it.to_owned())),
        ] {
            assert_ne!(changed.digest(), plain.digest());
        }
    }
}
