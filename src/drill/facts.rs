//! The observed state that a drill decision is based on.

use crate::kinds::{DrilledArchive, NamespaceRef, Reason, Restore, RestoreDrill, Time};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub archive: DrilledArchive,
    pub bytes: u64,
    pub drilled: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SampleError {
    Permanent(Reason, String),
    Transient(Reason, String),
}

#[derive(Clone, Debug)]
pub struct Facts {
    pub drill: RestoreDrill,
    /// The Restore that has the name of the current run, if it exists.
    pub restore: Option<Restore>,
    pub scratch: Vec<Scratch>,
    /// Other drills with a run in progress. Read only when this drill is due.
    pub others: Vec<String>,
    /// The backups to sample from. Read only while the run selects its sample.
    pub candidates: Option<Result<Vec<Candidate>, SampleError>>,
    /// Errors for catalogue entries that are damaged or lack a valid signature. They are not
    /// candidates.
    pub refused: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scratch {
    pub namespace: NamespaceRef,
    /// When the deletion started, and what blocks it.
    pub terminating: Option<(Time, String)>,
}
