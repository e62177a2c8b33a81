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

/// More gains next to nothing, and less costs a fifteenth of the bytes.
const LEVEL: i32 = 6;
const CHUNK: usize = 256 * 1024;

/// An archive that is being written. It is not in the store until it is finished; dropping it
/// before leaves nothing that could be taken for an archive.
pub struct ArchiveWriter {
    store: Store,
    location: String,
    header: Header,
    /// What is not packed yet. Most sites are smaller than this, and packed at the end in one piece: an encoder
    /// that does not know how much comes takes megabytes.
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
        let path = Path::parse(location).map_err(|error| store.not_written(error))?;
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
        let mut text = serde_json::to_vec(line).expect("a line is plain data");
        text.push(b'\n');
        self.content.update(&text);
        self.bytes += text.len() as u64;
        self.plain.append(&mut text);
        Ok(())
    }

    /// Packs what has come. Into memory: it cannot fail but by exhausting it.
    fn pack(&mut self, is_all: bool) -> io::Result<&mut Encoder<'static, Sink>> {
        let mut encoder = match self.encoder.take() {
            Some(encoder) => encoder,
            None => {
                let mut encoder = Encoder::new(self.store.encryption.sink()?, LEVEL)?;
                encoder.include_checksum(true)?;
                if is_all {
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
            let packed = self.pack(false).map_err(|error| store.not_written(error))?.get_mut();
            if packed.len() >= CHUNK {
                let chunk = packed.take();
                self.upload.put(chunk).await.map_err(|error| store.unwritable(error))?;
            }
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Written, StoreError> {
        let (count, root) = (self.count, std::mem::take(&mut self.root));
        self.end(count, root.finish()).await
    }

    /// Ends an archive that has no objects of its own: they are those of another archive of the site, which has
    /// this manifest.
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
        // The ownership may have ended during the upload.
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
        let packed = self.pack(true).map(drop);
        let encoder = packed.map(|()| self.encoder.take().expect("it was made to pack"));
        let rest = encoder.and_then(Encoder::finish).and_then(Sink::finish);
        let rest = rest.map_err(|error| self.store.not_written(error))?;
        let unwritable = |error| self.store.unwritable(error);
        self.upload.put(rest).await.map_err(unwritable)?;
        let size = self.upload.size;
        self.upload.finish().await.map_err(unwritable)?;
        Ok(Written { location: self.location, size, manifest })
    }

    /// Gives up: removes the parts that a large archive has in the store already.
    pub async fn abort(self) {
        if let Err(error) = self.upload.abort().await {
            let location = self.location;
            tracing::debug!(location, %error, "cannot remove a part of an archive");
        }
    }
}
