//! A Kubernetes event that a decision requests. Pure.

use crate::kinds::Reason;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventRecord {
    pub warning: bool,
    pub reason: Reason,
    pub note: String,
}

impl EventRecord {
    pub fn normal(reason: Reason, note: impl Into<String>) -> Self {
        Self { warning: false, reason, note: note.into() }
    }

    pub fn warning(reason: Reason, note: impl Into<String>) -> Self {
        Self { warning: true, reason, note: note.into() }
    }
}
