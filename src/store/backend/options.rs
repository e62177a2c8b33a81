//! Options for opening a store.

use std::time::Duration;

use crate::store::crypto::encryption::Encryption;
use crate::store::crypto::signing::Keys;

#[derive(Debug)]
pub struct Options {
    pub url: String,
    /// Backend settings, named like their environment variables (`AWS_ENDPOINT`). They override the
    /// environment, so one process can open several stores.
    pub settings: Vec<(String, String)>,
    /// If false, only `settings` apply.
    pub reads_environment: bool,
    /// The time to wait for a response, or for its next part.
    pub timeout: Duration,
    pub keys: Keys,
    pub encryption: Encryption,
}

impl Options {
    pub fn new(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            settings: vec![],
            reads_environment: true,
            timeout: Duration::from_secs(30),
            keys: Keys::default(),
            encryption: Encryption::default(),
        }
    }
}
