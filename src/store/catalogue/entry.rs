//! What the catalogue says of a backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{BackupPurpose, ChangedObjects, PlanBackup, ReadVersions, Tenant, Time};
use crate::store::archive::format::Identity;

pub const FORMAT: &str = "reprieve.dev/catalogue/v1";
/// Of an entry whose archive refers to another one. Whoever does not know it must take no archive away.
pub const REFERENCE_FORMAT: &str = "reprieve.dev/catalogue/v2";
/// Those that this version reads.
pub const READ: [&str; 2] = [FORMAT, REFERENCE_FORMAT];

/// A backup that was read back, as the store alone knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CatalogueEntry {
    pub format: String,
    pub backup: String,
    pub site: Identity,
    /// Whose site it is, and whom to reach. Absent: an older operator made the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<CataloguedTenant>,
    pub purpose: BackupPurpose,
    /// When the objects were listed.
    pub time: Time,
    pub location: String,
    /// The archive that has the objects, where the one at `location` refers to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects_location: Option<String>,
    /// Digest of the public keys by which the archive is signed and encrypted. None: an older operator wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_digest: Option<String>,
    pub digest: String,
    pub objects: u64,
    /// Size of the archive that has the objects.
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_versions: Option<ReadVersions>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_objects: Option<ChangedObjects>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
    /// What must be known of it without reading it. Absent: an older operator made the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<Contents>,
    /// What the next backup is compared with. If unset, an older operator wrote the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
}

/// The part of a backup's content by which a later backup notices a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The number of objects of each `Kind.group`.
    pub kinds: BTreeMap<String, u64>,
    /// The volume of each bound PVC, by `namespace/name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// The location of a recent backup with more objects. It reveals a loss that is spread over
    /// several backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak: Option<String>,
}

/// The tenant, as hard to read as the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CataloguedTenant {
    /// As an archive is encrypted, in base64.
    Encrypted {
        encrypted: String,
    },
    Clear(Tenant),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contents {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<CataloguedApp>,
    /// The kinds of the objects, the core ones left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<CataloguedKind>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CataloguedApp {
    pub id: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CataloguedKind {
    /// API group and version. Example: `cert-manager.io/v1`.
    pub api_version: String,
    /// Kind. Example: `Certificate`.
    pub kind: String,
    /// The CustomResourceDefinition that would serve it. Example: `certificates.cert-manager.io`.
    pub crd: String,
}

impl CatalogueEntry {
    /// The backup, as a status refers to it.
    pub fn as_backup(&self) -> PlanBackup {
        PlanBackup {
            name: self.backup.clone(),
            location: self.location.clone(),
            digest: self.digest.clone(),
            objects: self.objects.try_into().unwrap_or(i64::MAX),
            keep_until_time: self.keep_until_time,
        }
    }

    /// Where the archive lies that has the objects.
    pub fn objects_lie_at(&self) -> &str {
        self.objects_location.as_ref().unwrap_or(&self.location)
    }

    /// What is signed: all of it, in canonical JSON.
    pub(super) fn statement(entry: &Value) -> Vec<u8> {
        format!("reprieve.dev/catalogue-signature/v1\n{entry}").into_bytes()
    }
}
