//! Reads and verifies an archive as a stream.

use std::collections::VecDeque;
use std::io::Write as _;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use super::format::{
    Entry, Header, Identity, Line, Manifest, REFERENCE_FORMAT, RawEntry, ReadLine, Reference,
    SUPPORTED_FORMATS,
};
use crate::cluster::objects::digest::{RootDigest, digest_text};
use crate::store::backend::Store;
use crate::store::crypto::encryption::Fault;
use crate::store::error::{Damage, StoreError};
use crate::store::error_hints::is_archived;

/// The maximum line length, which keeps a malicious archive from exhausting memory. etcd accepts
/// objects of only a few MiB.
const MAX_LINE_BYTES: usize = 64 * 1024 * 1024;

/// Bytes to decompress per step. Four bytes can expand to 128 KiB, so a step yields at most 8 MiB
/// before the length is checked.
const DECOMPRESS_STEP_BYTES: usize = 256;

/// The base-2 logarithm of the largest accepted zstd window (8 MiB). The writer uses 2 MiB.
const WINDOW: u32 = 23;

/// A longer line needs a permit, so that many readers of large objects cannot exhaust memory.
const LONG_LINE: usize = 256 * 1024;
static LONG_LINES: Semaphore = Semaphore::const_new(4);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    pub site: Identity,
    /// The expected root digest, if it is known from a source other than the archive.
    pub digest: Option<String>,
}

pub struct ArchiveReader {
    store: Store,
    location: String,
    expected: Expected,
    stream: BoxStream<'static, Result<Bytes, Fault>>,
    decoder: zstd::stream::write::Decoder<'static, Vec<u8>>,
    /// Received bytes that are not decompressed yet.
    compressed: Bytes,
    lines: VecDeque<Vec<u8>>,
    /// How many bytes of the incomplete line have been searched for a newline.
    searched: usize,
    header: Header,
    /// The referenced archive and its expected content digest.
    referred: Option<(Box<Self>, String)>,
    manifest: Option<Manifest>,
    count: u64,
    bytes: u64,
    content: Sha256,
    root: RootDigest,
}

fn to_store_error(store: &Store, location: &str, fault: Fault) -> StoreError {
    match fault {
        Fault::Store(error) => store.unreadable(error),
        Fault::Damage(damage) => StoreError::Archive { location: location.to_owned(), damage },
    }
}

