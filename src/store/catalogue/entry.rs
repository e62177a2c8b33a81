//! The catalogue entry of a backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::data::CataloguedData;
use super::storage::{CataloguedSnapshot, Storage};
use super::tiers::{Candidate, Tier, Tiers};
use crate::cluster::objects::disks::sets::ClaimSet;
use crate::cluster::objects::exclusions;
use crate::kinds::{
    BackupPurpose, ChangedObjects, Command, KeepBackups, PlanBackup, ReadVersions, Site, Tenant,
    Time,
};
use crate::store::archive::format::Identity;

pub const FORMAT: &str = "reprieve.dev/catalogue/v1";
/// The format of an entry whose archive refers to another archive. A version that does not know
/// this format must not delete any of the site's archives.
pub const REFERENCE_FORMAT: &str = "reprieve.dev/catalogue/v2";
/// The format of an entry with snapshots that the backup took. A version that does not know this
/// format would restore the PVCs without them, and would leave them behind on expiry.
pub const SNAPSHOT_FORMAT: &str = "reprieve.dev/catalogue/v3";
/// The format of an entry with data in the store. A version that does not know this format would
/// restore the PVCs without it.
pub const DATA_FORMAT: &str = "reprieve.dev/catalogue/v4";
/// The format of a partial backup, and of a safety backup of volumes. A version that does not know this
/// format would take it for a complete backup, and let the last complete one expire.
pub const PARTIAL_FORMAT: &str = "reprieve.dev/catalogue/v5";
/// The formats that this version can read.
pub const SUPPORTED_FORMATS: [&str; 5] =
    [FORMAT, REFERENCE_FORMAT, SNAPSHOT_FORMAT, DATA_FORMAT, PARTIAL_FORMAT];

/// Describes a backup without relying on the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CatalogueEntry {
    pub format: String,
    pub backup: String,
    pub site: Identity,
    /// The site's tenant and contacts. Unset in entries from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<CataloguedTenant>,
    pub purpose: BackupPurpose,
    /// When the objects were listed.
    pub time: Time,
    pub location: String,
    /// The archive that contains the objects, if the one at `location` is a reference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects_location: Option<String>,
    /// A digest of the public keys that the archive is signed and encrypted with. Unset in entries
    /// from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_digest: Option<String>,
    pub digest: String,
    pub objects: u64,
    /// The size of the archive that contains the objects.
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_versions: Option<ReadVersions>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_objects: Option<ChangedObjects>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
    /// The Apps and kinds in the archive, available without reading it. Unset in entries from older
    /// versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<Contents>,
    /// The data that the next backup is compared with. Unset in entries from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    /// Where the data of the PVCs is. Unset without bound PVCs, and in entries from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Box<Storage>>,
    /// The PVCs and dumps whose data is in the store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<CataloguedData>,
    /// The PVCs and dumps whose snapshot or copy has failed, which makes this a partial backup. `data`
    /// and `storage` have those of an earlier backup for them, if there is one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safety: Option<Safety>,
    #[serde(default, skip_serializing_if = "Tiers::is_empty")]
    pub tiers: Tiers,
    /// Whether a change caused it, so that the backup before it may be the only one without damage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_previous: bool,
    /// The locations of the held backups of which it lacks nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub covers_holds: Vec<String>,
}

/// What a safety backup saves. It is never the default source of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Safety {
    /// The whole Site, before or during a repair.
    Site,
    /// Some volumes or none, in the middle of a restore. The archive lacks the objects that came later.
    Volumes,
}

/// The part of a backup's content by which a later backup notices a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The number of objects of each `Kind.group`.
    pub kinds: BTreeMap<String, u64>,
    /// How many of those are finished runs or hooks, or belong to Pods or Jobs. Empty in entries from older versions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub transient: BTreeMap<String, u64>,
    /// The volume or data source of each PVC that has data, by `namespace/name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// The location of a recent backup with more objects. It reveals a loss that is spread over
    /// several backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak: Option<String>,
    /// The UID of the PersistentVolume of each bound PVC. Empty in entries from older versions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_uids: BTreeMap<String, String>,
    /// The PVCs that Pods mount together. Unset with fewer than two PVCs, and in entries from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sets: Option<Vec<ClaimSet>>,
    /// For each PVC of a described replica, the PVC of its primary.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub primaries: BTreeMap<String, String>,
    /// For a copy that has shrunk, the recent backup in which it was larger.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copy_peaks: BTreeMap<String, CopyPeak>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPeak {
    pub location: String,
    pub time: Time,
    pub files: i64,
    pub bytes: i64,
}

