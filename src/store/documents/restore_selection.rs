//! The backups that a Restore selected from the catalogue. The selection is written once, so new
//! and expired backups do not change it. It is in the store because 10,000 sites do not fit in a
//! status.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout;

impl Store {
    pub async fn restore_selection<T: DeserializeOwned>(
        &self,
        uid: &str,
    ) -> Result<Option<T>, StoreError> {
        self.document(&layout::restore_selection(uid)).await
    }

    /// Records the selection of the Restore with this UID unless one exists. Returns the stored
    /// selection.
    pub async fn record_restore_selection<T>(
        &self,
        uid: &str,
        selection: &T,
    ) -> Result<T, StoreError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.put_once(&layout::restore_selection(uid), selection).await
    }

    /// Returns the writes of the plan to which the Restore with this UID is held.
    pub async fn confirmed_writes<T: DeserializeOwned>(
        &self,
        uid: &str,
    ) -> Result<Option<T>, StoreError> {
        self.document(&layout::confirmed_writes(uid)).await
    }

    pub async fn record_confirmed_writes<T>(&self, uid: &str, writes: &T) -> Result<(), StoreError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.put_once(&layout::confirmed_writes(uid), writes).await.map(drop)
    }
}
