//! Fills a volume from a restic snapshot. It writes only to a volume that is empty, or that an earlier
//! attempt of the same transfer has begun to fill.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

// Movers run only on Linux, but the kubectl plugin is also built for other systems.
#[cfg(not(target_os = "linux"))]
use rustix::fs::fsync as syncfs;
#[cfg(target_os = "linux")]
use rustix::fs::syncfs;

use super::inventory::{Inventory, Mount, SERVER_SNAPSHOTS, SYSTEM_ENTRIES, walk};
use super::restic::{Restic, VOLUME, WRONG_VOLUME, literal, permanent, unreadable};
use crate::data::report::{Cause, Failure, LOST_FILES, LostFiles, Report};
use crate::kinds::format::quoted;

const MARKER: &str = ".reprieve-restore-";
/// The content of the marker if a directory `.snapshot` can only be from the copy.
const NO_SERVER_SNAPSHOTS: &str = "the volume had no directory .snapshot\n";
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// A termination message has 4096 bytes, and escaping can multiply the length of a name.
const MAX_NAMES_BYTES: usize = 1500;

#[derive(Debug, clap::Args)]
pub struct Args {
    id: String,
    /// The digest that the files of the volume must have.
    #[arg(long, value_name = "DIGEST")]
    inventory: Option<String>,
    /// Identifies the attempts that may continue each other's work. Default: the ID.
    #[arg(long, value_name = "NAME")]
    token: Option<String>,
    /// Restore only this file or directory, relative to the root of the volume. Can be repeated.
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// If the repository is damaged, keep the intact files and list the others.
    #[arg(long)]
    salvage: bool,
    /// The number of files in the copy, from which the lost ones are counted.
    #[arg(long, value_name = "NUMBER")]
    files: Option<i64>,
}

pub fn run(restic: &Restic, mount: Mount<'_>, args: &Args) -> Result<Report, Failure> {
    let volume = mount.root;
    let paths = args.path.iter().map(|path| relative(path)).collect::<Result<Vec<_>, _>>()?;
    flushing(volume, || {
        let marker =
            occupy(mount.with_server_snapshots(), args.token.as_ref().unwrap_or(&args.id))?;
        if !volume.join(SERVER_SNAPSHOTS).exists() {
            fs::write(&marker, NO_SERVER_SNAPSHOTS).map_err(unwritable)?;
        }
        let mount = before_fill(mount, &marker);

        let filled = fill(restic, mount, args, &paths, &marker);
        // No attempt follows, and the next Restore needs the volume as empty as it was.
        if filled.as_ref().is_err_and(|failure| failure.cause != Cause::Transient) {
            let _ = empty(mount, &marker);
        }
        filled.map_err(|failure| Failure { was_empty: true, ..failure })
    })
    .map_err(|failure| Failure { is_clean: matches!(has_marker(volume), Ok(false)), ..failure })
}

/// Empties a volume that has the marker of this token. Fails if it has another one.
pub fn clear(mount: Mount<'_>, token: &str) -> Result<Report, Failure> {
    let volume = mount.root;
    let marker = volume.join(format!("{MARKER}{token}"));
    if marker.symlink_metadata().is_ok() {
        flushing(volume, || empty(before_fill(mount, &marker), &marker).map_err(unwritable))?;
    }
    match has_marker(volume).map_err(|error| unreadable(&error))? {
        true => Err(Failure::new(Cause::Occupied, "the files are from another restore")),
        false => Ok(Report::Done),
    }
}

/// Returns the mount with the system entries that it had before the first attempt.
fn before_fill<'a>(mount: Mount<'a>, marker: &Path) -> Mount<'a> {
    let had_none = fs::read_to_string(marker).is_ok_and(|text| text == NO_SERVER_SNAPSHOTS);
    if had_none { mount } else { mount.with_server_snapshots() }
}

/// Whether the digest of the copy covers a directory `.snapshot` that was left out. restic has verified the other files,
/// so this checks only that the server has accepted the owners, on the entries in the root.
fn differs_by_server_snapshots(
    restic: &Restic,
    mount: Mount<'_>,
    id: &str,
) -> Result<bool, Failure> {
    let list = |path: &str| restic.run(&["ls", "--no-lock", id, path]);
    let left_out = format!("/{VOLUME}/{SERVER_SNAPSHOTS}");
    if !mount.system.contains(&SERVER_SNAPSHOTS)
        || !list(&left_out)?.iter().any(|node| node["path"].is_string())
    {
        return Ok(false);
    }

    let has_other_owner = |node: &serde_json::Value| {
        let path = node["path"].as_str().filter(|path| *path != left_out);
        let path = path.map(|path| restic.directory.join(path.trim_start_matches('/')));
        let found = path.and_then(|path| path.symlink_metadata().ok());
        found.is_some_and(|file| node["uid"] != file.uid() || node["gid"] != file.gid())
    };
    Ok(!list(&format!("/{VOLUME}"))?.iter().any(has_other_owner))
}

