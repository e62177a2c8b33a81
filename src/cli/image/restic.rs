//! Builds restic from the Go module in `tools/restic`, which pins it and all its dependencies.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

pub const MODULE: &str = "github.com/restic/restic";
pub const GO_MOD: &str = include_str!("../../../tools/restic/go.mod");
pub const GO_SUM: &str = include_str!("../../../tools/restic/go.sum");

pub struct Restic {
    pub program: Vec<u8>,
    pub license: Vec<u8>,
}

/// Returns the name and the version of every Go module that the pins list, restic included.
pub fn modules() -> impl Iterator<Item = (&'static str, &'static str)> {
    GO_MOD.lines().filter_map(|line| {
        let mut words = line.strip_prefix('\t')?.split(' ');
        words.next().zip(words.next())
    })
}

pub fn has_go() -> bool {
    Command::new("go").arg("version").output().is_ok()
}

/// Builds a static program for Linux on this architecture. The result is reproducible.
pub fn build(architecture: &str) -> Result<Restic> {
    let directory = std::env::temp_dir().join(format!("reprieve-restic-{}", std::process::id()));
    fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let built = build_in(&directory, architecture);
    let _ = fs::remove_dir_all(directory);
    built.context("cannot build restic")
}

fn build_in(directory: &Path, architecture: &str) -> Result<Restic> {
    fs::write(directory.join("go.mod"), GO_MOD)?;
    fs::write(directory.join("go.sum"), GO_SUM)?;
    let go = |args: &[&str]| {
        let mut go = Command::new("go");
        go.args(args).current_dir(directory).env("GOFLAGS", "-mod=readonly").env("GOWORK", "off");
        let output =
            go.env("CGO_ENABLED", "0").env("GOOS", "linux").env("GOARCH", architecture).output();
        let output = output.context("cannot run go")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let flags = ["-trimpath", "-gcflags=all=-dwarf=false", "-buildvcs=false", "-ldflags=-s -w"];
    go(&[&["build"], &flags[..], &["-o", "restic", "tool"]].concat())?;
    let source = go(&["list", "-m", "-f", "{{.Dir}}", MODULE])?;
    let (program, license) = (directory.join("restic"), Path::new(&source).join("LICENSE"));
    Ok(Restic { program: fs::read(program)?, license: fs::read(license)? })
}