/// Kinds whose objects come and go in normal operation.
const TRANSIENT: [&str; 7] = [
    "Pod",
    "Job.batch",
    "VolumeSnapshot.snapshot.storage.k8s.io",
    "Lease.coordination.k8s.io",
    "CertificateRequest.cert-manager.io",
    "Order.acme.cert-manager.io",
    "Challenge.acme.cert-manager.io",
];

impl Summary {
    /// Returns the kinds whose objects are expected to last, each with its number of objects.
    pub fn lasting(&self) -> impl Iterator<Item = (&String, u64)> {
        let all = self.kinds.iter().map(|(kind, count)| {
            (kind, count.saturating_sub(self.transient.get(kind).copied().unwrap_or(0)))
        });
        // The entries of earlier releases count views.
        let is_view = |qualified: &str| {
            qualified.split_once('.').is_some_and(|(kind, group)| exclusions::is_view(group, kind))
        };
        all.filter(move |(kind, _)| !TRANSIENT.contains(&kind.as_str()) && !is_view(kind))
    }

    /// Counts the objects that are expected to last.
    pub fn size(&self) -> u64 {
        self.lasting().map(|(_, count)| count).sum()
    }

    /// Returns how many objects of each such kind a later backup lacks, the largest loss first.
    pub fn lost_in(&self, later: &Self) -> Vec<(u64, &String)> {
        let remaining = |kind: &String| later.kinds.get(kind).copied().unwrap_or(0);
        let lost =
            self.lasting().map(|(kind, count)| (count.saturating_sub(remaining(kind)), kind));
        let mut lost: Vec<_> = lost.filter(|(lost, _)| *lost > 0).collect();
        lost.sort_by(|a, b| b.cmp(a));
        lost
    }
}

/// The tenant's details. They are encrypted whenever archives are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum CataloguedTenant {
    /// Encrypted like an archive, then encoded in base64.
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
    /// The kinds of the objects, except core kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<CataloguedKind>,
    /// The cluster-scoped objects that the site depends on. Empty in entries from older versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<CataloguedReference>,
}

/// A cluster-scoped object that an object of the site names, or a ClusterRoleBinding for its
/// ServiceAccounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CataloguedReference {
    /// The key of the cluster-scoped object, for example `PriorityClass.scheduling.k8s.io/high`.
    pub object: String,
    /// The key of one object of the site that needs it.
    pub by: String,
    /// The name of its copy among the shared objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<String>,
    /// The manifest of a ClusterRoleBinding. It has only this Site's subjects, so it is not shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<Value>,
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
    /// The API group and version, for example `cert-manager.io/v1`.
    pub api_version: String,
    /// The kind, for example `Certificate`.
    pub kind: String,
    /// The CRD that would serve the kind, for example `certificates.cert-manager.io`.
    pub crd: String,
    /// The name of that CRD's copy among the shared objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<String>,
}

impl CatalogueEntry {
    /// Returns the reference to this backup that a status contains.
    pub fn as_backup(&self) -> PlanBackup {
        PlanBackup {
            name: self.backup.clone(),
            location: self.location.clone(),
            digest: self.digest.clone(),
            objects: self.objects.try_into().unwrap_or(i64::MAX),
            keep_until_time: self.keep_until_time,
        }
    }