fn has_marker(volume: &Path) -> io::Result<bool> {
    fs::read_dir(volume)?.try_fold(false, |found, entry| {
        Ok(found || entry?.file_name().to_string_lossy().starts_with(MARKER))
    })
}

fn fill(
    restic: &Restic,
    mount: Mount<'_>,
    args: &Args,
    paths: &[String],
    marker: &Path,
) -> Result<Report, Failure> {
    let volume = mount.root;
    let lost = restore(restic, mount, args, paths)?;
    let is_missing = |path: &&String| {
        volume.join(path).symlink_metadata().is_err()
            && !lost.iter().any(|it| Path::new(path).starts_with(it))
    };
    if let Some(path) = paths.iter().find(is_missing) {
        return Err(permanent(format!("the copy has no file or directory {}", quoted(path, 200))));
    }
    // restic ignores a failed `chown` unless it is root.
    if let Some(expected) = args.inventory.as_ref().filter(|_| paths.is_empty() && lost.is_empty())
        && Inventory::without(mount, Some(marker)).map_err(|error| unreadable(&error))?.digest()
            != *expected
        && !differs_by_server_snapshots(restic, mount, &args.id)?
    {
        return Err(permanent(WRONG_VOLUME));
    }
    // restic names a damaged directory once, however many files it had.
    let missing = match args.files.filter(|_| paths.is_empty() && !lost.is_empty()) {
        Some(files) => Some(
            files
                - Inventory::without(mount, Some(marker))
                    .map_err(|error| unreadable(&error))?
                    .files,
        ),
        None => None,
    };
    let mut lost = list_lost(volume, &lost).map_err(unwritable)?;
    lost.count = missing.filter(|it| *it > 0).unwrap_or(lost.count);
    vacate(volume, marker).map_err(unwritable)?;
    Ok(if args.salvage { Report::Salvaged(lost) } else { Report::Done })
}

/// Removes what this transfer has written. The marker goes last, because it proves that the rest is ours.
fn empty(mount: Mount<'_>, marker: &Path) -> io::Result<()> {
    let volume = mount.root;
    marker.symlink_metadata()?;
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        match entry.path() {
            path if path == marker || mount.starts_with(&path) => {}
            path if entry.file_type()?.is_dir() => fs::remove_dir_all(path)?,
            path => fs::remove_file(path)?,
        }
    }
    fs::remove_file(marker)
}

fn unwritable(error: io::Error) -> Failure {
    permanent(format!("cannot write to the volume: {}", error.kind()))
}

fn relative(path: &str) -> Result<String, Failure> {
    let steps = crate::data::search::steps(path);
    if steps.is_empty() || steps.contains(&"..") {
        let why =
            "must name a file or directory below the root of the volume, such as uploads/2026";
        return Err(permanent(format!("the path {} {why}", quoted(path, 200))));
    }
    Ok(steps.join("/"))
}

/// Claims the volume with a marker file, and returns its path. The second look finds another mover that
/// was given the same directory at the same time.
fn occupy(mount: Mount<'_>, token: &str) -> Result<PathBuf, Failure> {
    let volume = mount.root;
    let marker = volume.join(format!("{MARKER}{token}"));
    if marker.symlink_metadata().is_ok() {
        return Ok(marker);
    }
    let is_empty = || {
        let is_own = |path: PathBuf| path == marker || mount.starts_with(&path);
        let mut entries = fs::read_dir(volume).map_err(|error| unreadable(&error))?;
        Ok(entries.all(|entry| entry.is_ok_and(|entry| is_own(entry.path()))))
    };
    if is_empty()? {
        File::create_new(&marker).map_err(unwritable)?;
        if is_empty()? {
            return Ok(marker);
        }
        fs::remove_file(&marker).map_err(unwritable)?;
    }
    let advice = match has_marker(volume).unwrap_or_default() {
        true => "; it has the files of an unfinished restore, so check them and empty it",
        false => "",
    };
    // The names of a tenant's files stay out of the report.
    let known = SYSTEM_ENTRIES.iter().flat_map(|it| it.1).filter(|it| !mount.system.contains(it));
    let known: Vec<&str> =
        known.filter(|it| volume.join(it).symlink_metadata().is_ok()).copied().collect();
    let mut why = format!("the volume is not empty, so nothing was written to it{advice}");
    if !known.is_empty() {
        why += &format!("; it has {}, which its driver is not known to create", known.join(", "));
    }
    Err(Failure::new(Cause::Occupied, why))
}

