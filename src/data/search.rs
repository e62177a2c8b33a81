//! A search for files in the copies of a Site, and its result. Pure.
//!
//! File names are the tenant's data. The mover therefore encrypts the result to a key of the user who has asked, and
//! only ciphertext reaches the Pod's log and the Restore's status.

use std::collections::{BTreeMap, BTreeSet};

use age::pq::{Identity, Recipient};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::kinds::Time;

/// The key of the [`Search`] in the mover's Secret.
pub const SECRET_KEY: &str = "search.json";
/// Where the mover's Pod has that Secret.
pub const DIRECTORY: &str = "/tmp/search";
/// The limits of a result. It must fit into the status of a Restore.
pub const MAX_FILES: usize = 1000;
pub const MAX_PATH_BYTES: usize = 200_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Search {
    pub query: Query,
    pub recipient: String,
    pub repositories: Vec<SearchedRepository>,
    /// What the operator knows of the result.
    pub known: Found,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Query {
    /// A path below the root of a volume.
    Directory(String),
    /// A name in any directory, or a path if it has a slash. Only `*` is special.
    Pattern(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchedRepository {
    /// The variables with which restic opens it.
    pub environment: BTreeMap<String, String>,
    /// By the ID of the restic snapshot.
    pub copies: BTreeMap<String, SearchedCopy>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SearchedCopy {
    pub claim: String,
    pub backup: String,
    pub backup_time: Time,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Found {
    pub site_id: String,
    /// The number of backups that were searched.
    pub backups: usize,
    pub files: Vec<FileVersion>,
    /// Whether there are more files than a result can have.
    pub has_too_many: bool,
    /// The PVCs of which one of those backups has no copy, such as those with only a snapshot.
    pub without_copy: BTreeSet<String>,
    /// Why files may be missing from the result.
    pub problems: Vec<String>,
}

/// A file with one size and modification time, and the newest copy that has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FileVersion {
    /// Relative to the root of the volume.
    pub path: String,
    /// As restic names it, such as `file`, `dir` or `symlink`.
    #[serde(rename = "type")]
    pub type_: String,
    pub bytes: i64,
    /// In RFC 3339.
    pub modified_time: String,
    /// The number of copies that have this version.
    pub copies: usize,
    #[serde(flatten)]
    pub newest: SearchedCopy,
}

/// The line of the mover's log that has the result.
#[derive(Serialize, Deserialize)]
pub struct LoggedResult {
    pub sealed: String,
}

pub fn recipient(text: &str) -> Result<Recipient, String> {
    text.parse().map_err(|_| {
        "the recipient must be a public key from `age-keygen -pq` (age1pq1…)".to_owned()
    })
}

/// Returns the steps of a path below the root of a volume.
pub fn steps(path: &str) -> Vec<&str> {
    path.split('/').filter(|step| !matches!(*step, "" | ".")).collect()
}

impl Found {
    /// Returns the result as an age file in base64.
    pub fn seal(&self, recipient: &Recipient) -> Result<String, age::EncryptError> {
        let text = serde_json::to_vec(self).expect("a result is plain data");
        Ok(STANDARD.encode(age::encrypt(recipient, &text)?))
    }

    pub fn open(sealed: &str, identity: &Identity) -> anyhow::Result<Self> {
        Ok(serde_json::from_slice(&age::decrypt(identity, &STANDARD.decode(sealed)?)?)?)
    }

    pub fn is_complete(&self) -> bool {
        !self.has_too_many && self.problems.is_empty()
    }
}

/// Names the backups of some copies, for a message.
pub fn backup_names<'a>(copies: impl Iterator<Item = &'a SearchedCopy>) -> String {
    let names = BTreeSet::from_iter(copies.map(|it| it.backup.clone()));
    crate::kinds::format::listed(&Vec::from_iter(names), 3)
}
