//! `reprieve check-files`: writes the test files on a scratch volume, or compares them.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};

pub(super) const SIZES: [usize; 5] = [0, 1, 4096, 100_001, 2 << 20];

/// Arguments of `reprieve check-files`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The root of the volume.
    volume: PathBuf,
    /// Determines the directory and the content of the files.
    #[arg(long)]
    seed: u64,
    /// What to do with the files.
    #[arg(long, value_enum)]
    task: Task,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Task {
    Write,
    Compare,
    /// Keep the volume mounted, as a tenant's workload does.
    Use,
}

pub fn main(args: &Args) -> Result<ExitCode> {
    if args.task == Task::Use {
        std::thread::sleep(std::time::Duration::from_secs(crate::kinds::check::MAX_SECONDS));
        return Ok(ExitCode::SUCCESS);
    }

    let directory = args.volume.join(format!("reprieve-check-{}", args.seed));
    let mut random = fastrand::Rng::with_seed(args.seed);

    for size in SIZES {
        let mut content = vec![0; size];
        random.fill(&mut content);
        let name = format!("{size}-bytes");

        if args.task == Task::Compare {
            let found = fs::read(directory.join(&name))
                .with_context(|| format!("cannot read the file {name}"))?;
            ensure!(found == content, "the file {name} differs from what was written");
        } else {
            write(&directory, &name, &content)
                .with_context(|| format!("cannot write the file {name}"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn write(directory: &Path, name: &str, content: &[u8]) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut file = File::create_new(directory.join(name))?;
    file.write_all(content)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_missing_file_and_one_changed_bit() {
        let volume = tempfile::tempdir().unwrap();
        let run = |task| main(&Args { volume: volume.path().to_owned(), seed: 7, task });
        assert!(run(Task::Compare).unwrap_err().to_string().contains("cannot read"));
        assert_eq!(run(Task::Write).unwrap(), ExitCode::SUCCESS);
        assert_eq!(run(Task::Compare).unwrap(), ExitCode::SUCCESS);

        let file = volume.path().join("reprieve-check-7/100001-bytes");
        let mut content = fs::read(&file).unwrap();
        content[100_000] ^= 1;
        fs::write(file, content).unwrap();
        assert!(run(Task::Compare).unwrap_err().to_string().contains("100001-bytes differs"));
    }
}