    /// Returns the backup to use among these, which are sorted by time. It is the newest one up to `at`.
    /// A safety backup is used only if `at` is its exact time, or if there is no other.
    pub fn newest<'a>(
        entries: impl DoubleEndedIterator<Item = &'a Self> + Clone,
        at: Option<Time>,
    ) -> Option<&'a Self> {
        let mut early = entries.rev().filter(|it| at.is_none_or(|at| it.time <= at));
        let wanted = early.clone().find(|it| it.safety.is_none() || at == Some(it.time));
        wanted.or_else(|| early.find(|it| it.safety == Some(Safety::Site)))
    }

    /// Whether this Site object took it or was restored from it, and not an earlier tenant with its ID.
    pub fn belongs_to(&self, site: &Site) -> bool {
        let restored =
            site.status.as_ref().and_then(|it| it.last_restore.as_ref()?.backup.as_ref());
        let is_known = site.metadata.uid.as_ref() == Some(&self.site.uid)
            || restored.is_some_and(|of| of.location == self.location);
        is_known && site.history().owns(self.time)
    }

    /// Makes this a candidate for the daily, weekly and monthly backup. One for a deletion has its own retention.
    pub fn assign_tiers(&mut self, policy: KeepBackups, is_sound: bool) {
        let candidate = match (self.failed.is_empty(), is_sound) {
            (false, _) => Candidate::Partial,
            (true, false) => Candidate::Lossy,
            (true, true) => Candidate::Sound,
        };
        if self.safety.is_none() && self.purpose != BackupPurpose::BeforeDeletion {
            self.tiers = Tiers::assign(policy, self.time, candidate);
        }
    }

    /// Whether this backup takes the place of another one in a tier. A Site with a new UID starts afresh,
    /// because a purge may have ended the tiers of its predecessor.
    pub fn displaces(&self, other: &Self, tier: Tier) -> bool {
        let [own, others] = [self, other].map(|it| it.tiers.keep_until.get(&tier));
        let is_better = match self.tiers.candidate.zip(other.tiers.candidate) {
            Some((own, others)) if own != others => own > others,
            // A policy that was lowered does not shorten the earlier promise.
            Some(_) => (self.time, &self.location) > (other.time, &other.location) && own >= others,
            None => false,
        };
        is_better
            && own.is_some()
            && self.site.uid == other.site.uid
            && tier.period(self.time) == tier.period(other.time)
    }

    /// Returns the PVCs and dumps of which this backup has a copy or its own snapshot. A PVC can occur twice.
    pub fn saved(&self) -> impl Iterator<Item = &str> {
        self.data
            .iter()
            .map(|it| it.name.as_str())
            .chain(self.own_snapshots().map(|it| it.claim.as_str()))
    }

    /// Whether a rollback can give this PVC a snapshot or a copy.
    pub fn has_data_of(&self, claim: &str) -> bool {
        self.copy_of(claim).is_some()
            || self.storage.as_ref().is_some_and(|it| it.snapshot_of(claim).is_some())
    }

    /// Returns the PVCs of which it has a copy or its own snapshot.
    pub fn saved_claims(&self) -> std::collections::BTreeSet<String> {
        let copied = self.data.iter().filter(|it| it.volume.is_some()).map(|it| it.name.clone());
        copied.chain(self.own_snapshots().map(|it| it.claim.clone())).collect()
    }

    /// Advises the command that loads the dumps of this backup, if it has any.
    pub fn load_dumps(&self) -> Option<String> {
        let dump = &self.data.iter().find(|it| it.volume.is_none())?.name;
        let restore = Command::Restore { id: &self.site.id, at: Some(self.time) };
        Some(format!(
            "backup {} has the dump {dump}; to load it, run `{restore} --load-dumps`",
            self.backup
        ))
    }

    /// Returns the copy of a PVC or dump in the store.
    pub fn copy_of(&self, name: &str) -> Option<&CataloguedData> {
        self.data.iter().find(|it| it.name == name)
    }

    /// Returns the snapshot that this backup took of a PVC, or has from an earlier one.
    pub fn own_snapshot_of(&self, claim: &str) -> Option<&CataloguedSnapshot> {
        self.own_snapshots().find(|it| it.claim == claim)
    }

    /// The location of the archive that contains the objects.
    pub fn objects_archive(&self) -> &str {
        self.objects_location.as_ref().unwrap_or(&self.location)
    }

    /// Returns the snapshots that this backup took, which expire with it.
    pub fn own_snapshots(&self) -> impl Iterator<Item = &CataloguedSnapshot> {
        let all = self.storage.iter().flat_map(|storage| &storage.snapshots);
        all.filter(|snapshot| snapshot.backup_uid.is_some())
    }

    /// Returns the bytes to sign: the whole entry as canonical JSON.
    pub(super) fn statement(entry: &Value) -> Vec<u8> {
        format!("reprieve.dev/catalogue-signature/v1\n{entry}").into_bytes()
    }
}
