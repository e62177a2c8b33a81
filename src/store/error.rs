//! What can be wrong with a store, or with an archive in it: one line each.

use super::archive::format::{Identity, READ};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the store URL {url:?} cannot be used: {why}")]
    BadUrl { url: String, why: String },
    #[error("the store {url} cannot be written: {why}")]
    Unwritable { url: String, why: String },
    #[error("the store {url} cannot be read: {why}")]
    Unreadable { url: String, why: String },
    #[error("{flag} {file} cannot be used: {why}")]
    BadKey { flag: &'static str, file: String, why: String },
    #[error("the catalogue entry {location} {damage}")]
    Entry { location: String, damage: Damage },
    #[error("the file {location} of the store {damage}")]
    Document { location: String, damage: Damage },
    #[error("the archive {location} {damage}")]
    Archive { location: String, damage: Damage },
}

/// What is wrong with an archive, to be read after its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("is not in the store")]
    Missing,
    #[error("is cut off: it ends before its manifest does")]
    Cut,
    #[error("is damaged: {0}")]
    Corrupt(String),
    #[error("is damaged: something follows its manifest")]
    Trailing,
    #[error("is of the format {0:?}; this version reads {read}", read = READ.join(" and "))]
    Format(String),
    #[error("is of the format {0:?}; this version reads {read}", read = super::catalogue::entry::READ.join(" and "))]
    UnknownEntry(String),
    #[error("is of {found}, not of {expected}")]
    ForeignSite { expected: Box<Identity>, found: Box<Identity> },
    #[error("is damaged: the object {0} does not match its digest")]
    Object(String),
    #[error(
        "is not signed, and only signed files are accepted: if it was written before signing was \
         enabled, sign it with `reprieve sign`, or accept every file with --allow-unsigned-archives"
    )]
    Unsigned,
    #[error(
        "is signed with the key {0}, which is not trusted: if it is yours, give its public half by \
         --trusted-key-file"
    )]
    UnknownKey(String),
    #[error("is not what was signed: its signature does not fit to the trusted key {0}")]
    Forged(String),
    #[error("is of another place: it belongs to {0}")]
    Misplaced(String),
    #[error("is of the Backup {found}, not of {expected}")]
    OtherBackup { expected: String, found: String },
    #[error(
        "is encrypted to {}, and no identity here fits: give one of theirs by --age-identity-file",
        .0.join(", ")
    )]
    NoIdentity(Vec<String>),
    #[error("is damaged: it holds {found} objects, its manifest says {expected}")]
    Count { expected: u64, found: u64 },
    #[error("is damaged: the digest over its {0} does not match its manifest")]
    Digest(&'static str),
    #[error("is another one: its digest is {found}, not {expected}")]
    Other { expected: String, found: String },
}

impl StoreError {
    /// Whether trying again may help: it is the store that is at fault, not the archive.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Unwritable { .. } | Self::Unreadable { .. })
    }

    /// What to look at, for whoever starts the operator.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::BadUrl { .. } | Self::Unwritable { .. } | Self::Unreadable { .. } => {
                ": check --store-url and its volume or bucket"
            }
            _ => "",
        }
    }
}
