//! A shared metadata list for all sites. Each kind is listed once across the cluster, and only a
//! checksum per site and kind is kept. Memory use therefore grows with the number of sites, not
//! objects.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::iter::Sum;
use std::num::Wrapping;
use std::ops::Add;
use std::sync::LazyLock;
use std::time::Instant;

use futures::stream::{self, StreamExt, TryStreamExt};
use kube::Client;
use serde_json::Value;

use super::versions::{MetadataScan, ObjectStamp, fold, record_version};
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::pages::{CollectError, ListScope};
use crate::kinds::{ReadVersions, names};

/// Concurrent lists. The number is low to leave API server capacity for other clients.
const MAX_IN_FLIGHT: usize = 2;

/// Uses a random key per process, so a tenant cannot craft two states with the same checksum.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// An order-independent checksum of object versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Checksum {
    pub own: Wrapping<u64>,
    derived: Wrapping<u64>,
}

impl Checksum {
    pub fn of(key: &str, version: &str, derived: bool) -> Self {
        let hash = Wrapping(HASHER.hash_one((key, version)));
        match derived {
            true => Self { derived: hash, ..Self::default() },
            false => Self { own: hash, ..Self::default() },
        }
    }
}

impl Add for Checksum {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { own: self.own + other.own, derived: self.derived + other.derived }
    }
}

impl Sum for Checksum {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// Keyed by namespace, or by the Site label for cluster-scoped objects.
type Checksums = HashMap<String, Checksum>;

pub struct SharedMetadata {
    pub started: Instant,
    pub ended: Instant,
    pub(super) versions: ReadVersions,
    /// Keyed by the URL path of the kind.
    kinds: HashMap<String, Checksums>,
}

impl SharedMetadata {
    pub async fn take(client: &Client, kinds: &Kinds) -> Result<Self, CollectError> {
        let started = Instant::now();
        let all = kinds.namespaced_data().chain(kinds.cluster_scoped_data()).map(|kind| {
            let labels = (!kind.namespaced).then(|| names::LABEL_SITE.to_owned());
            fold(client.into(), ListScope { kind: kind.clone(), namespace: None, labels }, add)
        });
        let mut all = stream::iter(all.collect::<Vec<_>>()).buffer_unordered(MAX_IN_FLIGHT);
        let (mut versions, mut kinds) = (ReadVersions::default(), HashMap::new());
        while let Some(MetadataScan { listed, versions: pages, found }) = all.try_next().await? {
            pages.iter().for_each(|version| record_version(&mut versions, &listed, version));
            kinds.insert(listed.kind.path(None), found);
        }
        Ok(Self { started, ended: Instant::now(), versions, kinds })
    }

    /// Returns the checksum of one list of a site, or `None` if the kind was not served at the
    /// time.
    pub(super) fn checksum(&self, listed: &ListScope, site: &str) -> Option<Checksum> {
        let all = self.kinds.get(&listed.kind.path(None))?;
        Some(all.get(listed.namespace.as_deref().unwrap_or(site)).copied().unwrap_or_default())
    }
}

fn add(all: &mut Checksums, object: ObjectStamp, metadata: &Value) {
    let ObjectStamp { key, version, derived, ephemeral: is_ephemeral } = object;
    let owner = key.namespace.as_deref().or(metadata["labels"][names::LABEL_SITE].as_str());
    if let Some(owner) = owner.filter(|_| !is_ephemeral) {
        let sum = all.entry(owner.to_owned()).or_default();
        *sum = *sum + Checksum::of(&key.to_string(), &version, derived);
    }
}
