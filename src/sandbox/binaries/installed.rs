//! Finds compatible control plane binaries that are already installed.

use std::ffi::OsString;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use super::program::Program;

/// How long a binary may take to print its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The Kubernetes version in `tools/go.mod`.
const KUBERNETES: (u32, u32) = (1, 37);
/// The oldest Kubernetes version that Reprieve supports.
const OLDEST_KUBERNETES: (u32, u32) = (1, 33);

/// Returns the directory that an environment variable names.
pub(super) fn env_dir(variable: &str) -> Option<PathBuf> {
    let value: OsString = env::var_os(variable).filter(|value| !value.is_empty())?;
    Some(std::path::absolute(&value).unwrap_or_else(|_| value.into()))
}

/// Returns every file with this name in PATH.
pub(in crate::sandbox) fn in_path(name: &str) -> impl Iterator<Item = PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let files: Vec<PathBuf> = env::split_paths(&path).map(|folder| folder.join(name)).collect();
    files.into_iter().filter(|file| file.is_file())
}

/// Finds a compatible binary in `KUBEBUILDER_ASSETS` or PATH.
pub(super) fn find(program: Program) -> Option<PathBuf> {
    candidates(program).find(|file| is_compatible(program, file))
}

fn candidates(program: Program) -> impl Iterator<Item = PathBuf> {
    let assets = env_dir("KUBEBUILDER_ASSETS").map(|folder| folder.join(program.name()));
    assets.filter(|file| file.is_file()).into_iter().chain(in_path(program.name()))
}

/// Finds the Kubernetes servers in one supported version, and a kubectl for them if there is one.
pub(super) fn supported_kubernetes() -> Option<Vec<(Program, PathBuf)>> {
    let versions =
        candidates(Program::ApiServer).filter_map(|file| version_of(Program::ApiServer, &file));
    versions.filter(|found| (OLDEST_KUBERNETES..=KUBERNETES).contains(found)).find_map(
        |(major, minor)| {
            let within = |program: Program, skew: u32| {
                let fits = |found: (u32, u32)| found.0 == major && found.1.abs_diff(minor) <= skew;
                Some((
                    program,
                    candidates(program).find(|file| version_of(program, file).is_some_and(fits))?,
                ))
            };
            let mut all: Vec<_> =
                Program::SERVERS.into_iter().map(|it| within(it, 0)).collect::<Option<_>>()?;
            all.extend(within(Program::Kubectl, 1));
            Some(all)
        },
    )
}

/// Copies a compatible binary, so that updates of the original do not affect the sandbox. The copy
/// is checked again, because a wrapper that depends on its own path breaks when it is moved.
pub(super) fn copy(program: Program, to: &Path) -> Option<PathBuf> {
    let from = find(program)?;
    if fs::copy(&from, to).is_ok() && is_compatible(program, to) {
        return Some(from);
    }
    let _ = fs::remove_file(to);
    None
}

fn is_compatible(program: Program, file: &Path) -> bool {
    version_of(program, file).is_some_and(|version| is_compatible_version(program, version))
}

fn version_of(program: Program, file: &Path) -> Option<(u32, u32)> {
    let args: &[&str] = match program {
        Program::Kubectl => &["version", "--client"],
        _ => &["--version"],
    };
    version(file, args)
}

fn is_compatible_version(program: Program, version: (u32, u32)) -> bool {
    match program {
        Program::ApiServer | Program::ControllerManager | Program::Scheduler => {
            version == KUBERNETES
        }
        // kubectl supports a skew of one minor version.
        Program::Kubectl => version.0 == KUBERNETES.0 && version.1.abs_diff(KUBERNETES.1) <= 1,
        Program::Etcd => version.0 == 3 && version.1 >= 6,
        Program::Kwok => version == (0, 8),
    }
}

/// Runs a binary and returns the major and minor version that it prints.
pub(super) fn version(program: &Path, args: &[&str]) -> Option<(u32, u32)> {
    let mut child = Command::new(program)
        .args(args)
        .current_dir("/")
        .env("GOTOOLCHAIN", "local")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let deadline = Instant::now() + VERSION_TIMEOUT;
    while child.try_wait().ok()?.is_none() {
        if Instant::now() > deadline {
            let _ = child.kill();
            let _ = child.wait();
            return None;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    // Do not read to the end, because a leftover child process could keep the pipe open.
    let mut text = [0; 4096];
    let length = child.stdout.take()?.read(&mut text).ok()?;
    parse(&String::from_utf8_lossy(&text[..length]))
}

/// Parses the first version in the text, such as `v1.37.2`, `go1.26.0` or `3.6.4`.
pub(super) fn parse(text: &str) -> Option<(u32, u32)> {
    text.split_whitespace().find_map(|word| {
        let word = word.trim_start_matches("go").trim_start_matches('v');
        let mut parts = word.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        match (parts.next(), parts.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Some((major, minor)),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_version_output_of_each_binary() {
        for (text, version) in [
            ("Kubernetes v1.37.2\n", Some((1, 37))),
            ("Client Version: v1.36.0-rc.1\nKustomize Version: v5.8.1\n", Some((1, 36))),
            ("etcd Version: 3.6.4\nGit SHA: 5400cdc\n", Some((3, 6))),
            ("kwok version v0.8.0 go1.26.1 (linux/amd64)\n", Some((0, 8))),
            ("go version go1.26.8 linux/amd64\n", Some((1, 26))),
            ("go version devel go1.27-0a1b2c Mon linux/amd64\n", Some((1, 27))),
            ("error: unknown flag: --version\n", None),
            ("", None),
        ] {
            assert_eq!(parse(text), version, "{text}");
        }
    }

    #[test]
    fn accepts_only_compatible_versions() {
        for (program, version, fits) in [
            (Program::Kubectl, (1, 32), false),
            (Program::Kubectl, (1, 36), true),
            (Program::Kubectl, (1, 38), true),
            (Program::Kubectl, (1, 39), false),
            (Program::ApiServer, (1, 37), true),
            (Program::ApiServer, (1, 36), false),
            (Program::Etcd, (3, 5), false),
            (Program::Etcd, (3, 7), true),
        ] {
            assert_eq!(is_compatible_version(program, version), fits, "{program:?} {version:?}");
        }
    }
}
