//! The directory or bucket for tenant pages. The operator overwrites these small files, and a
//! separate server serves them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, ObjectStore, ObjectStoreExt, PutOptions, PutPayload,
};

use super::backend::connect;
use super::backend::options::Options;
use super::error::StoreError;
use super::error_hints::describe;

#[derive(Clone, Debug)]
pub struct PageFiles {
    objects: Arc<dyn ObjectStore>,
    url: String,
}

impl PageFiles {
    pub fn open(url: &str, timeout: Duration) -> Result<Self, StoreError> {
        let objects = connect::connect(&Options { timeout, ..Options::new(url) })?;
        Ok(Self { objects, url: url.to_owned() })
    }

    pub async fn write(
        &self,
        path: &str,
        kind: &'static str,
        text: String,
    ) -> Result<(), StoreError> {
        let (path, payload) = (Path::from(path), PutPayload::from(text));
        let attributes = Attributes::from_iter([
            (Attribute::ContentType, kind),
            (Attribute::CacheControl, "no-cache"),
        ]);
        let options = PutOptions { attributes, ..PutOptions::default() };
        let written = match self.objects.put_opts(&path, payload.clone(), options).await {
            // A local directory does not support attributes.
            Err(Error::NotImplemented { .. }) => self.objects.put(&path, payload).await,
            written => written,
        };
        written.map(drop).map_err(|error| StoreError::Unwritable {
            url: self.url.clone(),
            why: describe(&error, &self.url),
        })
    }

    pub async fn read(&self, path: &str) -> Result<Option<Bytes>, StoreError> {
        let read = async { self.objects.get(&Path::from(path)).await?.bytes().await };
        match read.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.unreadable(&error)),
        }
    }

    /// Lists all files with this name, in any directory.
    pub async fn all(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let files = self.objects.list(None).map_ok(|file| file.location.to_string());
        let files: Vec<String> =
            files.try_collect().await.map_err(|error| self.unreadable(&error))?;
        Ok(files.into_iter().filter(|file| file.rsplit('/').next() == Some(name)).collect())
    }

    pub async fn remove(&self, path: &str) -> Result<(), StoreError> {
        match self.objects.delete(&Path::from(path)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.unreadable(&error)),
        }
    }

    fn unreadable(&self, error: &Error) -> StoreError {
        StoreError::Unreadable { url: self.url.clone(), why: describe(error, &self.url) }
    }
}
