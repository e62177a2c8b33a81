//! Renders a directory of a copy, and the versions that a search has found.

use super::reader::Reader;
use crate::cli::text::printable;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::data::search::{FileVersion, Found, MAX_FILES, SearchedCopy};
use crate::kinds::Command;
use crate::kinds::format::{counted, listed, size};

/// The longest value of `restore-volume --path`.
const MAX_PATH_BYTES: usize = 1024;

pub fn directory(found: &Found, directory: &str, reader: &Reader) -> String {
    let mut text = String::new();
    for files in found.files.chunk_by(|a, b| a.newest.claim == b.newest.claim) {
        let SearchedCopy { claim, backup, backup_time } = &files[0].newest;
        text += &format!("PVC {claim} in backup {backup} of {backup_time}:\n");

        let entries = files.iter().filter(|it| it.path != directory || it.type_ != "dir");
        let rows = entries.map(|it| vec![name(it), bytes(it), modified(it)]).collect();
        text += &reader.table(&["PATH", "SIZE", "MODIFIED"], rows);
        text += &format!("To restore it: {}\n", restore(found, &files[0].newest, directory));
    }

    if found.has_too_many {
        text += &format!(
            "Only the first {} are listed. To narrow it down, use --find with a pattern.\n",
            found.files.len()
        );
    } else if found.files.is_empty() && found.is_complete() {
        text += match directory {
            "" => "The copies are empty.\n",
            _ => "This backup does not have that path. To search all backups, use --find.\n",
        };
    }
    text + &gaps(found)
}

pub fn versions(found: &Found) -> String {
    if found.has_too_many {
        return format!(
            "Too many files match: a result has at most {MAX_FILES} versions, and fewer with long names. Use a narrower \
             pattern, --claim or --at.\n"
        );
    }

    let mut text = String::new();
    for file in &found.files {
        let SearchedCopy { claim, backup, .. } = &file.newest;
        let copies = counted(file.copies, "backup");
        text += &format!("{}  {}  modified {}\n", name(file), bytes(file), modified(file));
        text += &format!("  in PVC {claim} of {copies}, last in {backup}\n");
        text += &format!("  {}\n", restore(found, &file.newest, &file.path));
    }

    let (versions, backups) = (counted(found.files.len(), "version"), found.backups);
    text + &format!("Found {versions} in {}.\n", counted(backups, "backup")) + &gaps(found)
}

fn gaps(found: &Found) -> String {
    let mut text = String::new();
    if !found.without_copy.is_empty() {
        let claims = listed(&Vec::from_iter(found.without_copy.iter().cloned()), 5);
        text += &format!("Not searched where a backup has no copy in the store: {claims}\n");
    }
    for problem in &found.problems {
        text += &format!("This answer may be incomplete: {}\n", printable(problem));
    }
    text
}

fn name(file: &FileVersion) -> String {
    printable(&file.path) + if file.type_ == "dir" { "/" } else { "" }
}

fn bytes(file: &FileVersion) -> String {
    if file.type_ == "file" { size(file.bytes) } else { printable(&file.type_) }
}

fn modified(file: &FileVersion) -> String {
    match chrono::DateTime::parse_from_rfc3339(&file.modified_time) {
        Ok(time) => time.to_utc().format("%FT%TZ").to_string(),
        Err(_) => printable(&file.modified_time),
    }
}

/// Returns the command that restores a path. If a terminal or a manifest cannot have its name, that is the nearest
/// directory which they can have.
fn restore(found: &Found, copy: &SearchedCopy, path: &str) -> String {
    let is_plain = |path: &&str| {
        path.len() <= MAX_PATH_BYTES
            && printable(path) == *path
            && !path.contains(char::REPLACEMENT_CHARACTER)
    };
    let mut parents = std::iter::successors(Some(path), |it| Some(it.rsplit_once('/')?.0));
    let path = parents.find(is_plain).filter(|it| !it.is_empty());

    let name = split_claim(&copy.claim).1;
    let name = name[..name.len().min(40)].trim_end_matches('.');
    let digest = digest_of(format!("{} {path:?}", copy.backup_time).as_bytes());
    let into = format!("{name}-{}", &digest[digest.len() - 6..]);

    let (id, claim) = (&found.site_id, &copy.claim);
    Command::RestoreVolume { id, at: copy.backup_time, claim, into, path }.to_string()
}
