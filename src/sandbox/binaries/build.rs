//! Builds the control plane binaries. A single `go build` keeps all cores busy until the end.

use std::collections::HashMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::go::Go;
use super::prebuilt::Prebuilt;
use super::{Binaries, COMPILE_FLAGS, GO_MOD, GO_SUM, LDFLAGS, Program, installed, missing};
use crate::sandbox::progress::{Progress, Step};

/// A `go list` template that prints each unbuilt package and its number of dependencies. That
/// number predicts the compile time.
const STALE: &str = "{{if .Stale}}{{.ImportPath}} {{len .Deps}}{{end}}";

/// Turns off optimization for the libraries of Kubernetes. They are most of kwok, which needs little CPU.
const UNOPTIMIZED_CLIENTS: [&str; 2] =
    ["-gcflags=k8s.io/...=-dwarf=false -N -l", "-gcflags=sigs.k8s.io/...=-dwarf=false -N -l"];

/// Builds the binaries that neither `prebuilt` nor the machine provides.
pub(super) fn build(
    folder: &Path,
    prebuilt: Option<&Prebuilt>,
    progress: Progress,
) -> Result<Binaries> {
    let parent = folder.parent().context("the cache directory has no parent")?;
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let lock = lock(&parent.join("lock"), progress)?;
    let binaries = Binaries { folder: folder.to_owned() };
    // The previous holder of the lock may have finished the build.
    if missing(folder).is_empty() {
        return Ok(binaries);
    }

    // No download has these two, so a missing Go is reported before one starts.
    if [Program::Etcd, Program::Kwok].into_iter().any(|it| installed::find(it).is_none()) {
        Go::find()?;
    }

    // Build under a temporary name, so that an interrupted build never looks complete. Go's build
    // cache lets the next build resume.
    let partial = folder.with_extension("partial");
    remove(&partial)?;
    remove(folder)?;
    fs::create_dir(&partial).with_context(|| format!("cannot create {}", partial.display()))?;
    if let Some(Err(error)) = prebuilt.map(|prebuilt| prebuilt.copy_to(&partial)) {
        Progress::Visible.note(&format!("  {error:#}\n  Kubernetes is built from source instead"));
        remove(&partial)?;
        fs::create_dir(&partial).with_context(|| format!("cannot create {}", partial.display()))?;
    }
    if let Err(error) = copy_or_build(&partial, &lock) {
        // Free the space, because a full disk is a likely cause.
        let _ = remove(&partial);
        return Err(error);
    }
    fs::rename(&partial, folder)
        .with_context(|| format!("cannot move the build to {}", folder.display()))?;
    Ok(binaries)
}

/// Copies or builds all binaries. Always shows progress, because a test that is silent for 15
/// minutes appears to hang.
fn copy_or_build(folder: &Path, lock: &File) -> Result<()> {
    let mut rest = Vec::new();
    for program in Program::ALL.into_iter().filter(|it| !folder.join(it.name()).exists()) {
        match installed::copy(program, &folder.join(program.name())) {
            Some(from) => {
                Progress::Visible.note(&format!("  using the installed {}", from.display()))
            }
            None => rest.push(program),
        }
    }
    if rest.is_empty() {
        return Ok(());
    }
    let go = Go::find()?;
    let module = folder.join("module");
    let write = |name: &str, text: &str| fs::write(module.join(name), text);
    fs::create_dir(&module)
        .and_then(|()| write("go.mod", GO_MOD))
        .and_then(|()| write("go.sum", GO_SUM))
        .with_context(|| format!("cannot write {}", module.display()))?;
    compile(&go, &module, lock, &rest)?;
    let built = module.join("bin");
    for program in rest {
        // Go names a binary after the last path element that is not a major version.
        let package = program.package().trim_end_matches("/v3");
        let name = package.rsplit('/').next().unwrap_or(package);
        fs::rename(built.join(name), folder.join(program.name()))
            .with_context(|| format!("go build did not produce {}", program.name()))?;
    }
    remove(&module)
}

