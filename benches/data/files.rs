//! Generates the same volumes in every run, and compares volumes.

use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use sha2::{Digest as _, Sha256};

const FILES_PER_DIRECTORY: usize = 200;

fn path(volume: &Path, number: usize) -> PathBuf {
    volume.join(format!("dir-{}/file-{number}", number / FILES_PER_DIRECTORY))
}

/// Every other file is random, like media. The rest compresses to about a half, like table rows.
fn write(volume: &Path, number: usize, length: usize, random: &mut Rng) -> Result<()> {
    let file = path(volume, number);
    fs::create_dir_all(file.with_file_name(""))?;
    let mut bytes = vec![0; length];
    random.fill(&mut bytes);
    if number.is_multiple_of(2) {
        bytes.iter_mut().for_each(|byte| *byte = b'a' + *byte % 16);
    }
    fs::write(file, bytes)
}

/// Writes this many MiB. Sizes are spread on a logarithmic scale from 1 KiB to 1 MiB, and every
/// hundredth file has 16 MiB.
pub fn mixed(volume: &Path, mebibytes: usize, seed: u64) -> Result<()> {
    let (mut random, mut left, mut number) = (Rng::with_seed(seed), mebibytes << 20, 0);
    while left > 0 {
        let usual = (1024.0 * 1024_f64.powf(random.f64())) as usize;
        let length = left.min(if number % 101 == 100 { 16 << 20 } else { usual });
        write(volume, number, length, &mut random)?;
        (left, number) = (left - length, number + 1);
    }
    Ok(())
}

/// Gives every hundredth file new content of the same length. The seed chooses the first one.
pub fn change_one_percent(volume: &Path, seed: u64) -> Result<()> {
    let mut random = Rng::with_seed(seed);
    let count = (0..).take_while(|number| path(volume, *number).exists()).count();
    for number in (random.usize(..count.min(100))..count).step_by(100) {
        let length = path(volume, number).metadata()?.len() as usize;
        write(volume, number, length, &mut random)?;
    }
    Ok(())
}

/// Writes files of up to 4 KiB.
pub fn small(volume: &Path, count: usize) -> Result<()> {
    let mut random = Rng::with_seed(1);
    (0..count).try_for_each(|number| write(volume, number, random.usize(1..4096), &mut random))
}

/// Returns a digest of the names and contents of the generated files.
pub fn digest(volume: &Path) -> Result<Vec<u8>> {
    let mut hash = Sha256::new();
    for number in 0.. {
        let path = path(volume, number);
        if !path.exists() {
            break;
        }
        hash.update(Sha256::digest(fs::read(path)?));
    }
    Ok(hash.finalize().to_vec())
}

/// Returns the total size of the files below a path.
pub fn size(path: &Path) -> Result<u64> {
    if !path.is_dir() {
        return Ok(path.metadata()?.len());
    }
    fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}
