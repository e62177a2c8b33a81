//! Writes the model's files to a directory, and reads them back.

use std::fs;
use std::path::Path;

use super::system::Files;

/// Stands for a file that the model has not written, or that has other bytes.
const WRONG: u32 = u32::MAX;

fn bytes(number: u32) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(number.into());
    (0..4000).map(|_| random.u8(..)).collect()
}

pub fn read(directory: &Path) -> Files {
    let number = |entry: fs::DirEntry| {
        let number = entry.file_name().to_string_lossy().parse().ok();
        number
            .filter(|it| fs::read(entry.path()).is_ok_and(|found| found == bytes(*it)))
            .unwrap_or(WRONG)
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(number).collect()
}

pub fn write(directory: &Path, files: &Files) {
    let old = read(directory);
    for number in old.difference(files) {
        fs::remove_file(directory.join(number.to_string())).expect("delete a file");
    }
    for number in files.difference(&old) {
        fs::write(directory.join(number.to_string()), bytes(*number)).expect("write a file");
    }
}
