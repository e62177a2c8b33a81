//! Uploads a file to the store, in one request or in parts.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{
    Error, ObjectStore, ObjectStoreExt, PutMode, PutPayload, Result, WriteMultipart,
};

use crate::store::error_hints::causes;

/// The part size, which is the minimum that S3 accepts. Files up to this size take one request.
const PART: usize = 5 * 1024 * 1024;
/// Parts in flight. Together with `PART`, this bounds the memory of an upload.
const PARTS: usize = 2;

/// A file that is being uploaded. It is invisible until it is finished.
pub struct Upload {
    objects: Arc<dyn ObjectStore>,
    pub path: Path,
    mode: PutMode,
    out: Out,
    pub size: u64,
}

enum Out {
    Single(Vec<u8>),
    Parts(WriteMultipart),
}

impl Upload {
    pub fn new(objects: Arc<dyn ObjectStore>, path: Path, mode: PutMode) -> Self {
        Self { objects, path, mode, out: Out::Single(vec![]), size: 0 }
    }

    pub async fn put(&mut self, chunk: Vec<u8>) -> Result<()> {
        self.size += chunk.len() as u64;
        match &mut self.out {
            Out::Single(buffer) if buffer.len() + chunk.len() <= PART => buffer.extend(chunk),
            Out::Single(buffer) => {
                let upload = self.objects.put_multipart(&self.path).await?;
                let mut parts = WriteMultipart::new_with_chunk_size(upload, PART);
                parts.put(Bytes::from(std::mem::take(buffer)));
                parts.put(Bytes::from(chunk));
                self.out = Out::Parts(parts);
            }
            Out::Parts(parts) => {
                parts.wait_for_capacity(PARTS).await?;
                parts.put(Bytes::from(chunk));
            }
        }
        Ok(())
    }

    /// Completes the upload. In create mode, an existing file is an error.
    pub async fn finish(self) -> Result<()> {
        match self.out {
            Out::Single(bytes) => put(&*self.objects, &self.path, bytes.into(), self.mode).await,
            Out::Parts(parts) => {
                if self.mode == PutMode::Create
                    && let Err(error) = require_absent(&*self.objects, &self.path).await
                {
                    // Abandoned parts would incur storage costs.
                    let _ = parts.abort().await;
                    return Err(error);
                }
                parts.finish().await.map(|_| ())
            }
        }
    }

    /// Aborts the upload and removes any parts that were already uploaded.
    pub async fn abort(self) -> Result<()> {
        match self.out {
            Out::Single(_) => Ok(()),
            Out::Parts(parts) => parts.abort().await,
        }
    }
}

/// Writes a small file. In create mode it looks for the file first, because some stores ignore the condition.
pub async fn put(
    objects: &dyn ObjectStore,
    path: &Path,
    bytes: Bytes,
    mode: PutMode,
) -> Result<()> {
    if mode != PutMode::Create {
        return objects.put_opts(path, bytes.into(), mode.into()).await.map(drop);
    }
    require_absent(objects, path).await?;
    put_with_condition(objects, path, bytes).await
}

/// Creates a file, with the condition that it is absent if the store supports that.
pub(super) async fn put_with_condition(
    objects: &dyn ObjectStore,
    path: &Path,
    bytes: Bytes,
) -> Result<()> {
    let payload = PutPayload::from(bytes);
    match objects.put_opts(path, payload.clone(), PutMode::Create.into()).await {
        Err(error) if matches!(error, Error::NotImplemented { .. }) || cannot_link(&error) => {
            objects.put(path, payload).await.map(drop)
        }
        result => result.map(drop),
    }
}

async fn require_absent(objects: &dyn ObjectStore, path: &Path) -> Result<()> {
    match exists(objects, path).await? {
        true => Err(Error::AlreadyExists {
            path: path.to_string(),
            source: "written by another attempt".into(),
        }),
        false => Ok(()),
    }
}

pub(super) async fn exists(objects: &dyn ObjectStore, path: &Path) -> Result<bool> {
    let found = match objects.head(path).await {
        // The response to a HEAD has no body, so only a GET returns the server's reason.
        Err(Error::PermissionDenied { .. } | Error::Unauthenticated { .. }) => {
            objects.get(path).await.map(drop)
        }
        result => result.map(drop),
    };
    match found {
        Err(Error::NotFound { .. }) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Whether a file's version ID shows that the bucket may keep old versions.
pub fn is_versioned(version: Option<&str>) -> bool {
    version.is_some_and(|it| !["", "null"].contains(&it))
}

/// Whether the file system does not support hard links, like many network shares. They report "not
/// supported" or EPERM, which differs from the EACCES of missing permissions.
fn cannot_link(error: &Error) -> bool {
    const EPERM: i32 = 1;
    causes(error).find_map(|cause| cause.downcast_ref::<std::io::Error>()).is_some_and(|error| {
        error.raw_os_error() == Some(EPERM) || error.kind() == ErrorKind::Unsupported
    })
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn distinguishes_missing_hard_links_from_missing_permissions() {
        for (number, expected) in [(1, true), (95, true), (38, true), (13, false), (28, false)] {
            let source = Box::new(std::io::Error::from_raw_os_error(number));
            let error = Error::Generic { store: "LocalFileSystem", source };
            assert_eq!(cannot_link(&error), expected, "{error}");
        }
    }

    #[tokio::test]
    async fn multipart_upload_does_not_overwrite_in_create_mode() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let path = Path::from("large");
        let upload = async |mode: PutMode, byte: u8| {
            let mut upload = Upload::new(objects.clone(), path.clone(), mode);
            for _ in 0..3 {
                upload.put(vec![byte; PART / 2]).await?;
            }
            assert!(matches!(upload.out, Out::Parts(_)));
            upload.finish().await
        };
        let stored = async || objects.get(&path).await.unwrap().bytes().await.unwrap();
        upload(PutMode::Create, 1).await.unwrap();
        let error = upload(PutMode::Create, 2).await.unwrap_err();
        assert!(matches!(error, Error::AlreadyExists { .. }), "{error}");
        assert_eq!(
            (stored().await[0], stored().await.len()),
            (1, PART / 2 * 3),
            "the first upload is unchanged"
        );
        upload(PutMode::Overwrite, 3).await.unwrap();
        assert_eq!(stored().await[0], 3);
    }
}
