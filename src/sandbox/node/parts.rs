//! Downloads and builds the pinned programs of the node once, into the user's cache directory.
//! Nothing is installed on the machine.
//!
//! ```text
//! conda/    the packages in tools/node/conda.lock
//! debian/   the packages in tools/node/debian.lock, unpacked
//! bin/      the programs of the Go modules tools/csi, tools/policies and tools/s3
//! *.tar     the images pause, busybox and postgres
//! ```

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::image;
use crate::sandbox::binaries::prebuilt::conda_create;
use crate::sandbox::binaries::{COMPILE_FLAGS, cache_folder};
use crate::sandbox::process::output;
use crate::sandbox::progress::Progress;

/// The Go modules below `tools/`, and the packages to build from each.
const GO_MODULES: [(&str, &[&str]); 3] =
    [("csi", &[".", "tool"]), ("policies", &["tool"]), ("s3", &["tool"])];
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];
/// Written last. The directory cannot be renamed instead, because conda packages contain its path.
const COMPLETE: &str = "complete";
/// Change this to rebuild cached parts after a change to this file or to the images.
const LAYOUT_VERSION: &str = "2";

/// Whether [`locate`] would return at once.
pub fn are_ready(checkout: &Path) -> bool {
    directory(&checkout.join("tools")).is_ok_and(|dir| dir.join(COMPLETE).exists())
}

fn directory(tools: &Path) -> Result<PathBuf> {
    Ok(cache_folder()?.join("node").join(key(tools)?))
}

/// Returns the directory of the parts, and creates it if necessary. That blocks for minutes.
pub fn locate(checkout: &Path) -> Result<PathBuf> {
    let tools = checkout.join("tools");
    let dir = directory(&tools)?;
    let cache = dir.parent().context("the cache has no directory")?;
    fs::create_dir_all(cache).with_context(|| format!("cannot create {}", cache.display()))?;
    let lock = File::create(cache.join("lock"))?;
    lock.lock().context("cannot lock the cache of the real node")?;
    if dir.join(COMPLETE).exists() {
        return Ok(dir);
    }
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut step = Progress::Visible
        .step("preparing the real node (first start only; about 10 minutes on 2 cores)");
    step.update("downloading packages");
    let conda_pins = pins(&tools.join("node/conda.lock"))?;
    let mut unpack = Command::new("bash");
    unpack.arg(tools.join("node/unpack.sh")).arg(dir.join("debian"));
    with_retries(|| output(&mut unpack).map(drop))?;
    with_retries(|| conda(&conda_pins, &dir.join("conda")))?;
    for (module, packages) in GO_MODULES {
        step.update(&format!("building tools/{module}"));
        let mut go = Command::new("go");
        go.arg("build").args(COMPILE_FLAGS).args(["-ldflags", "-s -w", "-o"]).arg(dir.join("bin/"));
        go.args(packages).current_dir(tools.join(module));
        // Git refuses a checkout that belongs to another user.
        go.env("GOFLAGS", "-mod=readonly -buildvcs=false").env("GOWORK", "off").env("GOGC", "400");
        with_retries(|| output(&mut go).map(drop))?;
    }
    image::busybox(&dir)?;
    image::postgres(&dir)?;
    fs::write(dir.join(COMPLETE), "")?;
    step.done("prepared the real node");
    Ok(dir)
}

/// Repeats a step that downloads something, because a mirror can fail briefly.
fn with_retries(mut step: impl FnMut() -> Result<()>) -> Result<()> {
    for delay in RETRY_DELAYS {
        let Err(error) = step() else { return Ok(()) };
        Progress::Visible.note(&format!("  {error:#}\n  retrying in {} s", delay.as_secs()));
        std::thread::sleep(delay);
    }
    step()
}

/// Returns a digest of all pins and of the driver's source.
fn key(tools: &Path) -> Result<String> {
    let mut files = vec![tools.join("node/conda.lock"), tools.join("node/debian.lock")];
    for (module, _) in GO_MODULES {
        for entry in fs::read_dir(tools.join(module))? {
            files.push(entry?.path());
        }
    }
    files.sort();
    let mut hash = Sha256::new_with_prefix(LAYOUT_VERSION);
    for file in files {
        hash.update(fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?);
    }
    Ok(hash.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect())
}

/// A package, as its package manager names an exact version, and its SHA-256.
struct Pin {
    package: String,
    sha256: String,
}

fn pins(file: &Path) -> Result<Vec<Pin>> {
    let text =
        fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let lines = text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
    let pin = |line: &str| {
        let (package, sha256) = line.split_once(' ').with_context(|| {
            format!("{}: expected a package and its SHA-256 in {line:?}", file.display())
        })?;
        Ok(Pin { package: package.to_owned(), sha256: sha256.trim().to_owned() })
    };
    lines.map(pin).collect()
}

fn conda(pins: &[Pin], prefix: &Path) -> Result<()> {
    // An earlier attempt may have left a part.
    let _ = fs::remove_dir_all(prefix);
    output(
        conda_create(Path::new("micromamba"), prefix).args(pins.iter().map(|pin| &pin.package)),
    )?;
    for Pin { package, sha256 } in pins {
        let record = prefix.join(format!("conda-meta/{}.json", package.replace('=', "-")));
        let record: Value = serde_json::from_slice(&fs::read(record)?)?;
        ensure!(record["sha256"] == **sha256, "{package} does not match tools/node/conda.lock");
    }
    Ok(())
}
