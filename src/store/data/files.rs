//! The gateway's view of the store: it can list, read and add the files of restic repositories. It
//! has no keys, and it cannot delete a file or change its content.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{BoxStream, TryStreamExt};
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode,
    Result,
};

use super::generation::{CONFIG, Repository};
use crate::store::backend::options::Options;
use crate::store::backend::{connect, store_url, upload};
use crate::store::error::StoreError;

#[derive(Clone, Debug)]
pub struct RepositoryFiles {
    objects: Arc<dyn ObjectStore>,
    is_directory: bool,
}

fn path(repository: &Repository, name: &str) -> Path {
    Path::from(format!("{}/{name}", repository.directory()))
}

impl RepositoryFiles {
    pub fn open(options: &Options) -> Result<Self, StoreError> {
        let objects = connect::connect(options)?;
        Ok(Self { objects, is_directory: store_url::parse(&options.url)?.scheme() == "file" })
    }

    #[cfg(test)]
    pub fn over(objects: Arc<dyn ObjectStore>) -> Self {
        Self { objects, is_directory: false }
    }

    pub fn list(
        &self,
        repository: &Repository,
        directory: &str,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(Some(&path(repository, directory)))
    }

    pub async fn size(&self, repository: &Repository, name: &str) -> Result<u64> {
        Ok(self.objects.head(&path(repository, name)).await?.size)
    }

    pub async fn read(
        &self,
        repository: &Repository,
        name: &str,
        range: Option<GetRange>,
    ) -> Result<GetResult> {
        let options = GetOptions { range, ..GetOptions::default() };
        self.objects.get_opts(&path(repository, name), options).await
    }

    /// Writes a file unless it exists, and reads it back. Returns whether the store has these bytes.
    /// The name must be the digest of the content.
    pub async fn add(&self, repository: &Repository, name: &str, bytes: Bytes) -> Result<bool> {
        let path = path(repository, name);
        match upload::put(&*self.objects, &path, bytes.clone(), PutMode::Create).await {
            Ok(()) | Err(Error::AlreadyExists { .. }) => {}
            Err(error) => return Err(error),
        }
        // A write to an unmounted directory succeeds, but lands below the mount point, where the repository is missing.
        if self.is_directory {
            self.size(repository, CONFIG).await?;
        }

        let stored = match self.objects.get(&path).await {
            // A server that crashed during an upload can keep the file's ETag without its content, and then refuses
            // every conditional write. A plain write is safe, because any other writer of this name has the same bytes.
            Err(Error::NotFound { .. }) => {
                upload::put(&*self.objects, &path, bytes.clone(), PutMode::Overwrite).await?;
                self.objects.get(&path).await?
            }
            stored => stored?,
        };

        let mut stored = stored.into_stream();
        let mut expected = &bytes[..];
        while let Some(piece) = stored.try_next().await? {
            let Some(rest) = expected.strip_prefix(&piece[..]) else { return Ok(false) };
            expected = rest;
        }
        Ok(expected.is_empty())
    }
}
