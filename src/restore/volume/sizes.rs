//! Chooses a larger volume for a fill that has run out of space. Pure.
//!
//! restic keeps only the large holes of a sparse file, and some storage lets a volume exceed its
//! request. A copy can therefore need more room than its volume had.

use crate::kinds::CopyContent;

const MEBIBYTE: i64 = 1 << 20;
/// ext4 creates one inode for this many bytes.
const BYTES_PER_FILE: i64 = 16 << 10;

/// Returns the size to try after `full`. That is twice the `first` size, and then room for all files
/// without any hole, which can be far more than they need.
pub fn larger(first: i64, full: i64, copy: &CopyContent) -> Option<i64> {
    let without_holes =
        copy.bytes.saturating_add(copy.bytes / 4).saturating_add(copy.files * BYTES_PER_FILE);
    let whole_mebibytes = |bytes: i64| bytes.saturating_add(MEBIBYTE - 1) / MEBIBYTE * MEBIBYTE;

    [first.saturating_mul(2), without_holes].into_iter().map(whole_mebibytes).find(|it| *it > full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_volume_is_followed_by_at_most_two_larger_ones() {
        for (mebibytes, expected) in [(10, vec![64, 128]), (400, vec![64, 128, 501])] {
            let copy =
                CopyContent { bytes: mebibytes * MEBIBYTE, files: 3, ..CopyContent::default() };
            let first = 64 * MEBIBYTE;

            let sizes = std::iter::successors(Some(first), |full| larger(first, *full, &copy));
            assert_eq!(Vec::from_iter(sizes.map(|it| it / MEBIBYTE)), expected);
        }
    }
}
