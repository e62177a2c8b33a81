//! Lists and damages files.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns a path and all paths below it.
pub fn paths_below(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    if directory.symlink_metadata().expect("a file").is_dir() {
        for entry in fs::read_dir(directory).expect("list the directory") {
            all.extend(paths_below(&entry.expect("an entry").path()));
        }
    }
    all
}

/// Changes one bit in the middle of the largest file.
pub fn flip_bit(directory: &Path) {
    let files = paths_below(directory).into_iter().filter(|path| path.is_file());
    let largest = files.max_by_key(|path| path.metadata().expect("a file").len()).expect("a file");
    let mut bytes = fs::read(&largest).expect("read the file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(largest, bytes).expect("write the file");
}
