//! Builds the test binaries, and lists their tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::history::History;
use crate::parts::{self, Part};
use crate::queue::Job;
use crate::tools;

pub const END_TO_END: &str = "e2e";

pub struct Test {
    pub name: String,
    pub part: Part,
    binary: Binary,
}

/// Cargo's message about a binary that it has built.
#[derive(Clone, Deserialize)]
struct Binary {
    executable: PathBuf,
    target: Target,
    profile: Profile,
}

#[derive(Clone, Deserialize)]
struct Target {
    name: String,
}

#[derive(Clone, Deserialize)]
struct Profile {
    test: bool,
}

/// A line of a test binary's list.
#[derive(Deserialize)]
struct Listed {
    name: String,
    ignore: bool,
    ignore_message: String,
}

pub fn tests(targets: &[&str]) -> Result<Vec<Test>> {
    let mut build = tools::cargo(Path::new(env!("CARGO_MANIFEST_DIR")));
    build.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(targets);

    let mut tests = vec![];
    for binary in messages::<Binary>(&mut build)?.into_iter().filter(|it| it.profile.test) {
        // Stable Rust lists the reasons of ignored tests only with this variable.
        let mut list = Command::new(&binary.executable);
        list.args(["-Zunstable-options", "--list", "--format=json"]).env("RUSTC_BOOTSTRAP", "1");

        for Listed { name, ignore, ignore_message } in messages(&mut list)? {
            let part = match ignore_message.strip_prefix("cargo test-all ") {
                Some(part) => part,
                None if ignore => continue,
                None => parts::STANDARD,
            };
            let part = parts::find(part).with_context(|| {
                format!("the test {name} names the unknown part {part}; see tests/runner/parts.rs")
            })?;
            tests.push(Test { name, part, binary: binary.clone() });
        }
    }
    Ok(tests)
}

/// Returns those JSON lines of a command's output that have the form of `T`.
fn messages<T: DeserializeOwned>(command: &mut Command) -> Result<Vec<T>> {
    let program = command.get_program().display().to_string();
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} has failed with {}", output.status);

    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// Gives each test its own job, except that the quick tests of one binary share a job.
pub fn jobs(tests: Vec<Test>, history: &History) -> Vec<Job> {
    let mut jobs: Vec<Job> = vec![];
    for Test { name, part, binary } in tests {
        let label = match binary.target.name.as_str() {
            END_TO_END => name.clone(),
            target if part.is_standard() => format!("{target}::*"),
            target => format!("{target}::{name}"),
        };

        match jobs.iter_mut().find(|it| it.name == label && it.binary == binary.executable) {
            Some(shared) => shared.tests.push(name),
            None => jobs.push(Job {
                last: history.read(&label),
                real_nodes: parts::real_nodes(&label),
                name: label,
                part,
                binary: binary.executable,
                tests: vec![name],
            }),
        }
    }
    jobs
}
