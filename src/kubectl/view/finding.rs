//! One line of the output of `doctor`.

/// The maximum number of names in one finding.
pub const MAX_LISTED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Health {
    Good,
    Bad,
    /// The user lacks permission, there is no evidence, or an optional protection is off.
    Unknown,
}

#[derive(Debug, serde::Serialize)]
pub struct Finding {
    pub health: Health,
    pub summary: String,
    pub remedy: Option<String>,
}

pub fn good(what: impl Into<String>) -> Finding {
    Finding { health: Health::Good, summary: what.into(), remedy: None }
}

pub fn bad(what: impl Into<String>, remedy: &str) -> Finding {
    Finding { health: Health::Bad, summary: what.into(), remedy: Some(remedy.to_owned()) }
}

/// A finding that does not change the exit code.
pub fn warning(what: impl Into<String>, remedy: &str) -> Finding {
    Finding { health: Health::Unknown, summary: what.into(), remedy: Some(remedy.to_owned()) }
}
