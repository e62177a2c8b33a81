//! Tells a directory that was emptied from one that was unmounted.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use url::Url;

#[derive(Debug)]
pub(in crate::store) struct Directory {
    path: PathBuf,
    /// The numbers of its device and its inode.
    identity: (u64, u64),
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|it| (it.dev(), it.ino()))
}

impl Directory {
    /// Returns `None` for a bucket.
    pub fn of(url: &Url) -> Option<Self> {
        let path = url.to_file_path().ok().filter(|_| url.scheme() == "file")?;
        Some(Self { identity: identity(&path)?, path })
    }

    pub fn is_still_mounted(&self) -> bool {
        identity(&self.path) == Some(self.identity)
    }
}
