//! Locates the control plane binaries. They come from a directory named in the environment, or are
//! built once from the pinned Go module in `tools/` and cached.

mod build;
mod go;
pub(super) mod installed;
pub(super) mod prebuilt;
mod program;
mod restic;
pub(super) mod system;

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use sha2::{Digest as _, Sha256};

use self::installed::env_dir;
use self::prebuilt::Prebuilt;
pub use self::program::Program;
use super::progress::{Progress, skipped};

/// The pinned module is embedded, so that the build does not need a checkout.
const GO_MOD: &str = include_str!("../../../tools/go.mod");
const GO_SUM: &str = include_str!("../../../tools/go.sum");

/// Linker flags that strip the binaries and set the version. Without a version, kubectl and the
/// storage version logic of some resources see "v0.0.0-master".
const LDFLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.37.2 -X \
     k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=37 -X \
     k8s.io/component-base/version.gitTreeState=clean";

/// The flags of every Go build. The linker strips the debug information, so none is compiled. Builds
/// with the same flags share Go's cache.
pub const COMPILE_FLAGS: [&str; 2] = ["-trimpath", "-gcflags=all=-dwarf=false"];

/// A directory that contains every [`Program`].
#[derive(Clone, Debug)]
pub struct Binaries {
    folder: PathBuf,
}

impl Binaries {
    pub(super) fn in_directory(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Returns the path of a binary.
    pub fn path(&self, program: Program) -> PathBuf {
        self.folder.join(program.name())
    }

    /// Returns the directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

/// Returns Reprieve's cache directory: `$XDG_CACHE_HOME/reprieve` or `~/.cache/reprieve`.
pub fn cache_folder() -> Result<PathBuf> {
    // The XDG specification requires relative paths to be ignored.
    let xdg = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|p| p.is_absolute());
    let home = || env::var_os("HOME").map(|home| Path::new(&home).join(".cache"));
    let base = xdg.or_else(home).context("neither XDG_CACHE_HOME nor HOME is set")?;
    Ok(base.join("reprieve"))
}

/// Returns the path of the restic that the image contains. The first call takes minutes.
///
/// # Errors
/// Fails if Go cannot build it.
pub fn restic() -> Result<PathBuf> {
    restic::build_once(&cache_folder()?)
}

/// Returns the reason why no sandbox can start on this machine, if there is one. Tests print it
/// when they are skipped. Does not build anything.
pub fn unavailable() -> Option<String> {
    match find() {
        Err(error) => Some(format!("{error:#}")),
        Ok(Found::Folder(_)) => None,
        Ok(Found::Absent(_)) if Program::ALL.iter().all(|p| installed::find(*p).is_some()) => None,
        Ok(Found::Absent(_)) => go::Go::find().err().map(|error| format!("{error:#}")),
    }
}

/// Finds the binaries and builds them if necessary. A build blocks for minutes, so do not call this
/// on an async thread.
///
/// # Errors
/// Fails if `REPRIEVE_ASSETS` lacks a binary, Go is missing or too old, or the build fails. The
/// next call resumes a failed build.
pub fn locate(progress: Progress) -> Result<Binaries> {
    match find()? {
        Found::Folder(folder) => Ok(Binaries { folder }),
        Found::Absent(folder) => build::build(&folder, None, progress),
    }
}

/// Like [`locate`], but accepts a prebuilt Kubernetes of any supported version instead of a build of the
/// pinned one. The tests need the pinned version.
pub(super) fn locate_any_version(progress: Progress) -> Result<Binaries> {
    if let Some(found) = existing()? {
        return Ok(found);
    }
    match (find()?, Prebuilt::find()) {
        (Found::Absent(pinned), Some(prebuilt)) => {
            build::build(&prebuilt_folder(&pinned), Some(&prebuilt), progress)
        }
        _ => locate(progress),
    }
}

fn prebuilt_folder(pinned: &Path) -> PathBuf {
    pinned.with_file_name(format!("{}-prebuilt", key()))
}

/// Returns binaries of any supported version if they are available without a build.
pub(super) fn existing() -> Result<Option<Binaries>> {
    Ok(match find()? {
        Found::Folder(folder) => Some(Binaries { folder }),
        Found::Absent(pinned) => {
            let folder = prebuilt_folder(&pinned);
            missing(&folder).is_empty().then_some(Binaries { folder })
        }
    })
}

/// The directory that contains the binaries, or in which they have to be built.
enum Found {
    Folder(PathBuf),
    Absent(PathBuf),
}

fn find() -> Result<Found> {
    system::check()?;
    if let Some(folder) = env_dir("REPRIEVE_ASSETS") {
        let missing = missing(&folder);
        if !missing.is_empty() {
            bail!(
                "the REPRIEVE_ASSETS directory {} lacks these binaries: {}",
                folder.display(),
                missing.join(", ")
            );
        }
        return Ok(Found::Folder(folder));
    }
    // This directory usually has only etcd, kube-apiserver and kubectl, so missing binaries are not
    // an error.
    if let Some(folder) = env_dir("KUBEBUILDER_ASSETS").filter(|f| missing(f).is_empty()) {
        return Ok(Found::Folder(folder));
    }
    let folder = cache_folder()?.join("control-plane").join(key());
    Ok(if missing(&folder).is_empty() { Found::Folder(folder) } else { Found::Absent(folder) })
}

fn missing(folder: &Path) -> Vec<&'static str> {
    let names = Program::ALL.iter().map(|program| program.name());
    names.filter(|name| !folder.join(name).is_file()).collect()
}

/// Returns the binary names as a comma-separated list.
fn names() -> String {
    Program::ALL.map(Program::name).join(", ")
}

/// Returns the cache key, which covers all build inputs except the Go version.
fn key() -> String {
    let mut hash = Sha256::new();
    for part in [GO_MOD, GO_SUM, LDFLAGS] {
        hash.update(part);
    }
    hash.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the control plane for a test, as the variable `REPRIEVE_TEST_CONTROL_PLANE` asks:
///
/// - `any` accepts the prebuilt Kubernetes that the demo uses.
/// - `pinned` needs the version of [`locate`].
/// - If it is unset, this takes the pinned version, or prints why that is [`unavailable`] and returns
///   `None`, so that the test can be skipped.
///
/// # Panics
/// Panics if the build fails, or if the variable is set and the control plane is unavailable.
pub fn for_test() -> Option<Binaries> {
    let found = match env::var("REPRIEVE_TEST_CONTROL_PLANE").as_deref() {
        Ok("any") => locate_any_version(Progress::Quiet),
        Ok("pinned") => locate(Progress::Quiet),
        Ok(other) => panic!("REPRIEVE_TEST_CONTROL_PLANE is {other:?}; set it to any or pinned"),
        Err(_) => match unavailable() {
            Some(reason) => {
                skipped(&reason);
                return None;
            }
            None => locate(Progress::Quiet),
        },
    };
    Some(found.unwrap_or_else(|error| panic!("this test needs a control plane: {error:#}")))
}
