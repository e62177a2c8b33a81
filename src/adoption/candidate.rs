//! The metadata of a namespace that an adoption considers. Pure.

use std::collections::BTreeMap;

use crate::kinds::Time;

#[derive(Clone, Debug, Default)]
pub struct Candidate {
    pub name: String,
    pub uid: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub terminating: bool,
    pub created: Option<Time>,
}
