//! `reprieve move`: the program in a mover's Pod. It runs restic, checks the result independently, and
//! writes a [`Report`] as the Pod's termination message.
//!
//! restic gets its repository, password and ticket from the environment.

mod fill;
mod inventory;
mod progress;
pub(super) mod restic;
mod resume;
mod search;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::{Value, json};

use self::inventory::{Inventory, Mount};
use self::restic::{Restic, VOLUME, beside_this_program, permanent, unreadable};
use super::gateway::request::is_id;
use super::report::{Cause, EXIT_PERMANENT, Failure, Report};
use crate::kinds::CopyContent;

/// A regular check reads one of at most this many parts of the earlier data.
pub const PARTS: u32 = 30;
/// A new clone of a cloud disk fetches each block at its first read, so reads mostly wait.
const READ_CONCURRENCY: &str = "--read-concurrency=4";

/// Arguments of `reprieve move`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    task: Task,
    /// The directory that contains the volume, as `data`.
    #[arg(long, global = true, value_name = "PATH", default_value = "/")]
    root: PathBuf,
    /// The restic program. Default: restic beside this program.
    #[arg(long, global = true, value_name = "PATH")]
    restic: Option<PathBuf>,
    /// The CSI driver of the volume. The entries that its storage system adds to a volume are ignored.
    #[arg(long, global = true, value_name = "NAME")]
    driver: Option<String>,
    /// The file for the result.
    #[arg(long, global = true, value_name = "PATH", default_value = "/dev/termination-log")]
    report: PathBuf,
}

#[derive(Debug, clap::Subcommand)]
enum Task {
    /// Copy the volume to the repository, and check the copy.
    Backup(BackupArgs),
    /// Fill an empty volume from a restic snapshot, and check it.
    Restore(fill::Args),
    /// Remove the files of an unfinished restore that had this token, and no others.
    Clear { token: String },
    /// Check that the volume can be read.
    Mount {
        /// Fail if it is empty.
        #[arg(long)]
        expect_files: bool,
    },
    /// Read all data in the repository.
    Check,
    /// Find the dump with this tag, and read all of it back.
    CheckDump { tag: String, name: String },
    /// Write the dump in a restic snapshot to a directory.
    FetchDump { id: String, name: String, directory: PathBuf },
    /// List or find files in copies, as this file describes.
    Search { file: PathBuf },
    /// Copy restic to a directory, for a hook that writes a dump.
    Install { directory: PathBuf },
}

#[derive(Clone, Debug, clap::Args)]
struct BackupArgs {
    /// Fail after this long without progress.
    #[arg(long, value_name = "SECONDS", default_value_t = u32::MAX, hide_default_value = true)]
    stall_seconds: u32,
    /// Skip the files that have not changed since this restic snapshot.
    #[arg(long, value_name = "ID")]
    parent: Option<String>,
    /// Read only this part of the stored data again, from 1 to --parts. Default: all of it.
    #[arg(long, value_name = "NUMBER")]
    part: Option<u32>,
    /// The number of parts.
    #[arg(long, value_name = "NUMBER", default_value_t = PARTS)]
    parts: u32,
    /// Accept that the volume changes while it is read.
    #[arg(long)]
    live: bool,
    /// Reuse the data that an interrupted copy has uploaded.
    #[arg(long)]
    resume: bool,
}

pub fn main(args: &Args) -> ExitCode {
    let program = args.restic.clone().unwrap_or_else(beside_this_program);
    let is_live = matches!(args.task, Task::Backup(BackupArgs { live: true, .. }));
    let restic =
        Restic { program, directory: args.root.clone(), is_live, environment: Default::default() };
    let volume = args.root.join(VOLUME);
    let mount = Mount::new(&volume, args.driver.as_deref().unwrap_or_default());
    let result = match &args.task {
        Task::Backup(own) => {
            let (own, volume, driver) =
                (own.clone(), volume.clone(), args.driver.clone().unwrap_or_default());
            progress::unless_stalled(own.stall_seconds, move || {
                back_up(&restic, Mount::new(&volume, &driver), &own)
            })
        }
        Task::Restore(args) => fill::run(&restic, mount, args),
        Task::Clear { token } => fill::clear(mount, token),
        Task::Mount { expect_files } => check_mount(mount.with_server_snapshots(), *expect_files),
        Task::Check => check_all(&restic),
        Task::CheckDump { tag, name } => check_dump(&restic, tag, name),
        Task::FetchDump { id, name, directory } => fetch_dump(&restic, id, name, directory),
        Task::Search { file } => search::run(&restic, file),
        Task::Install { directory } => install(&restic.program, directory),
    };
    let report = result.unwrap_or_else(Report::Failed);
    let text = json!(report).to_string();
    eprintln!("{text}");
    if let Err(error) = fs::write(&args.report, text) {
        eprintln!("cannot write {}: {error}", args.report.display());
        return ExitCode::FAILURE;
    }
    match report {
        Report::Failed(Failure { cause: Cause::Transient, .. }) => ExitCode::FAILURE,
        Report::Failed(_) => ExitCode::from(EXIT_PERMANENT),
        Report::Copied(_) | Report::Salvaged(_) | Report::Done => ExitCode::SUCCESS,
    }
}

