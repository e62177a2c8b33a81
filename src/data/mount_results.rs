//! Remembers the StorageClasses whose disks do not respond, so that a Restore does not wait for each
//! of them in turn. Pure.

use std::collections::{BTreeSet, HashMap};

const MAX_TIMEOUTS: usize = 3;

/// The results of the latest Restore that has tested a disk, by StorageClass.
#[derive(Default)]
pub struct MountResults {
    restore: String,
    classes: HashMap<String, Results>,
}

#[derive(Default)]
pub struct Results {
    pub has_passed: bool,
    /// The volumes whose test has timed out.
    pub timeouts: BTreeSet<String>,
}

impl MountResults {
    pub fn of(&mut self, restore_uid: &str, class: &str) -> &mut Results {
        if self.restore != restore_uid {
            *self = Self { restore: restore_uid.to_owned(), ..Self::default() };
        }
        self.classes.entry(class.to_owned()).or_default()
    }
}

impl Results {
    pub fn is_out_of_reach(&self) -> bool {
        !self.has_passed && self.timeouts.len() >= MAX_TIMEOUTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_restore_gives_up_only_on_a_class_that_has_never_responded() {
        let mut all = MountResults::default();
        for class in ["far", "slow"] {
            all.of("first", class).timeouts.extend(["a", "b", "b"].map(str::to_owned));
            assert!(!all.of("first", class).is_out_of_reach());
            all.of("first", class).timeouts.insert("c".to_owned());
        }
        all.of("first", "slow").has_passed = true;

        assert!(all.of("first", "far").is_out_of_reach());
        assert!(!all.of("first", "slow").is_out_of_reach());
        assert!(!all.of("second", "far").is_out_of_reach());
    }
}
