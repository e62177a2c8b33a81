//! What a mover reports in its termination message. It never contains the name of a tenant's file.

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
    Failed(Failure),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub cause: Cause,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Another attempt may succeed.
    Transient,
    Permanent,
    /// The repository is damaged.
    Damage,
}

impl Failure {
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into() }
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
