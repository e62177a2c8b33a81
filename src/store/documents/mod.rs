//! Small documents beside the archives: what people decided, and what must be known when the
//! cluster is gone. Each is signed together with its place, so that none can be put in another's,
//! and encrypted as archives are.

pub mod drills;
pub mod ledger;
pub mod messages;
mod page_key;
pub mod policies;
pub mod records;
mod restore_selection;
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
use crate::store::error::{Damage, StoreError};

const READING: usize = 32;

/// The documents of a folder, in order of their places.
#[derive(Debug)]
pub struct Documents<T> {
    pub good: Vec<T>,
    pub refused: Vec<StoreError>,
}

fn statement(place: &str, document: &Value) -> Vec<u8> {
    format!("reprieve.dev/document-signature/v1\n{place}\n{document}").into_bytes()
}

impl Store {
    /// Writes a document, if there is none at this place yet, and gives the one that is there.
    async fn put_once<T>(&self, place: &str, document: &T) -> Result<T, StoreError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.create(&Path::from(place), self.seal_document(place, document)?).await?;
        let there = self.document(place).await?;
        there.ok_or_else(|| self.not_written(format!("{place} was written, and is not there")))
    }

    pub(in crate::store) async fn put_over<T: Serialize>(
        &self,
        place: &str,
        document: &T,
    ) -> Result<(), StoreError> {
        let payload = PutPayload::from(self.seal_document(place, document)?);
        self.is_there().await?;
        let objects = self.destination(place)?;
        let put = objects.put(&Path::from(place), payload).await;
        put.map(drop).map_err(|error| self.unwritable(error))
    }

    /// The document at this place. None: there is none.
    pub(in crate::store) async fn document<T: DeserializeOwned>(
        &self,
        place: &str,
    ) -> Result<Option<T>, StoreError> {
        let Some(bytes) = self.get(&Path::from(place)).await? else { return Ok(None) };
        let bad = |damage| StoreError::Document { location: place.to_owned(), damage };
        match self.encryption.unseal(bytes).await {
            Ok(text) => {
                let parse = |store: &Self| store.document_in::<T>(place, &text);
                self.parse_signed(place, &text, parse).await?.map(Some).map_err(bad)
            }
            Err(Fault::Store(error)) => Err(self.unreadable(error)),
            Err(Fault::Damage(damage)) => Err(bad(damage)),
        }
    }

    /// Every document below this folder, whatever else is wrong with one of them.
    pub(in crate::store) async fn documents<T: DeserializeOwned>(
        &self,
        folder: &str,
    ) -> Result<Documents<T>, StoreError> {
        let mut places = self.places(folder).await?;
        places.sort();
        self.documents_at(places).await
    }

    async fn places(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let mut files = self.list(folder).await?;
        if files.is_empty() {
            // A volume that is not mounted is an empty folder, and may have come back since.
            self.is_there().await?;
            files = self.list(folder).await?;
        }
        let places = files.iter().map(|file| file.location.to_string());
        Ok(places.filter(|place| place.ends_with(".json")).collect())
    }

    /// The documents at these places, in their order, whatever is wrong with one of them.
    async fn documents_at<T: DeserializeOwned>(
        &self,
        places: Vec<String>,
    ) -> Result<Documents<T>, StoreError> {
        let reads = places.into_iter().map(|place| async move { self.document(&place).await });
        let reads: Vec<_> = reads.collect();
        let mut reads = futures::stream::iter(reads).buffered(READING);
        let mut found = Documents { good: vec![], refused: vec![] };
        while let Some(read) = reads.next().await {
            match read {
                Ok(document) => found.good.extend(document),
                Err(error) if error.may_pass() => return Err(error),
                Err(error) => found.refused.push(error),
            }
        }
        Ok(found)
    }

    fn seal_document<T: Serialize>(&self, place: &str, document: &T) -> Result<Bytes, StoreError> {
        let document = serde_json::to_value(document).map_err(|error| self.not_written(error))?;
        let statement = statement(place, &document);
        let mut sealed = json!({ "document": document });
        self.keys.sign_into(&mut sealed, &statement);
        let sealed = self.encryption.seal(format!("{sealed}\n").as_bytes());
        sealed.map_err(|error| self.not_written(error))
    }

    pub(in crate::store) fn document_in<T: DeserializeOwned>(
        &self,
        place: &str,
        text: &[u8],
    ) -> Result<T, Damage> {
        let corrupt = |error: serde_json::Error| Damage::Corrupt(error.to_string());
        let mut sealed: Map<String, Value> = serde_json::from_slice(text).map_err(corrupt)?;
        let mut take = |field: &str| sealed.remove(field).unwrap_or_default();
        let signature: Option<Signature> =
            serde_json::from_value(take("signature")).map_err(corrupt)?;
        let document = take("document");
        self.keys.check(&statement(place, &document), signature.as_ref())?;
        serde_json::from_value(document).map_err(corrupt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fixtures::{memory, purge, signed_by, unmounted};
    use crate::store::layout;

    #[tokio::test]
    async fn the_ledger_is_written_once_and_only_by_us() {
        let anybody = memory();
        let ours = signed_by("signing", &anybody);
        ours.note_purge(&purge("u-1", "first")).await.unwrap();
        ours.note_purge(&purge("u-1", "second")).await.unwrap();
        let found = ours.purges_of("s-1").await.unwrap();
        assert_eq!((found.good.len(), found.refused.len()), (1, 0));
        assert_eq!(found.good[0].request, "first");
        assert!(ours.purges_of("s-2").await.unwrap().good.is_empty());

        // One that was copied to another place, and one that nobody has signed.
        let bytes = anybody.objects.get(&Path::from(layout::purge("s-1", "u-1"))).await.unwrap();
        let payload = PutPayload::from(bytes.bytes().await.unwrap());
        let other = Path::from(layout::purge("s-1", "u-2"));
        anybody.objects.put(&other, payload).await.unwrap();
        anybody.note_purge(&purge("u-3", "forged")).await.unwrap();
        let found = ours.purges().await.unwrap();
        assert_eq!(found.good, [purge("u-1", "first")]);
        let why: Vec<String> = found.refused.iter().map(ToString::to_string).collect();
        assert!(why[0].contains("u-2.json") && why[0].contains("not what was signed"), "{why:?}");
        assert!(why[1].contains("u-3.json") && why[1].contains("is not signed"), "{why:?}");
        // Nor can a purge be noted over it: somebody has to look at that first.
        assert!(ours.note_purge(&purge("u-3", "ours")).await.is_err());
    }

    #[tokio::test]
    async fn a_store_that_is_gone_is_not_an_empty_one() {
        let store = unmounted();
        assert!(store.newest_backups().await.is_err(), "nothing is there, not even the probe");
        // A write would make the folder anew, where nobody looks for it.
        let error = store.put_over("policies/p/u.json", &json!({})).await.unwrap_err();
        assert!(error.to_string().contains("without even the probe"), "{error}");
        assert!(store.put_once("restores/u.json", &json!({})).await.is_err());
        store.probe().await.unwrap();
        assert!(store.newest_backups().await.unwrap().entries.is_empty());
        assert!(store.listing_of("s-1").await.unwrap().entries.is_empty());
    }
}
