//! The end of a purged Site's data: the order to erase its backups early, and the record that they
//! are gone.

use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::Documents;
pub use super::earlier_owners::EarlierOwners;
use super::ledger::{Purge, Restored};
use crate::kinds::{TargetKind, Time};
use crate::store::backend::Store;
use crate::store::catalogue::Listing;
use crate::store::crypto::signing::Keys;
use crate::store::error::{Damage, StoreError};
use crate::store::layout::{self, ERASE_ORDERS, ERASURES, of_purge};

pub const ORDER_FORMAT: &str = "reprieve.dev/erase-order/v1";
pub const FORMAT: &str = "reprieve.dev/erasure/v1";

/// Written when a request with the action `Erase` has passed every gate. It applies to one purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EraseOrder {
    pub format: String,
    pub id: String,
    /// The UID of the purged Site.
    pub uid: String,
    pub time: Time,
    pub request: String,
    pub request_uid: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Erasure {
    pub format: String,
    /// When the operator found the last archive, data key and retained volume gone.
    pub time: Time,
    pub purge: Purge,
    /// The request that erased the backups before they expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased_early_by: Option<String>,
    /// What Reprieve could not erase.
    pub not_erased: Vec<String>,
    /// The public key that signs this record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
}

impl Erasure {
    /// Reads the result of [`Store::signed_erasure`].
    pub fn verified(text: &[u8], keys: &Keys) -> Result<Self, Damage> {
        #[derive(Deserialize)]
        struct Signed {
            document: Erasure,
        }

        let claimed = serde_json::from_slice::<Signed>(text);
        let Purge { id, uid, .. } =
            claimed.map_err(|error| Damage::Corrupt(error.to_string()))?.document.purge;
        super::verified(keys, &of_purge(ERASURES, &id, &uid), text)
    }
}

/// A snapshot of an expired backup that a cluster could not delete, as releases without a disk ledger noted it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftSnapshot {
    format: String,
    pub driver: String,
    pub handle: String,
}

/// What the store knows about the ID of a purged Site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgedSite {
    /// The last purge of the ID.
    pub purge: Purge,
    /// Why the backups of the ID may belong to a tenant that was not purged.
    pub doubt: Option<String>,
    pub legal_hold: Option<String>,
    pub tenant: String,
    pub backups: usize,
    /// What `backups` and `files` leave out.
    pub earlier: EarlierOwners,
    /// The number of the Site's archives, catalogue entries, retention documents and keys.
    pub files: usize,
    pub order: Option<EraseOrder>,
    pub erasure: Option<Erasure>,
}

impl PurgedSite {
    /// Whether an erase order applies to what the store has of this Site.
    pub fn is_to_be_erased(&self) -> bool {
        self.order.is_some() && self.doubt.is_none() && self.legal_hold.is_none()
    }
}

/// Explains why the backups of an ID may belong to a Site that is still wanted. `purge` is the last one of the ID.
pub fn doubt(purge: &Purge, restored: &[Restored], listing: &Listing) -> Option<String> {
    if let Some(it) = restored.iter().find(|it| it.time >= purge.time) {
        Some(format!("Restore {} restored the Site at {}, after its purge", it.restore, it.time))
    } else if let Some(it) = listing.entries.iter().find(|it| it.time > purge.time) {
        Some(format!("backup {} is newer than the purge at {}", it.backup, purge.time))
    } else {
        listing.refused.first().map(ToString::to_string)
    }
}

