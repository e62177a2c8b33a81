//! The message that a channel sends, and the error that it returns.

use serde_json::{Map, Value};

use crate::cluster::client::error::certificate_advice;
use crate::notify::text::Text;

#[derive(Clone, Debug)]
pub struct Message {
    /// Stays the same across retries, so that receivers can drop duplicates.
    pub id: String,
    pub event: String,
    /// The CloudEvents `subject`: a site ID or an object name.
    pub subject: Option<String>,
    pub text: Text,
    pub data: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub why: String,
    /// Whether a retry would be pointless.
    pub permanent: bool,
    /// The delay that the receiver asked for, in seconds.
    pub retry_after: Option<i64>,
}

impl Failure {
    pub fn new(why: impl Into<String>) -> Self {
        let why = why.into();
        Self {
            why: format!("{why}{}", certificate_advice(&why)),
            permanent: false,
            retry_after: None,
        }
    }
}