/// Removes the marker, and keeps the time that restic has given to the volume's root.
fn vacate(volume: &Path, marker: &Path) -> io::Result<()> {
    let modified = fs::metadata(volume)?.modified()?;
    fs::remove_file(marker)?;
    File::open(volume)?.set_modified(modified)
}

/// Runs restic. Returns what was left out because it is damaged, relative to the volume.
fn restore(
    restic: &Restic,
    mount: Mount<'_>,
    args: &Args,
    paths: &[String],
) -> Result<BTreeSet<String>, Failure> {
    let options = [
        "restore",
        "--no-lock",
        "--sparse",
        "--verify",
        "--target=.",
        &args.id,
        "--include-xattr=user.*",
        "--include-xattr=system.posix_acl_*",
        "--include-xattr=security.capability",
    ];
    let include = |path: &String| format!("--include=/{VOLUME}/{}", literal(path));
    let is_system =
        |path: &&String| mount.system.iter().any(|name| Path::new(path).starts_with(name));
    if let Some(path) = paths.iter().find(is_system) {
        let why = "belongs to the storage system on this volume; choose another StorageClass";
        return Err(permanent(format!("the path {} {why}", quoted(path, 200))));
    }

    // restic accepts only one of these two options.
    let mut options = Vec::from(options.map(str::to_owned));
    options.extend(paths.iter().map(include));
    if paths.is_empty() && mount.system.contains(&SERVER_SNAPSHOTS) {
        options.push(format!("--exclude=/{VOLUME}/{SERVER_SNAPSHOTS}"));
    }

    let (failure, failed) = match restic.run_and_list(&options) {
        (Ok(_), _) => return Ok(BTreeSet::new()),
        (Err(failure), failed) => (failure, failed),
    };
    let prefix = format!("/{VOLUME}/");
    let below = failed.iter().map(|path| path.strip_prefix(&prefix).map(str::to_owned));
    // Without a list of the damaged files, or without the root directory, nothing can be trusted.
    match below.collect::<Option<BTreeSet<String>>>() {
        Some(lost) if args.salvage && failure.cause == Cause::Damage && !lost.is_empty() => {
            remove_damaged(mount, lost).map_err(unwritable)
        }
        _ => Err(failure),
    }
}

/// Removes the files that restic has written only in part, and their other hard links. Returns their
/// names together with the `reported` ones.
fn remove_damaged(
    mount: Mount<'_>,
    mut reported: BTreeSet<String>,
) -> io::Result<BTreeSet<String>> {
    let name =
        |path: &Path| path.strip_prefix(mount.root).unwrap_or(path).to_string_lossy().into_owned();
    // Go and Rust replace invalid UTF-8 with different numbers of characters.
    let comparable = |name: &str| name.replace(char::REPLACEMENT_CHARACTER, "");
    let names: HashSet<String> = reported.iter().map(|name| comparable(name)).collect();
    let (mut damaged, mut files) = (HashSet::new(), vec![]);
    walk(mount, |path, metadata| {
        if metadata.is_file() && names.contains(&comparable(&name(path))) {
            damaged.insert(metadata.ino());
        }
        Ok(())
    })?;
    walk(mount, |path, metadata| {
        files.extend(
            (metadata.is_file() && damaged.contains(&metadata.ino())).then(|| path.to_owned()),
        );
        Ok(())
    })?;
    for path in files {
        fs::remove_file(&path)?;
        if !names.contains(&comparable(&name(&path))) {
            reported.insert(name(&path));
        }
    }
    Ok(reported)
}

/// Writes the names of the lost files to the volume, and returns the first ones.
fn list_lost(volume: &Path, lost: &BTreeSet<String>) -> io::Result<LostFiles> {
    let lines = lost.iter().map(|name| {
        let escaped =
            |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
        name.chars().map(escaped).collect::<String>()
    });
    if !lost.is_empty() {
        // The copy may have a file or a link of this name, from an earlier restore.
        let path = volume.join(LOST_FILES);
        let is_file = path.symlink_metadata().is_ok_and(|it| it.is_file());
        let earlier = if is_file { fs::read(&path)? } else { vec![] };
        let _ = fs::remove_file(&path);
        let list: String = lines.clone().map(|name| name + "\n").collect();
        fs::write(path, [&earlier, list.as_bytes()].concat())?;
    }
    let mut length = 0;
    let first = lines.take_while(|name| {
        length += name.len() + 4;
        length <= MAX_NAMES_BYTES
    });
    Ok(LostFiles { count: lost.len() as i64, first: first.collect() })
}

