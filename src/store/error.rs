//! Errors of the store and its files. Every message is a single line.

use super::archive::format::{Identity, SUPPORTED_FORMATS};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("invalid store URL {url:?}: {why}")]
    BadUrl { url: String, why: String },
    #[error("cannot write to the store {url}: {why}")]
    Unwritable { url: String, why: String },
    #[error("cannot read from the store {url}: {why}")]
    Unreadable { url: String, why: String },
    #[error("{flag} {file} is invalid: {why}")]
    BadKey { flag: &'static str, file: String, why: String },
    #[error("catalogue entry {location} {damage}")]
    Entry { location: String, damage: Damage },
    #[error("store file {location} {damage}")]
    Document { location: String, damage: Damage },
    #[error("archive {location} {damage}")]
    Archive { location: String, damage: Damage },
}

/// A problem with a file in the store. Each message is phrased to follow the file's location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("is missing from the store")]
    Missing,
    #[error(
        "is in an archive tier and cannot be read; move it back to a tier with direct access, and \
         exclude the store from the lifecycle rule"
    )]
    Archived,
    #[error("is truncated: it ends before the end of its manifest")]
    Truncated,
    #[error("is damaged: {0}")]
    Corrupt(String),
    #[error("is damaged: it has data after its manifest")]
    Trailing,
    #[error("has the unsupported format {0:?}; this version reads {read}", read = SUPPORTED_FORMATS.join(" and "))]
    Format(String),
    #[error("has the unsupported format {0:?}; this version reads {read}", read = super::catalogue::entry::SUPPORTED_FORMATS.join(", "))]
    UnknownEntry(String),
    #[error("belongs to {found}, not to {expected}")]
    ForeignSite { expected: Box<Identity>, found: Box<Identity> },
    #[error("is damaged: object {0} does not match its digest")]
    Object(String),
    #[error(
        "is not signed, and only signed files are accepted; if it was written before signing was \
         enabled, sign it with `reprieve sign`, or accept every file with \
         --allow-unsigned-archives"
    )]
    Unsigned,
    #[error(
        "is signed with the untrusted key {0}; if the key is yours, add its public key with \
         --trusted-key-file"
    )]
    UnknownKey(String),
    #[error(
        "has an invalid signature for the trusted key {0}, so it is corrupt or was tampered with"
    )]
    Forged(String),
    #[error("is in the wrong location: it belongs to {0}")]
    Misplaced(String),
    #[error("belongs to Backup {found}, not to {expected}")]
    OtherBackup { expected: String, found: String },
    #[error(
        "is encrypted to {}, and no configured identity matches; add a matching identity with \
         --age-identity-file",
        .0.join(", ")
    )]
    NoIdentity(Vec<String>),
    #[error("is damaged: it contains {found} objects, but its manifest lists {expected}")]
    Count { expected: u64, found: u64 },
    #[error("is damaged: the digest of its {0} does not match its manifest")]
    Digest(&'static str),
    #[error("is not the expected archive: its digest is {found}, not {expected}")]
    DigestMismatch { expected: String, found: String },
}

impl StoreError {
    /// Whether a retry may succeed, because the store is unavailable and the file is not known to
    /// be damaged.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unwritable { .. } | Self::Unreadable { .. })
    }

    /// A hint to append to the error when a command fails to open the store.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::BadUrl { .. } | Self::Unwritable { .. } | Self::Unreadable { .. } => {
                "; check --store-url and its volume or bucket"
            }
            _ => "",
        }
    }
}