impl ArchiveReader {
    pub(super) async fn open(
        store: &Store,
        location: &str,
        expected: Expected,
    ) -> Result<Self, StoreError> {
        let missing =
            || StoreError::Archive { location: location.to_owned(), damage: Damage::Missing };
        let path = Path::parse(location).map_err(|_| missing())?;
        let mut retried = false;
        let raw = loop {
            match store.fetch(&path).await {
                Ok(found) => break found.into_stream(),
                Err(object_store::Error::NotFound { .. }) => {
                    // An unmounted volume looks like an empty directory, so check the store first.
                    // Then retry once, because the volume may have been remounted after the first
                    // request.
                    store.check_available().await?;
                    if retried {
                        return Err(missing());
                    }
                    retried = true;
                }
                Err(error) if is_archived(&error) => {
                    return Err(to_store_error(store, location, Fault::Damage(Damage::Archived)));
                }
                Err(error) => return Err(store.unreadable(error)),
            }
        };
        let opened = store.encryption.open(raw).await;
        let stream = opened.map_err(|fault| to_store_error(store, location, fault))?;
        let decoder = zstd::stream::write::Decoder::new(Vec::new());
        let limited = decoder.and_then(|mut decoder| {
            decoder.window_log_max(WINDOW)?;
            Ok(decoder)
        });
        let decoder = limited.map_err(|error| store.read_error(error))?;
        let mut reader = Self {
            store: store.clone(),
            location: location.to_owned(),
            header: Header {
                format: String::new(),
                backup: String::new(),
                site: expected.site.clone(),
                time: chrono::DateTime::UNIX_EPOCH.into(),
                resource_version: None,
            },
            expected,
            stream,
            decoder,
            compressed: Bytes::new(),
            lines: VecDeque::new(),
            searched: 0,
            referred: None,
            manifest: None,
            count: 0,
            bytes: 0,
            content: Sha256::new(),
            root: RootDigest::default(),
        };
        let line = reader.line().await?.ok_or_else(|| reader.damage(Damage::Truncated))?;
        reader.header = reader.read_header(&line)?;
        Ok(reader)
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the location and the Backup of the referenced archive, while its objects are being read.
    pub fn referred_backup(&self) -> Option<(String, String)> {
        self.referred.as_ref().map(|(it, _)| (it.location.clone(), it.header.backup.clone()))
    }

    fn damage(&self, damage: Damage) -> StoreError {
        StoreError::Archive { location: self.location.clone(), damage }
    }

    fn corrupt(&self, why: impl ToString) -> StoreError {
        self.damage(Damage::Corrupt(why.to_string()))
    }

    /// Returns the next line, or `None` at the end of the archive.
    async fn line(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let mut permit = None;
        loop {
            if let Some(line) = self.lines.pop_front() {
                return Ok(Some(line));
            }
            if permit.is_none() && self.searched > LONG_LINE {
                permit = LONG_LINES.acquire().await.ok();
            }
            // One chunk can expand to hundreds of objects, so decompression stops at the first
            // complete line.
            if !self.compressed.is_empty() {
                let piece =
                    self.compressed.split_to(DECOMPRESS_STEP_BYTES.min(self.compressed.len()));
                let written = self.decoder.write_all(&piece);
                written.and_then(|()| self.decoder.flush()).map_err(|e| self.corrupt(e))?;
                self.split()?;
                continue;
            }
            let next = self.stream.try_next().await;
            match next.map_err(|fault| to_store_error(&self.store, &self.location, fault))? {
                Some(chunk) => self.compressed = chunk,
                None => {
                    let rest = !self.decoder.get_ref().is_empty();
                    if rest || self.decoder.do_finish().is_err() {
                        return Err(self.damage(Damage::Truncated));
                    }
                    return Ok(None);
                }
            }
        }
    }

    /// Moves complete lines from the decoder's buffer to the queue.
    fn split(&mut self) -> Result<(), StoreError> {
        let decompressed = self.decoder.get_mut();
        // Search only the new bytes, because a long line arrives in many pieces.
        let new = std::mem::replace(&mut self.searched, decompressed.len());
        let Some(last) = decompressed[new..].iter().rposition(|byte| *byte == b'\n') else {
            if decompressed.len() > MAX_LINE_BYTES {
                return Err(self.corrupt("a line exceeds the maximum object size"));
            }
            return Ok(());
        };
        let rest = decompressed.split_off(new + last + 1);
        self.searched = rest.len();
        let whole = std::mem::replace(decompressed, rest);
        self.lines.extend(whole.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec));
        Ok(())
    }

    fn hash_line(&mut self, line: &[u8]) {
        self.content.update(line);
        self.bytes += line.len() as u64;
    }

    fn read_header(&mut self, line: &[u8]) -> Result<Header, StoreError> {
        let value: Value = serde_json::from_slice(line).map_err(|e| self.corrupt(e))?;
        // Check the format first, because the rest of an unknown format cannot be interpreted.
        let Some(format) = value["header"]["format"].as_str() else {
            return Err(self.corrupt("the first line is not a header"));
        };
        if !SUPPORTED_FORMATS.contains(&format) {
            return Err(self.damage(Damage::Format(format.to_owned())));
        }
        let Ok(Line::Header(header)) = serde_json::from_value(value) else {
            return Err(self.corrupt("the header is invalid"));
        };
        if header.site != self.expected.site {
            return Err(self.damage(Damage::ForeignSite {
                expected: Box::new(self.expected.site.clone()),
                found: Box::new(header.site.clone()),
            }));
        }
        self.hash_line(line);
        Ok(header.into_owned())
    }

    /// Returns the next verified object, or `None` after the manifest has been read and verified.
    pub async fn next(&mut self) -> Result<Option<Entry>, StoreError> {
        let Some(raw) = self.next_raw().await? else { return Ok(None) };
        self.parse(raw).map(Some)
    }

    /// Completes what [`Self::next_raw`] has returned.
    pub fn parse(&self, raw: RawEntry) -> Result<Entry, StoreError> {
        let object = raw.object();
        let RawEntry { key, digest, state, owners, live, derived, event, object: _ } = raw;
        let owners = owners.map(|owners| serde_json::from_str(owners.get())).transpose();
        let owners = owners.map_err(|error| self.corrupt(error))?;
        Ok(Entry { key, digest, state, object, owners, live, derived, event })
    }