fn back_up(restic: &Restic, mount: Mount<'_>, args: &BackupArgs) -> Result<Report, Failure> {
    let BackupArgs { parent, part, parts, live, resume, .. } = args;
    if *resume {
        resume::adopt_packs(restic)?;
    }
    if *live {
        // A write through a memory map moves a file's change time only if its page was clean.
        let flush =
            || rustix::fs::syncfs(fs::File::open(mount.root)?).map_err(std::io::Error::from);
        flush().map_err(|error| unreadable(&error))?;
    }
    let inventory = || Inventory::of(mount);
    let before = match inventory() {
        // A file can vanish while it is listed.
        Err(error) if !live => return Err(unreadable(&error)),
        found => found.ok(),
    };
    // Name the parent, because restic would otherwise trust a snapshot that a dump hook has added.
    let parent = parent.as_ref().map_or("--force".to_owned(), |id| format!("--parent={id}"));
    let options = ["backup", "--no-scan", "--host=reprieve", READ_CONCURRENCY, &parent, VOLUME]
        .map(str::to_owned);
    // restic matches a pattern against the absolute path.
    let root = mount.root.canonicalize().map_err(|error| unreadable(&error))?;
    let excludes =
        mount.system.iter().map(|name| format!("--exclude={}", root.join(name).display()));
    let printed = restic.run(&options.into_iter().chain(excludes).collect::<Vec<_>>())?;
    let summary = printed.iter().rfind(|it| it["message_type"] == "summary");
    let mut content = content_of(summary.map(|it| (&it["snapshot_id"], it)))?;
    // The check mostly waits for the store, so both can run at once.
    let (checked, after) = std::thread::scope(|threads| {
        let after = threads.spawn(inventory);
        (
            check(restic, &content.id, part.map(|part| (part, *parts))),
            after.join().expect("listing files does not panic"),
        )
    });
    checked?;
    match before.filter(|it| after.is_ok_and(|after| after == *it)) {
        Some(all) if content.files != all.files => {
            let (copied, all) = (content.files, all.files);
            return Err(permanent(format!(
                "restic copied {copied} files, but the volume has {all}"
            )));
        }
        Some(all) => content.inventory = Some(all.digest()),
        None if *live => {}
        None => {
            let why =
                "the volume was written to while it was being read; stop the Pods that use it";
            return Err(Failure::new(Cause::Transient, why));
        }
    }
    Ok(Report::Copied(content))
}

/// Reads the ID and the summary of a restic snapshot.
fn content_of(snapshot: Option<(&Value, &Value)>) -> Result<CopyContent, Failure> {
    let content = || {
        let (id, summary) = snapshot?;
        Some(CopyContent {
            id: id.as_str().filter(|id| is_id(id))?.to_owned(),
            bytes: summary["total_bytes_processed"].as_i64()?,
            files: summary["total_files_processed"].as_i64()?,
            uploaded_bytes: summary["data_added_packed"].as_i64().unwrap_or_default(),
            inventory: None,
        })
    };
    content().ok_or_else(|| permanent("restic did not write a snapshot"))
}

/// Checks that the store has everything that a snapshot refers to, and reads all of it or one part.
/// restic does not use the cache of the backup for this.
fn check(restic: &Restic, id: &str, part: Option<(u32, u32)>) -> Result<(), Failure> {
    let subset = |(part, parts)| format!("--read-data-subset={part}/{parts}");
    let read = part.map_or("--read-data".to_owned(), subset);
    restic.run(&["check", "--no-lock", &read, id]).map(drop)
}

/// Some drivers create a directory that is missing, so an empty volume can be a lost one.
fn check_mount(mount: Mount<'_>, expects_files: bool) -> Result<Report, Failure> {
    let mut entries = fs::read_dir(mount.root).map_err(|error| unreadable(&error))?.flatten();
    if expects_files && entries.all(|entry| mount.starts_with(&entry.path())) {
        return Err(Failure::new(Cause::Empty, "it is empty, although the backup has files"));
    }
    Ok(Report::Done)
}

/// Reads the whole repository.
fn check_all(restic: &Restic) -> Result<Report, Failure> {
    restic.run(&["check", "--no-lock", "--read-data"]).map(|_| Report::Done)
}

/// A tenant's Pod wrote the dump, so only what the repository contains counts.
fn check_dump(restic: &Restic, tag: &str, name: &str) -> Result<Report, Failure> {
    let printed = restic.run(&["snapshots", "--no-lock", "--tag", tag])?;
    let newest = printed.last().and_then(Value::as_array).and_then(|all| all.last());
    let content = content_of(newest.map(|it| (&it["id"], &it["summary"])))?;
    check(restic, &content.id, None)?;
    let path = format!("/{name}");
    let listed = restic.run(&["ls", "--no-lock", &content.id, &path])?;
    let file = listed.iter().find(|it| it["path"] == *path && it["type"] == "file");
    let bytes = file.and_then(|it| it["size"].as_i64()).filter(|bytes| *bytes > 0);
    let bytes = bytes.ok_or_else(|| permanent("the dump is empty"))?;
    Ok(Report::Copied(CopyContent { bytes, files: 1, ..content }))
}

fn fetch_dump(restic: &Restic, id: &str, name: &str, directory: &Path) -> Result<Report, Failure> {
    let file = directory.join(name);
    let (target, path) = (format!("--target={}", file.display()), format!("/{name}"));
    restic.run(&["dump", "--no-lock", "--no-cache", &target, id, &path])?;
    share(&file, 0o644)
}

fn install(restic: &Path, directory: &Path) -> Result<Report, Failure> {
    let copy = directory.join("restic");
    fs::copy(restic, &copy).map_err(|error| permanent(format!("cannot copy restic: {error}")))?;
    share(&copy, 0o755)
}

/// Opens a file to the other containers of the Pod, which may run as other users.
fn share(file: &Path, mode: u32) -> Result<Report, Failure> {
    let changed = fs::set_permissions(file, fs::Permissions::from_mode(mode));
    changed.map(|()| Report::Done).map_err(|error| permanent(error.to_string()))
}
