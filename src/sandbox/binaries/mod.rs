//! Locates the control plane binaries. They come from a directory named in the environment, or are
//! built once from the pinned Go module in `tools/` and cached.

mod build;
mod go;
pub(super) mod installed;
mod restic;

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use sha2::{Digest as _, Sha256};

use super::progress::Progress;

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

/// A control plane binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// etcd, the API server's storage.
    Etcd,
    /// kube-apiserver.
    ApiServer,
    /// kube-controller-manager, which runs the garbage collector and the built-in controllers.
    ControllerManager,
    /// kube-scheduler.
    Scheduler,
    /// kwok, which simulates nodes and marks Pods Ready without running them.
    Kwok,
    /// kubectl.
    Kubectl,
}

impl Program {
    /// All binaries.
    pub const ALL: [Self; 6] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Kubectl,
        Self::Kwok,
    ];

    /// Returns the file name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kwok => "kwok",
            Self::Kubectl => "kubectl",
        }
    }

    /// Returns the Go package, which is a `tool` directive in `tools/go.mod`.
    fn package(self) -> &'static str {
        match self {
            Self::Etcd => "go.etcd.io/etcd/server/v3",
            Self::ApiServer => "k8s.io/kubernetes/cmd/kube-apiserver",
            Self::ControllerManager => "k8s.io/kubernetes/cmd/kube-controller-manager",
            Self::Scheduler => "k8s.io/kubernetes/cmd/kube-scheduler",
            Self::Kwok => "sigs.k8s.io/kwok/cmd/kwok",
            Self::Kubectl => "k8s.io/kubernetes/cmd/kubectl",
        }
    }
}

/// A directory that contains every [`Program`].
#[derive(Clone, Debug)]
pub struct Binaries {
    folder: PathBuf,
}

impl Binaries {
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
        Found::Absent(folder) => build::build(&folder, progress),
    }
}

/// Returns the binaries if they are available without a build.
pub(super) fn existing() -> Result<Option<Binaries>> {
    Ok(match find()? {
        Found::Folder(folder) => Some(Binaries { folder }),
        Found::Absent(_) => None,
    })
}

/// The directory that contains the binaries, or in which they have to be built.
enum Found {
    Folder(PathBuf),
    Absent(PathBuf),
}

fn find() -> Result<Found> {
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

fn env_dir(variable: &str) -> Option<PathBuf> {
    let value: OsString = env::var_os(variable).filter(|value| !value.is_empty())?;
    Some(std::path::absolute(&value).unwrap_or_else(|_| value.into()))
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