/// Runs `write`, and returns when its files are on the disk. Flushing starts meanwhile, so that little is
/// left at the end.
fn flushing<T>(volume: &Path, write: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    // One descriptor sees every write error since it was opened.
    let volume =
        fs::create_dir_all(volume).and_then(|()| File::open(volume)).map_err(unwritable)?;
    let (writing, end) = mpsc::channel::<()>();
    std::thread::scope(|threads| {
        let flusher = threads.spawn(move || {
            while end.recv_timeout(FLUSH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                syncfs(&volume)?;
            }
            syncfs(&volume)
        });
        let written = write();
        drop(writing);
        let flushed = flusher.join().expect("flushing does not panic");
        written.and_then(|value| flushed.map(|()| value).map_err(|error| unwritable(error.into())))
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[test]
    fn takes_only_an_empty_volume_or_its_own() {
        let volume = tempfile::tempdir().unwrap();
        let volume = volume.path();
        let mount = Mount::new(volume, "");
        fs::create_dir(volume.join("lost+found")).unwrap();
        let marker = occupy(mount, "one").unwrap();
        assert_eq!(occupy(mount, "other").unwrap_err().cause, Cause::Occupied);
        fs::write(volume.join("file"), "").unwrap();
        assert_eq!(occupy(mount, "one").unwrap(), marker);
        vacate(volume, &marker).unwrap();
        assert_eq!(occupy(mount, "one").unwrap_err().cause, Cause::Occupied);
        assert!(empty(mount, &marker).is_err(), "the files are no longer the mover's");
        assert_eq!(fs::read_dir(volume).unwrap().count(), 2);
    }

    #[test]
    fn a_failed_fill_leaves_the_volume_empty_and_follows_no_link() {
        let (volume, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (volume, other) = (volume.path(), other.path());
        let mount = Mount::new(volume, "");
        fs::write(other.join("file"), "").unwrap();
        let marker = occupy(mount, "one").unwrap();
        fs::create_dir_all(volume.join("a/b")).unwrap();
        std::os::unix::fs::symlink(other, volume.join("link")).unwrap();
        assert!(occupy(mount, "two").unwrap_err().message.contains("unfinished restore"));
        assert!(clear(mount, "two").is_err() && marker.exists());
        clear(mount, "one").unwrap();
        clear(Mount::new(other, ""), "one").unwrap();
        assert!(occupy(mount, "two").is_ok() && other.join("file").exists());
    }

    #[test]
    fn removes_a_damaged_file_under_each_of_its_names() {
        let volume = tempfile::tempdir().unwrap();
        let at = |name: &[u8]| volume.path().join(OsStr::from_bytes(name));
        for name in [&b"intact"[..], b"bad\xe2\x82", b"line\nbreak"] {
            fs::write(at(name), "").unwrap();
        }
        fs::hard_link(at(b"line\nbreak"), at(b"link")).unwrap();
        let reported = ["bad\u{fffd}\u{fffd}", "line\nbreak"].map(str::to_owned).into();
        let lost = list_lost(
            volume.path(),
            &remove_damaged(Mount::new(volume.path(), ""), reported).unwrap(),
        )
        .unwrap();
        assert_eq!(lost.first, ["bad\u{fffd}\u{fffd}", "line\\nbreak", "link"]);
        assert_eq!(fs::read_to_string(at(LOST_FILES.as_bytes())).unwrap().lines().count(), 3);
        assert!(fs::read_dir(volume.path()).unwrap().count() == 2 && at(b"intact").exists());
    }

    #[test]
    fn clearing_removes_a_directory_snapshot_only_if_it_is_from_the_copy() {
        for (text, stays) in [("", true), (NO_SERVER_SNAPSHOTS, false)] {
            let volume = tempfile::tempdir().unwrap();
            let snapshots = volume.path().join(SERVER_SNAPSHOTS);
            fs::create_dir(&snapshots).unwrap();
            fs::write(volume.path().join(format!("{MARKER}one")), text).unwrap();

            clear(Mount::new(volume.path(), ""), "one").unwrap();
            assert_eq!(snapshots.exists(), stays);
        }
    }

    #[test]
    fn a_path_stays_inside_the_volume() {
        assert_eq!(relative("/a//./b/").unwrap(), "a/b");
        assert!(["", "/", ".", "a/../b"].iter().all(|path| relative(path).is_err()));
    }
}