    /// Like [`ArchiveReader::next`], but leaves the object as raw JSON.
    pub async fn next_raw(&mut self) -> Result<Option<RawEntry>, StoreError> {
        if self.manifest.is_some() {
            return Ok(None);
        }
        if let Some(entry) = self.next_referred().await? {
            return Ok(Some(entry));
        }
        loop {
            let line = self.line().await?.ok_or_else(|| self.damage(Damage::Truncated))?;
            match serde_json::from_slice::<ReadLine>(&line).map_err(|e| self.corrupt(e))? {
                ReadLine::Header(_) => return Err(self.corrupt("it contains a second header")),
                ReadLine::Reference(reference) => {
                    self.hash_line(&line);
                    self.follow(reference).await?;
                    if let Some(entry) = self.next_referred().await? {
                        return Ok(Some(entry));
                    }
                }
                ReadLine::Object(mut entry) => {
                    if !entry.check() {
                        return Err(self.damage(Damage::Object(entry.key.to_string())));
                    }
                    self.hash_line(&line);
                    self.count_entry(&entry);
                    return Ok(Some(entry));
                }
                ReadLine::Manifest(manifest) => {
                    if self.line().await?.is_some() {
                        return Err(self.damage(Damage::Trailing));
                    }
                    self.check(&manifest).await?;
                    self.manifest = Some(manifest);
                    return Ok(None);
                }
            }
        }
    }

    fn count_entry(&mut self, entry: &RawEntry) {
        if !entry.derived {
            self.root.add(&entry.key, &entry.digest);
            self.count += 1;
        }
    }

    /// Opens the referenced archive.
    async fn follow(&mut self, to: Reference) -> Result<(), StoreError> {
        let expected = Expected { site: self.header.site.clone(), digest: None };
        let reader = Box::pin(Self::open(&self.store, &to.location, expected)).await?;
        // A reference must point to an archive that contains objects, which rules out cycles.
        if self.header.format != REFERENCE_FORMAT || reader.header.format == REFERENCE_FORMAT {
            let why = format!("it contains an invalid reference to {}", to.location);
            return Err(self.corrupt(why));
        }
        self.referred = Some((Box::new(reader), to.content_digest));
        Ok(())
    }

    /// Returns the next object of the referenced archive, or `None` if there is no reference or no
    /// further object.
    async fn next_referred(&mut self) -> Result<Option<RawEntry>, StoreError> {
        let Some((reader, _)) = &mut self.referred else { return Ok(None) };
        if let Some(entry) = Box::pin(reader.next_raw()).await? {
            self.count_entry(&entry);
            return Ok(Some(entry));
        }
        if let Some((reader, expected)) = self.referred.take() {
            let location = reader.location.clone();
            let found = reader.into_manifest()?.content_digest;
            if found != expected {
                return Err(StoreError::Archive {
                    location,
                    damage: Damage::DigestMismatch { expected, found },
                });
            }
        }
        Ok(None)
    }

    async fn check(&mut self, manifest: &Manifest) -> Result<(), StoreError> {
        if manifest.count != self.count {
            return Err(self.damage(Damage::Count { expected: manifest.count, found: self.count }));
        }
        if manifest.root_digest != std::mem::take(&mut self.root).finish() {
            return Err(self.damage(Damage::Digest("objects")));
        }
        let content = digest_text(std::mem::take(&mut self.content));
        if manifest.content_digest != content || manifest.bytes != self.bytes {
            return Err(self.damage(Damage::Digest("bytes")));
        }
        let statement = manifest.statement(&self.header);
        let check = |store: &Store| store.keys.check(&statement, manifest.signature.as_ref());
        let signed = self.store.parse_signed(&self.location, &statement, check).await?;
        signed.map_err(|damage| self.damage(damage))?;
        match &self.expected.digest {
            Some(expected) if *expected != manifest.root_digest => {
                Err(self.damage(Damage::DigestMismatch {
                    expected: expected.clone(),
                    found: manifest.root_digest.clone(),
                }))
            }
            _ => Ok(()),
        }
    }

    /// Returns the verified manifest. Fails unless [`ArchiveReader::next`] has reached the end.
    pub fn into_manifest(self) -> Result<Manifest, StoreError> {
        let location = self.location;
        self.manifest.ok_or(StoreError::Archive { location, damage: Damage::Truncated })
    }
}
