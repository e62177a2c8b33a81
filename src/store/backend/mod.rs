//! The object store itself: opened, proved, and small objects in it.

pub mod connect;
pub mod options;
pub mod upload;

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ListResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};

use self::options::Options;
use crate::cluster::objects::digest::digest_of;
use crate::store::crypto::encryption::Encryption;
use crate::store::crypto::signing::Keys;
use crate::store::error::StoreError;
use crate::store::error_hints::describe;

/// An object that is written and read back when the store is opened.
pub(in crate::store) const PROBE: &str = "probe";

/// The object store, who signs what is written to it, and who can read that.
#[derive(Clone, Debug)]
pub struct Store {
    pub(in crate::store) objects: Arc<dyn ObjectStore>,
    pub(in crate::store) url: String,
    pub(in crate::store) keys: Arc<Keys>,
    pub(in crate::store) encryption: Arc<Encryption>,
}

impl Store {
    pub async fn open(url: &str) -> Result<Self, StoreError> {
        Self::open_with(Options::new(url)).await
    }

    /// Opens a store, and proves that it can be written and read.
    pub async fn open_with(options: Options) -> Result<Self, StoreError> {
        let url = connect::parse(&options.url)?;
        let objects = connect::connect(&url, &options.settings, options.timeout)?;
        let store = Self {
            keys: Arc::new(options.keys),
            encryption: Arc::new(options.encryption),
            ..Self::over(objects, &options.url)
        };
        store.probe().await?;
        Ok(store)
    }

    /// A store over this backend; `url` is for messages alone.
    pub(crate) fn over(objects: Arc<dyn ObjectStore>, url: &str) -> Self {
        Self { objects, url: url.to_owned(), keys: Arc::default(), encryption: Arc::default() }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// The public half of the key that signs archives, if there is one.
    pub fn signed_by(&self) -> Option<String> {
        self.keys.public().map(|key| key.to_string())
    }

    /// How archives are signed, for the log: the public key, or that there is none.
    pub fn signing(&self) -> String {
        match self.signed_by() {
            Some(key) => format!("{key}, {} trusted", self.keys.trusted()),
            None => format!("none, {} trusted", self.keys.trusted()),
        }
    }

    /// What is dangerous about how this store is used, to be told at the start; none: nothing is.
    pub fn warning(&self) -> Option<&'static str> {
        self.keys.takes_any().then_some(
            "archives of anybody are read: whoever can write to the store can make a restore \
             create what he likes; --signing-key-file ends this (docs/archive-format.md)",
        )
    }

    /// To how many archives are encrypted; 0: they are not.
    pub fn recipients(&self) -> usize {
        self.encryption.names().len()
    }

    pub fn encryption(&self) -> String {
        match self.encryption.names() {
            names if names.is_empty() => "none".to_owned(),
            names => names.join(", "),
        }
    }

    /// The same for as long as archives are signed and encrypted with the same keys.
    pub fn keys_digest(&self) -> String {
        let signer = self.signed_by().unwrap_or_default();
        digest_of(format!("{signer}\n{}", self.encryption()).as_bytes())
    }

    /// Writes a small object as archives are written, and reads it back. One that is there is not written
    /// over, which a bucket may forbid: the answer proves as much.
    pub async fn probe(&self) -> Result<(), StoreError> {
        const CONTENT: &[u8] = b"Reprieve can write here.\n";
        let path = Path::from(PROBE);
        let written = async {
            match upload::put(&*self.objects, &path, CONTENT.into(), PutMode::Create).await {
                Ok(()) | Err(Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(error),
            }
            self.objects.get(&path).await?.bytes().await
        };
        if written.await.map_err(|error| self.unwritable(error))? == CONTENT {
            return Ok(());
        }
        Err(self.not_written(
            "its object probe is not what an operator writes there: delete it, or name another prefix",
        ))
    }

    /// Whether this still is the store that was opened: a folder that is gone, or not mounted, lists
    /// as one that is empty, and would be made anew by whoever writes into it.
    pub async fn is_there(&self) -> Result<(), StoreError> {
        match self.objects.head(&Path::from(PROBE)).await {
            Ok(_) => Ok(()),
            Err(Error::NotFound { .. }) => Err(self.not_read(
                "it is empty, without even the probe that an operator leaves there when it starts",
            )),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    /// Writes a small object that is not there yet; one that is there is left as it is.
    pub(in crate::store) async fn create(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        self.is_there().await?;
        match upload::put(&*self.objects, path, bytes, PutMode::Create).await {
            Ok(()) | Err(Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(self.unwritable(error)),
        }
    }

    pub(in crate::store) async fn get(&self, path: &Path) -> Result<Option<Bytes>, StoreError> {
        match self.objects.get(path).await {
            Ok(found) => found.bytes().await.map(Some).map_err(|error| self.unreadable(error)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    pub(in crate::store) async fn delete_if_there(&self, path: &Path) -> Result<(), StoreError> {
        match self.objects.delete(path).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.unwritable(error)),
        }
    }

    pub(in crate::store) async fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        let all = self.objects.list(Some(&Path::from(folder))).try_collect().await;
        all.map_err(|error| self.unreadable(error))
    }

    /// What lies in this folder itself: objects and folders.
    pub(in crate::store) async fn list_folder(&self, path: &str) -> Result<ListResult, StoreError> {
        let found = self.objects.list_with_delimiter(Some(&Path::from(path))).await;
        found.map_err(|error| self.unreadable(error))
    }

    pub(in crate::store) fn unreadable(&self, error: Error) -> StoreError {
        self.not_read(describe(&error, &self.url))
    }

    pub(in crate::store) fn unwritable(&self, error: Error) -> StoreError {
        self.not_written(describe(&error, &self.url))
    }

    pub(in crate::store) fn not_read(&self, why: impl ToString) -> StoreError {
        StoreError::Unreadable { url: self.url.clone(), why: why.to_string() }
    }

    pub(in crate::store) fn not_written(&self, why: impl ToString) -> StoreError {
        StoreError::Unwritable { url: self.url.clone(), why: why.to_string() }
    }
}
