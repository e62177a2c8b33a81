//! Gets a prebuilt Kubernetes of any supported version: from the machine, or from conda-forge. This saves
//! most of the first build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use super::installed;
use super::program::Program;
use crate::sandbox::process::output;
use crate::sandbox::progress::Progress;

const CONDA_COMMANDS: [&str; 3] = ["micromamba", "mamba", "conda"];
const CONDA_PACKAGES: [&str; 2] = ["kubernetes-server=1.34", "kubernetes-client=1.34"];

pub(super) enum Prebuilt {
    Installed(Vec<(Program, PathBuf)>),
    /// The command that can download it.
    Conda(PathBuf),
}

impl Prebuilt {
    pub fn find() -> Option<Self> {
        let conda = || CONDA_COMMANDS.into_iter().flat_map(installed::in_path).next();
        installed::supported_kubernetes().map(Self::Installed).or_else(|| conda().map(Self::Conda))
    }

    /// Copies the binaries into this directory.
    pub fn copy_to(&self, folder: &Path) -> Result<()> {
        let copy = |program: Program, from: &Path| {
            let copied = fs::copy(from, folder.join(program.name()));
            copied.map(drop).with_context(|| format!("cannot copy {}", from.display()))
        };
        match self {
            Self::Installed(programs) => programs.iter().try_for_each(|(program, from)| {
                Progress::Visible.note(&format!("  using the installed {}", from.display()));
                copy(*program, from)
            }),
            Self::Conda(command) => {
                let step = Progress::Visible
                    .step("downloading Kubernetes from conda-forge (first start only)");
                let prefix = folder.join("conda");
                output(conda_create(command, &prefix).args(CONDA_PACKAGES))?;
                for program in Program::SERVERS.into_iter().chain([Program::Kubectl]) {
                    copy(program, &prefix.join("bin").join(program.name()))?;
                }
                fs::remove_dir_all(prefix)?;
                step.done("downloaded Kubernetes");
                Ok(())
            }
        }
    }
}

/// Returns the command that creates an environment from conda-forge. The packages must follow.
pub(in crate::sandbox) fn conda_create(conda: &Path, prefix: &Path) -> Command {
    let mut create = Command::new(conda);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(prefix);
    create
}
