//! Small documents next to the archives, for decisions and state that must survive the loss of the
//! cluster. They are encrypted like archives. Each signature covers the document's location, so one
//! document cannot replace another.

pub mod disks;
pub mod drills;
mod earlier_owners;
pub mod erasure;
pub mod history;
pub mod ledger;
pub mod legal_holds;
pub mod lineage;
pub mod messages;
pub mod named_requests;
mod page_key;
pub mod policies;
pub mod records;
mod restore_selection;
pub mod scope;
mod shared;
pub mod timings;

use bytes::Bytes;
use futures::stream::StreamExt;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::store::archive::format::Signature;
use crate::store::backend::Store;
use crate::store::crypto::encryption::Fault;
use crate::store::crypto::signing::Keys;
use crate::store::error::{Damage, StoreError};

const MAX_IN_FLIGHT: usize = 32;

/// The documents in a directory, sorted by location.
#[derive(Debug)]
pub struct Documents<T> {
    pub good: Vec<T>,
    pub refused: Vec<StoreError>,
}

impl<T> Documents<T> {
    async fn collect(
        reads: Vec<impl Future<Output = Result<Option<T>, StoreError>>>,
    ) -> Result<Self, StoreError> {
        let mut reads = futures::stream::iter(reads).buffered(MAX_IN_FLIGHT);
        let mut found = Documents { good: vec![], refused: vec![] };
        while let Some(read) = reads.next().await {
            match read {
                Ok(document) => found.good.extend(document),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => found.refused.push(error),
            }
        }
        Ok(found)
    }

    /// Fails if a document is unreadable.
    pub fn complete(mut self) -> Result<Vec<T>, StoreError> {
        self.refused.pop().map_or(Ok(self.good), Err)
    }
}

fn statement(location: &str, document: &Value) -> Vec<u8> {
    format!("reprieve.dev/document-signature/v1\n{location}\n{document}").into_bytes()
}

impl Store {
    /// Writes a document unless one exists at this location. Returns the stored document.
    pub(in crate::store) async fn put_once<T>(
        &self,
        location: &str,
        document: &T,
    ) -> Result<T, StoreError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.create(&Path::from(location), self.seal_document(location, document)?).await?;
        let stored = self.document(location).await?;
        stored.ok_or_else(|| {
            self.write_error(format!("{location} is missing right after it was written"))
        })
    }

    pub(in crate::store) async fn overwrite_document<T: Serialize>(
        &self,
        location: &str,
        document: &T,
    ) -> Result<(), StoreError> {
        let payload = PutPayload::from(self.seal_document(location, document)?);
        self.check_available().await?;
        let (objects, path) = (self.destination(location)?, Path::from(location));
        objects.put(&path, payload).await.map_err(|error| self.unwritable(error))?;
        self.confirm_write(&path).await
    }

    /// Reads the document at this location, if it exists.
    pub(in crate::store) async fn document<T: DeserializeOwned>(
        &self,
        location: &str,
    ) -> Result<Option<T>, StoreError> {
        let Some(text) = self.decrypted(location).await? else { return Ok(None) };
        let bad = |damage| StoreError::Document { location: location.to_owned(), damage };
        let parse = |store: &Self| store.document_in::<T>(location, &text);
        self.parse_signed(location, &text, parse).await?.map(Some).map_err(bad)
    }

    async fn decrypted(&self, location: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(bytes) = self.get(&Path::from(location)).await? else { return Ok(None) };
        self.encryption.unseal(bytes).await.map(Some).map_err(|fault| match fault {
            Fault::Store(error) => self.unreadable(error),
            Fault::Damage(damage) => StoreError::Document { location: location.to_owned(), damage },
        })
    }

    /// Reads every document below this directory. An invalid document does not fail the others.
    pub(in crate::store) async fn documents<T: DeserializeOwned>(
        &self,
        directory: &str,
    ) -> Result<Documents<T>, StoreError> {
        let mut locations = self.document_locations(directory).await?;
        locations.sort();
        self.documents_at(locations).await
    }

    async fn document_locations(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let mut files = self.list(directory).await?;
        if files.is_empty() {
            // An unmounted volume looks like an empty directory. List again, in case it was just
            // remounted.
            self.check_available().await?;
            files = self.list(directory).await?;
        }
        let locations = files.iter().map(|file| file.location.to_string());
        Ok(locations.filter(|location| location.ends_with(".json")).collect())
    }

    /// Reads the documents at these locations, in order. An invalid document does not fail the
    /// others.
    async fn documents_at<T: DeserializeOwned>(
        &self,
        locations: Vec<String>,
    ) -> Result<Documents<T>, StoreError> {
        let reads =
            locations.into_iter().map(|location| async move { self.document(&location).await });
        Documents::collect(reads.collect()).await
    }

    fn seal_document<T: Serialize>(
        &self,
        location: &str,
        document: &T,
    ) -> Result<Bytes, StoreError> {
        let document = serde_json::to_value(document).map_err(|error| self.write_error(error))?;
        let statement = statement(location, &document);
        let mut sealed = json!({ "document": document });
        self.keys.sign_into(&mut sealed, &statement);
        let sealed = self.encryption.seal(format!("{sealed}\n").as_bytes());
        sealed.map_err(|error| self.write_error(error))
    }

    pub(in crate::store) fn document_in<T: DeserializeOwned>(
        &self,
        location: &str,
        text: &[u8],
    ) -> Result<T, Damage> {
        verified(&self.keys, location, text)
    }
}

