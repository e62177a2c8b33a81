//! Builds the pinned restic once, into the user's cache directory.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::cli::image::restic::{GO_MOD, GO_SUM, build};
use crate::cluster::runtime::schedule::hash;

pub fn build_once(cache: &Path) -> Result<PathBuf> {
    let directory = cache.join(format!("restic/{:016x}", hash(&[GO_MOD, GO_SUM].concat())));
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let lock = File::create(directory.join("lock"))?;
    lock.lock().context("cannot lock the cache of restic")?;
    let (program, partial) = (directory.join("restic"), directory.join("partial"));
    if !program.exists() {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        fs::write(&partial, build(architecture)?.program)?;
        fs::set_permissions(&partial, fs::Permissions::from_mode(0o755))?;
        fs::rename(partial, &program)?;
    }
    Ok(program)
}