fn compile(go: &Go, module: &Path, lock: &File, programs: &[Program]) -> Result<()> {
    let packages: Vec<&str> = programs.iter().map(|program| program.package()).collect();
    let names: Vec<&str> = programs.iter().map(|program| program.name()).collect();
    let mut step = Progress::Visible
        .step(&format!("building {} from source (first start only)", names.join(", ")));
    let has_server = programs.iter().any(|program| Program::SERVERS.contains(program));
    let flags = [&COMPILE_FLAGS[..], if has_server { &[] } else { &UNOPTIMIZED_CLIENTS }].concat();
    let mut modules = 0;
    let list = [&["list", "-deps", "-f", STALE][..], &flags, &packages].concat();
    let stale = go.run(module, lock, &list, |line| {
        modules += usize::from(line.starts_with("go: downloading"));
        step.update(&format!("downloading sources: {modules} modules"));
    })?;

    let mut work = BuildProgress::new(&stale);
    let build =
        [&["build", "-v", "-ldflags", LDFLAGS, "-o", "bin/"][..], &flags, &packages].concat();
    go.run(module, lock, &build, |line| work.built(line, &mut step))?;
    step.done("built the control plane");
    Ok(())
}

/// Tracks the progress of the build.
struct BuildProgress {
    begin: Instant,
    /// The weight of each remaining package.
    left: HashMap<String, u64>,
    packages: usize,
    weight: u64,
    done: u64,
}

impl BuildProgress {
    /// Parses the output of the [`STALE`] template.
    fn new(stale: &str) -> Self {
        let package = |line: &str| {
            let (name, needs) = line.split_once(' ')?;
            Some((name.to_owned(), needs.parse::<u64>().ok()? + 20))
        };
        let left: HashMap<String, u64> = stale.lines().filter_map(package).collect();
        let (packages, weight) = (left.len(), left.values().sum());
        Self { begin: Instant::now(), left, packages, weight, done: 0 }
    }

    /// Records a package that `go build -v` has printed.
    fn built(&mut self, package: &str, step: &mut Step) {
        let Some(weight) = self.left.remove(package) else { return };
        self.done += weight;
        let done = self.packages - self.left.len();
        let rest = remaining(self.begin.elapsed(), self.done, self.weight);
        step.update(&format!(
            "building the control plane: {done} of {} packages{rest}",
            self.packages
        ));
    }
}

/// Estimates the remaining time once 5% of the work is done.
fn remaining(elapsed: Duration, done: u64, all: u64) -> String {
    if done * 20 < all {
        return String::new();
    }
    let seconds = elapsed.as_secs_f64() * (all - done) as f64 / done as f64;
    match (seconds / 60.0).ceil() as u64 {
        0 | 1 => ", about a minute left".to_owned(),
        minutes => format!(", about {minutes} minutes left"),
    }
}

/// Takes the lock that prevents concurrent builds. It is released when both this process and its Go
/// child have exited.
fn lock(path: &Path, progress: Progress) -> Result<File> {
    let context = || format!("cannot lock {}", path.display());
    let file = File::create(path).with_context(context)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            // Report this even in quiet mode, because the wait can take minutes.
            progress.note("waiting for another process to finish building the control plane");
            file.lock().with_context(context)?;
        }
        Err(TryLockError::Error(error)) => return Err(error).with_context(context),
    }
    Ok(file)
}

fn remove(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", folder.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_the_remaining_time_after_five_percent() {
        let minutes = |n: u64| Duration::from_secs(60 * n);
        assert_eq!(remaining(minutes(1), 1, 100), "");
        assert_eq!(remaining(minutes(2), 20, 100), ", about 8 minutes left");
        assert_eq!(remaining(minutes(9), 99, 100), ", about a minute left");
        assert_eq!(remaining(minutes(9), 100, 100), ", about a minute left");
    }
}