impl Store {
    /// Returns `None` if no Site with this ID was purged or released. Fails if a record in the ledger
    /// is unreadable.
    pub async fn purged_site(&self, id: &str) -> Result<Option<PurgedSite>, StoreError> {
        let (purges, restored) = (self.purges_of(id).await?, self.restored_of(id).await?);
        if let Some(error) = purges.refused.into_iter().chain(restored.refused).next() {
            return Err(error);
        }
        let of_sites: Vec<_> =
            purges.good.into_iter().filter(|purge| purge.kind == TargetKind::Site).collect();
        let Some(purge) = of_sites.iter().max_by_key(|purge| purge.time).cloned() else {
            return Ok(None);
        };
        let listing = self.listing_of(id).await?;
        let doubt = doubt(&purge, &restored.good, &listing);
        let mut tenant = purge.details.tenant.clone();
        if let (None, Some(entry)) = (&tenant, listing.entries.last()) {
            tenant = self.tenant_of(entry).await?.map(|tenant| tenant.name);
        }
        let (mut entries, mut files) = (vec![], vec![]);
        for entry in &listing.entries {
            let is_earlier = entry.site.uid != purge.uid;
            let tenant = if is_earlier { self.tenant_of(entry).await } else { Ok(None) };
            // A tenant that today's keys cannot decrypt matches no other.
            entries.push((entry, tenant.map_or(Some(String::new()), |it| it.map(|it| it.name))));
        }
        for directory in [layout::SITES, layout::DATA_KEYS, "retention"] {
            let all = self.list(&format!("{directory}/{}", layout::segment(id))).await?;
            files.extend(
                all.into_iter().map(|it| (it.location.to_string(), it.last_modified.into())),
            );
        }
        let history = self.lineage(id, None).await?.of(purge.time);
        let earlier = EarlierOwners::of(&purge, &history, &of_sites, &entries, &files);
        Ok(Some(PurgedSite {
            doubt,
            legal_hold: self.legal_hold_after(&purge).await?,
            tenant: tenant.unwrap_or_else(|| purge.name.clone()),
            backups: listing.entries.len() - earlier.backups,
            files: files.iter().filter(|it| !earlier.have(&it.0)).count(),
            earlier,
            order: self.document(&of_purge(ERASE_ORDERS, id, &purge.uid)).await?,
            erasure: self.document(&of_purge(ERASURES, id, &purge.uid)).await?,
            purge,
        }))
    }

    /// A released Site can live on under another ID, so a hold on its name counts too.
    async fn legal_hold_after(&self, purge: &Purge) -> Result<Option<String>, StoreError> {
        let mut hold = self.legal_hold(&purge.id).await?;
        if purge.details.released {
            for record in self.legal_holds().await?.good.iter().filter(|it| it.site == purge.name) {
                hold = hold.or(self.legal_hold(&record.id).await?);
            }
        }
        Ok(hold)
    }

    pub async fn left_snapshots(&self, id: &str) -> Result<Vec<LeftSnapshot>, StoreError> {
        self.documents(&format!("{}/{}", layout::LEFT_SNAPSHOTS, layout::segment(id)))
            .await?
            .complete()
    }

    /// Describes what a bucket still holds of a purged Site, if it gave its files version IDs at the purge or does so now.
    pub async fn old_versions(&self, purge: &Purge) -> Result<Option<String>, StoreError> {
        for location in [&layout::purge(&purge.id, &purge.uid), layout::HEARTBEAT] {
            let version = match self.objects.head(&Path::from(location)).await {
                Err(object_store::Error::NotFound { .. }) => None,
                found => found.map_err(|error| self.unreadable(error))?.version,
            };
            if crate::store::backend::upload::is_versioned(version.as_deref()) {
                let id = layout::segment(&purge.id);
                return Ok(Some(format!(
                    "old versions of the archives, volume data and keys in sites/{id}/, data/{id}/ and keys/{id}/: \
                 the bucket has version IDs, so they can stay readable until a lifecycle rule or you delete them"
                )));
            }
        }
        Ok(None)
    }

    /// Counts the files of the Site's restic repositories, including any whose key is gone.
    pub async fn data_files(&self, site: &PurgedSite) -> Result<usize, StoreError> {
        let all =
            self.list(&format!("{}/{}", layout::DATA, layout::segment(&site.purge.id))).await?;
        Ok(all.iter().filter(|it| !site.earlier.have(it.location.as_ref())).count())
    }

    pub async fn order_erasure(&self, order: &EraseOrder) -> Result<(), StoreError> {
        self.put_once(&of_purge(ERASE_ORDERS, &order.id, &order.uid), order).await.map(drop)
    }

    pub async fn erase_orders(&self) -> Result<Documents<EraseOrder>, StoreError> {
        self.documents(ERASE_ORDERS).await
    }

    pub async fn record_erasure(&self, erasure: &Erasure) -> Result<(), StoreError> {
        let Purge { id, uid, .. } = &erasure.purge;
        self.put_once(&of_purge(ERASURES, id, uid), erasure).await.map(drop)
    }

    /// Returns the record of an erasure with its signature, but without its encryption.
    pub async fn signed_erasure(&self, purge: &Purge) -> Result<Option<Vec<u8>>, StoreError> {
        self.decrypted(&of_purge(ERASURES, &purge.id, &purge.uid)).await
    }

    pub async fn erasures(&self) -> Result<Documents<Erasure>, StoreError> {
        self.documents(ERASURES).await
    }

    /// Whether every document that this store accepts has a valid signature of a trusted key.
    pub fn requires_signatures(&self) -> bool {
        !self.keys.accepts_unsigned()
    }
}
