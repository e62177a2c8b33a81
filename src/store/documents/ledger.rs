//! The ledger: an append-only record of purges and their restores. After the loss of a cluster, it
//! distinguishes lost sites from deliberately purged ones.

use serde::{Deserialize, Serialize};

use super::Documents;
use crate::kinds::{ExternalResource, TargetKind, Time};
use crate::store::archive::format::Identity;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

pub const FORMAT: &str = "reprieve.dev/ledger/v1";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Purge {
    pub format: String,
    pub kind: TargetKind,
    pub id: String,
    pub name: String,
    pub uid: String,
    /// The time just before the entity's final deletion.
    pub time: Time,
    pub request: String,
    pub request_uid: String,
    pub digest: String,
    pub requested_by: String,
    pub approved_by: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The Site that contained the App. Unset for a Site, and in records from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<Identity>,
    /// The custom resources that owned data outside the cluster, as the plan lists them. The data of
    /// those that are `retainable` still exists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<ExternalResource>,
    /// The number of these custom resources, if the list is incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_count: Option<i64>,
    #[serde(flatten)]
    pub details: PurgeDetails,
}

/// The fields of a [`Purge`] that older versions did not record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PurgeDetails {
    /// Whether the Site was released from Reprieve, so that its namespaces still exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<String>,
    /// The name of the DeletionPolicy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
}

/// Records that a Restore recreated a purged entity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    pub format: String,
    pub id: String,
    pub time: Time,
    pub restore: String,
    pub restore_uid: String,
}

impl Purge {
    /// Returns `purged` or `released`.
    pub fn verb(&self) -> &'static str {
        if self.details.released { "released" } else { "purged" }
    }

    /// Returns the name and ID of the purged Site, or of the App's Site. Returns `None` for App
    /// records from older versions.
    pub fn site_of(&self) -> Option<(&str, &str)> {
        match self.kind {
            TargetKind::Site => Some((&self.name, &self.id)),
            TargetKind::App => self.site.as_ref().map(|site| (&*site.name, &*site.id)),
        }
    }
}

impl Store {
    /// Records the purge of an entity. The first record for a UID is never replaced.
    pub async fn record_purge(&self, purge: &Purge) -> Result<(), StoreError> {
        let location = layout::purge(&purge.id, &purge.uid);
        self.put_once(&location, purge).await.map(drop)
    }

    pub async fn purges_of(&self, id: &str) -> Result<Documents<Purge>, StoreError> {
        self.documents(&layout::purges_of(id)).await
    }

    pub async fn purges(&self) -> Result<Documents<Purge>, StoreError> {
        self.documents(layout::PURGES).await
    }

    pub async fn record_restored(&self, restored: &Restored) -> Result<(), StoreError> {
        let location = layout::restored(&restored.id, &restored.restore_uid);
        self.put_once(&location, restored).await.map(drop)
    }

    pub async fn restored_of(&self, id: &str) -> Result<Documents<Restored>, StoreError> {
        self.documents(&layout::restored_of(id)).await
    }

    pub async fn restored(&self) -> Result<Documents<Restored>, StoreError> {
        self.documents(layout::RESTORED).await
    }

    /// Returns the purge of the entity with this ID and UID, unless a Restore has undone it.
    pub async fn effective_purge(&self, id: &str, uid: &str) -> Result<Option<Purge>, StoreError> {
        let purges = self.purges_of(id).await?;
        let Some(purge) = purges.good.into_iter().find(|purge| purge.uid == uid) else {
            return Ok(None);
        };
        let restored = self.restored_of(id).await?;
        Ok(restored.good.iter().all(|restored| restored.time < purge.time).then_some(purge))
    }
}
