//! Keeps each test's last result in the user's cache. With one file for each test, runs can overlap.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use reprieve::sandbox::binaries::cache_folder;
use serde::{Deserialize, Serialize};

/// The order of the values is that of the rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LastResult {
    Failed,
    Unknown,
    Passed { unix_time: i64, seconds: u64 },
}

pub struct History(pub PathBuf);

impl History {
    pub fn open() -> Result<Self> {
        let dir = cache_folder()?.join("test-history");
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self(dir))
    }

    /// A damaged file only brings the test's turn forward.
    pub fn read(&self, name: &str) -> LastResult {
        let bytes = fs::read(self.0.join(name)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or(LastResult::Unknown)
    }

    pub fn write(&self, name: &str, result: LastResult) -> Result<()> {
        let file = self.0.join(name);
        fs::write(&file, serde_json::to_vec(&result)?)
            .with_context(|| format!("cannot write {}", file.display()))
    }
}
