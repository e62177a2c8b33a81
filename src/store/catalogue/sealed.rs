//! The parts of a catalogue entry that are encrypted whenever archives are: the tenant's name and
//! contacts, and the PersistentVolumes.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::entry::{CatalogueEntry, CataloguedTenant};
use super::storage::Volumes;
use crate::kinds::Tenant;
use crate::store::backend::Store;
use crate::store::crypto::encryption::Fault;
use crate::store::error::{Damage, StoreError};
use crate::store::layout;

impl Store {
    /// Returns the entry as it is stored.
    pub(super) fn sealed(&self, entry: &CatalogueEntry) -> Result<CatalogueEntry, StoreError> {
        let mut entry = entry.clone();
        if !self.encryption.is_enabled() {
            return Ok(entry);
        }
        if let Some(CataloguedTenant::Clear(tenant)) = &entry.tenant {
            entry.tenant = Some(CataloguedTenant::Encrypted {
                encrypted: self.encrypt_field(&json!(tenant))?,
            });
        }
        if let Some(storage) = &mut entry.storage
            && let Volumes::Clear(volumes) = &storage.volumes
        {
            storage.volumes = Volumes::Encrypted(self.encrypt_field(&json!(volumes))?);
        }
        Ok(entry)
    }

    /// Returns the tenant of a backup, or `None` for an entry from an older version.
    pub async fn tenant_of(&self, entry: &CatalogueEntry) -> Result<Option<Tenant>, StoreError> {
        match &entry.tenant {
            None => Ok(None),
            Some(CataloguedTenant::Clear(tenant)) => Ok(Some(tenant.clone())),
            Some(CataloguedTenant::Encrypted { encrypted }) => {
                self.decrypt_field(entry, encrypted).await.map(Some)
            }
        }
    }

    /// Returns the PersistentVolumes of a backup, by PVC. An entry from an older version has none.
    pub async fn volumes_of(
        &self,
        entry: &CatalogueEntry,
    ) -> Result<BTreeMap<String, Value>, StoreError> {
        match entry.storage.as_ref().map(|storage| &storage.volumes) {
            None => Ok(BTreeMap::new()),
            Some(Volumes::Clear(volumes)) => Ok(volumes.clone()),
            Some(Volumes::Encrypted(encrypted)) => self.decrypt_field(entry, encrypted).await,
        }
    }

    fn encrypt_field(&self, value: &Value) -> Result<String, StoreError> {
        let sealed = self.encryption.seal(value.to_string().as_bytes());
        Ok(STANDARD.encode(sealed.map_err(|error| self.write_error(error))?))
    }

    async fn decrypt_field<T: DeserializeOwned>(
        &self,
        entry: &CatalogueEntry,
        encrypted: &str,
    ) -> Result<T, StoreError> {
        let location = layout::catalogue_entry(&entry.location);
        let bad = |damage| StoreError::Entry { location: location.clone(), damage };
        let corrupt = |error: String| bad(Damage::Corrupt(error));
        let sealed = STANDARD.decode(encrypted).map_err(|error| corrupt(error.to_string()))?;
        let text = match self.encryption.unseal(sealed.into()).await {
            Ok(text) => text,
            Err(Fault::Store(error)) => return Err(self.unreadable(error)),
            Err(Fault::Damage(damage)) => return Err(bad(damage)),
        };
        serde_json::from_slice(&text).map_err(|error| corrupt(error.to_string()))
    }
}
