//! What a mover reports in its termination message. It names a tenant's files only if a user has asked
//! for the intact files of a damaged copy.

use serde::{Deserialize, Serialize};

use crate::kinds::CopyContent;

/// The exit code of a mover after a failure that another attempt cannot fix.
pub const EXIT_PERMANENT: u8 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Report {
    Copied(CopyContent),
    /// The task has succeeded. A restored volume was also checked.
    Done,
    /// The volume was filled with everything that is intact.
    Salvaged(LostFiles),
    Failed(Failure),
}

/// The files and directories that a restore has left out, because they are damaged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFiles {
    pub count: i64,
    /// As many names as fit into a termination message. [`LOST_FILES`] has all.
    pub first: Vec<String>,
}

/// The file in the root of a salvaged volume that lists what is missing.
pub const LOST_FILES: &str = "REPRIEVE-LOST-FILES.txt";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub cause: Cause,
    pub message: String,
    /// Whether the mover had found its volume empty before it failed.
    #[serde(default, rename = "wasEmpty", skip_serializing_if = "std::ops::Not::not")]
    pub was_empty: bool,
    /// Whether the mover has seen that its volume has no files of an unfinished restore.
    #[serde(default, rename = "isClean", skip_serializing_if = "std::ops::Not::not")]
    pub is_clean: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Another attempt may succeed.
    Transient,
    Permanent,
    /// The repository is damaged.
    Damage,
    /// Its index is damaged. That can be rebuilt, so no file needs to be lost.
    IndexDamage,
    /// The volume to fill has other files, or shares its storage. Nothing was written.
    Occupied,
    /// The Job has reached its deadline.
    Timeout,
    /// The volume to fill has run out of space.
    Full,
    /// The volume of a mount test has no file.
    Empty,
}

impl Cause {
    pub fn is_damage(self) -> bool {
        matches!(self, Self::Damage | Self::IndexDamage)
    }
}

impl Failure {
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into(), was_empty: false, is_clean: false }
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