/// Checks the signature of a decrypted document, which covers its location.
fn verified<T: DeserializeOwned>(keys: &Keys, location: &str, text: &[u8]) -> Result<T, Damage> {
    let corrupt = |error: serde_json::Error| Damage::Corrupt(error.to_string());
    let mut sealed: Map<String, Value> = serde_json::from_slice(text).map_err(corrupt)?;
    let mut take = |field: &str| sealed.remove(field).unwrap_or_default();
    let signature: Option<Signature> =
        serde_json::from_value(take("signature")).map_err(corrupt)?;
    let document = take("document");

    keys.check(&statement(location, &document), signature.as_ref())?;
    serde_json::from_value(document).map_err(corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::{memory, purge, signed_by, unmounted};
    use crate::store::layout;

    #[tokio::test]
    async fn ledger_is_write_once_and_rejects_unsigned_records() {
        let keyless = memory();
        let ours = signed_by("signing", &keyless);
        ours.record_purge(&purge("u-1", "first")).await.unwrap();
        ours.record_purge(&purge("u-1", "second")).await.unwrap();
        let found = ours.purges_of("s-1").await.unwrap();
        assert_eq!((found.good.len(), found.refused.len()), (1, 0));
        assert_eq!(found.good[0].request, "first");
        assert!(ours.purges_of("s-2").await.unwrap().good.is_empty());

        // Add a document that was copied from another location, and an unsigned one.
        let bytes = keyless.objects.get(&Path::from(layout::purge("s-1", "u-1"))).await.unwrap();
        let payload = PutPayload::from(bytes.bytes().await.unwrap());
        let other = Path::from(layout::purge("s-1", "u-2"));
        keyless.objects.put(&other, payload).await.unwrap();
        keyless.record_purge(&purge("u-3", "forged")).await.unwrap();
        let found = ours.purges().await.unwrap();
        assert_eq!(found.good, [purge("u-1", "first")]);
        let [
            StoreError::Document { location: copied, damage: Damage::Forged(_) },
            StoreError::Document { location: unsigned, damage: Damage::Unsigned },
        ] = &found.refused[..]
        else {
            panic!("{:?}", found.refused)
        };
        assert_eq!(*copied, layout::purge("s-1", "u-2"));
        assert_eq!(*unsigned, layout::purge("s-1", "u-3"));
        // A purge cannot overwrite the invalid document. An administrator must inspect it first.
        assert!(ours.record_purge(&purge("u-3", "ours")).await.is_err());
    }

    #[tokio::test]
    async fn unmounted_store_is_not_treated_as_empty() {
        let store = unmounted();
        assert!(store.newest_backups().await.is_err(), "the store has no probe file");
        // A write would recreate the directory on the wrong volume.
        let error = store.overwrite_document("policies/p/u.json", &json!({})).await.unwrap_err();
        assert!(error.to_string().contains("probe"), "{error}");
        assert!(store.put_once("restores/u.json", &json!({})).await.is_err());
        store.probe().await.unwrap();
        assert!(store.newest_backups().await.unwrap().entries.is_empty());
        assert!(store.listing_of("s-1").await.unwrap().entries.is_empty());
    }
}
