//! Writes an archive as a stream.

use std::borrow::Cow;
use std::io::{self, Write as _};

use object_store::PutMode;
use object_store::path::Path;
use sha2::{Digest as _, Sha256};
use zstd::stream::write::Encoder;

use super::format::{Entry, Header, Line, Manifest, Reference};
use crate::cluster::objects::digest::{RootDigest, digest_text};
use crate::store::backend::Store;
use crate::store::backend::upload::Upload;
use crate::store::crypto::encryption::Sink;
use crate::store::error::StoreError;

/// The zstd level. Higher levels gain almost nothing, and lower ones add about a fifteenth to the
/// size.
const LEVEL: i32 = 6;
const CHUNK: usize = 256 * 1024;

/// An archive that is being written. It appears in the store only when it is finished, so dropping
/// the writer never leaves a partial archive.
pub struct ArchiveWriter {
    store: Store,
    location: String,
    header: Header,
    /// Data that is not compressed yet. Most sites fit in one chunk and are compressed at the end,
    /// because an encoder for an unknown input size allocates megabytes.
    plain: Vec<u8>,
    encoder: Option<Encoder<'static, Sink>>,
    upload: Upload,
    count: u64,
    bytes: u64,
    content: Sha256,
    root: RootDigest,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub location: String,
    pub size: u64,
    pub manifest: Manifest,
}

impl ArchiveWriter {
    pub(super) fn new(
        store: &Store,
        location: &str,
        header: &Header,
        mode: PutMode,
    ) -> Result<Self, StoreError> {
        let path = Path::parse(location).map_err(|error| store.write_error(error))?;
        let mut writer = Self {
            store: store.clone(),
            header: header.clone(),
            location: location.to_owned(),
            plain: vec![],
            encoder: None,
            upload: Upload::new(store.destination(location)?, path, mode),
            count: 0,
            bytes: 0,
            content: Sha256::new(),
            root: RootDigest::default(),
        };
        writer.line(&Line::Header(Cow::Borrowed(header)))?;
        Ok(writer)
    }

    fn line(&mut self, line: &Line<'_>) -> Result<(), StoreError> {
        let mut text = serde_json::to_vec(line).expect("a line is serializable");
        text.push(b'\n');
        self.content.update(&text);
        self.bytes += text.len() as u64;
        self.plain.append(&mut text);
        Ok(())
    }

    /// Compresses the pending data into memory.
    fn compress(&mut self, is_complete: bool) -> io::Result<&mut Encoder<'static, Sink>> {
        let mut encoder = match self.encoder.take() {
            Some(encoder) => encoder,
            None => {
                let mut encoder = Encoder::new(self.store.encryption.sink()?, LEVEL)?;
                encoder.include_checksum(true)?;
                if is_complete {
                    encoder.set_pledged_src_size(Some(self.plain.len() as u64))?;
                }
                encoder
            }
        };
        encoder.write_all(&std::mem::take(&mut self.plain))?;
        Ok(self.encoder.insert(encoder))
    }

    pub async fn add(&mut self, entry: &Entry) -> Result<(), StoreError> {
        self.line(&Line::Object(Cow::Borrowed(entry)))?;
        if !entry.derived {
            self.root.add(&entry.key, &entry.digest);
            self.count += 1;
        }
        if self.plain.len() >= CHUNK {
            let store = self.store.clone();
            let compressed =
                self.compress(false).map_err(|error| store.write_error(error))?.get_mut();
            if compressed.len() >= CHUNK {
                let chunk = compressed.take();
                self.upload.put(chunk).await.map_err(|error| store.unwritable(error))?;
            }
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Written, StoreError> {
        let (count, root) = (self.count, std::mem::take(&mut self.root));
        self.end(count, root.finish()).await
    }

    /// Finishes an archive that refers to the objects of another archive of the site. `objects` is
    /// the manifest of that archive.
    pub async fn refer(
        mut self,
        location: &str,
        objects: &Manifest,
    ) -> Result<Written, StoreError> {
        let content_digest = objects.content_digest.clone();
        let reference = Reference { location: location.to_owned(), content_digest };
        self.line(&Line::Reference(Cow::Owned(reference)))?;
        self.end(objects.count, objects.root_digest.clone()).await
    }

    async fn end(mut self, count: u64, root_digest: String) -> Result<Written, StoreError> {
        // This cluster may have lost ownership of the store during the upload.
        if let Err(error) = self.store.destination(&self.location).map(drop) {
            self.abort().await;
            return Err(error);
        }
        let mut manifest = Manifest {
            count,
            bytes: self.bytes,
            content_digest: digest_text(std::mem::take(&mut self.content)),
            root_digest,
            signature: None,
        };
        manifest.signature = self.store.keys.sign(&manifest.statement(&self.header));
        self.line(&Line::Manifest(Cow::Borrowed(&manifest)))?;
        let compressed = self.compress(true).map(drop);
        let encoder =
            compressed.map(|()| self.encoder.take().expect("compression created the encoder"));
        let rest = encoder.and_then(Encoder::finish).and_then(Sink::finish);
        let rest = rest.map_err(|error| self.store.write_error(error))?;
        let unwritable = |error| self.store.unwritable(error);
        self.upload.put(rest).await.map_err(unwritable)?;
        let (size, path) = (self.upload.size, self.upload.path.clone());
        self.upload.finish().await.map_err(unwritable)?;
        self.store.confirm_write(&path).await?;
        Ok(Written { location: self.location, size, manifest })
    }

    /// Aborts the upload and removes any parts that were already uploaded.
    pub async fn abort(self) {
        if let Err(error) = self.upload.abort().await {
            let location = self.location;
            tracing::debug!(location, %error, "cannot remove the parts of an aborted upload");
        }
    }
}
