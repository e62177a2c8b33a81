//! The periods in which deletions were not recorded. Pure.

use serde::{Deserialize, Serialize};

use crate::kinds::Time;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub from: Time,
    pub to: Time,
    pub cause: String,
}
