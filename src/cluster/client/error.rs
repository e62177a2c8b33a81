//! Errors of API requests, with the operation that failed.

use kube::core::Status;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to {operation}: {}", describe(source))]
    Kube {
        /// The operation, phrased to follow "failed to".
        operation: String,
        source: Box<kube::Error>,
    },
    #[error("failed to {operation}: {cause}")]
    Other {
        /// The operation, phrased to follow "failed to".
        operation: String,
        cause: String,
    },
    #[error("timed out after {seconds} s")]
    Timeout { seconds: u64 },
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// An error that is not an API error. The operation is phrased to follow "failed to".
    pub fn other(operation: impl Into<String>, what: impl ToString) -> Self {
        Self::Other { operation: operation.into(), cause: what.to_string() }
    }

    /// Whether a write failed because the object had changed, so that it should be read again.
    pub(crate) fn is_conflict(&self) -> bool {
        self.status().is_some_and(|status| status.code == 409)
    }

    /// The API server's error status, if it responded with one.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Kube { source, .. } => match source.as_ref() {
                kube::Error::Api(status) => Some(status),
                _ => None,
            },
            Self::Other { .. } | Self::Timeout { .. } => None,
        }
    }

    /// Whether the response could not be parsed. One malformed object fails a whole list.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Kube { source, .. } if matches!(**source, kube::Error::SerdeError(_)))
    }
}

pub trait During<T> {
    /// Adds the operation, phrased to follow "failed to": `during("list the Apps of Site acme")`.
    fn during(self, operation: impl Into<String>) -> Result<T>;
}

impl<T> During<T> for std::result::Result<T, kube::Error> {
    fn during(self, operation: impl Into<String>) -> Result<T> {
        self.map_err(|source| Error::Kube { operation: operation.into(), source: Box::new(source) })
    }
}

/// Returns the API server's message for an API error, or the chain of causes for any other error.
pub fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        error => chain(error),
    }
}

/// Formats an error and its causes, omitting repeated text.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}

/// Returns the fix to append to this error message, if it reports an untrusted server certificate.
pub fn certificate_advice(message: &str) -> &'static str {
    if message.contains("UnknownIssuer") {
        "; the server's CA is not trusted. Add it as docs/reference/environments.md#private-ca describes"
    } else if message.contains("CaUsedAsEndEntity") {
        "; the server uses a CA certificate as its own. Give it a certificate with CA:FALSE"
    } else {
        ""
    }
}

pub fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

/// Whether the request failed with 409, because the object changed or already exists.
pub fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}
