//! The legal hold of a Site.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// Separates the holds in one reason.
pub const SEPARATOR: &str = "; also: ";
/// How long data stays preserved after its hold was omitted from a Site.
pub const GRACE_SECONDS: i64 = 7 * 86_400;

pub fn holds(reason: Option<&str>) -> BTreeSet<&str> {
    reason.into_iter().flat_map(|it| it.split(SEPARATOR)).collect()
}

/// What a user asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    Place(String),
    /// Lifts the hold with this reason, or the only one.
    Lift(Option<String>),
}

impl Change {
    /// Returns the new reason, or why the change is refused.
    pub fn apply(&self, reason: Option<&str>) -> Result<Option<String>, String> {
        let mut all: Vec<&str> = reason.into_iter().flat_map(|it| it.split(SEPARATOR)).collect();
        match self {
            Self::Place(new) if new.trim().is_empty() => {
                return Err("a hold needs a reason".to_owned());
            }
            Self::Place(new) => {
                all.extend(new.split(SEPARATOR).filter(|it| !holds(reason).contains(it)))
            }
            Self::Lift(Some(one)) if all.contains(&&**one) => all.retain(|it| it != one),
            Self::Lift(None) if all.len() == 1 => all.clear(),
            Self::Lift(_) if all.is_empty() => {}
            Self::Lift(_) => {
                return Err(format!("name the hold to lift with --reason, as one of {all:?}"));
            }
        }
        match all.join(SEPARATOR) {
            text if text.chars().count() > MAX_LENGTH => {
                Err(format!("the reasons of all holds can have at most {MAX_LENGTH} characters"))
            }
            text => Ok(Some(text).filter(|it| !it.is_empty())),
        }
    }
}

const MAX_LENGTH: usize = 8192;

/// An order to preserve a Site and its backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LegalHold {
    /// Why the data must be preserved. It is never sent to tenants. Several holds are separated by
    /// `; also: `. Example: `case 2026-117`.
    #[schemars(length(min = 1, max = MAX_LENGTH), regex(pattern = r"\S"))]
    pub reason: String,
}

/// A legal hold that is recorded in the backup store and enforced by the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LegalHoldStatus {
    /// The recorded reason.
    pub reason: String,
    /// When the hold was recorded.
    pub time: Time,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_are_placed_and_lifted_one_by_one() {
        let (place, lift) =
            (|it: &str| Change::Place(it.into()), |it: &str| Change::Lift(Some(it.into())));
        let both = Some("a; also: b");
        for (before, change, after) in [
            (None, place("a"), Some("a")),
            (Some("a"), place("b"), both),
            (both, place("a"), both),
            (both, lift("a"), Some("b")),
            (Some("a"), Change::Lift(None), None),
            (None, Change::Lift(None), None),
        ] {
            assert_eq!(change.apply(before).unwrap().as_deref(), after);
        }
        for change in [Change::Lift(None), lift("c"), place(" "), place(&"x".repeat(MAX_LENGTH))] {
            assert!(change.apply(both).is_err(), "{change:?}");
        }
    }
}
