//! Opens and checks the object store, and reads and writes small files in it.

pub mod access;
mod checksum;
pub mod connect;
mod credentials;
mod directory;
pub mod options;
pub mod request_check;
pub mod store_url;
pub mod upload;

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{
    Error, GetResult, ListResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode,
};

use self::access::Access;
use self::directory::Directory;
use self::options::Options;
use crate::cluster::objects::digest::digest_of;
use crate::store::crypto::encryption::Encryption;
use crate::store::crypto::signing::Keys;
use crate::store::error::StoreError;
use crate::store::error_hints::describe;
use crate::store::layout;

/// A file that is written and read back when the store is opened.
pub(in crate::store) const PROBE: &str = "probe";
const PROBE_CONTENT: Bytes = Bytes::from_static(b"Reprieve can write here.\n");

/// The backup store, with its signing and encryption keys.
#[derive(Clone, Debug)]
pub struct Store {
    pub(in crate::store) objects: Arc<dyn ObjectStore>,
    pub(in crate::store) url: String,
    pub(in crate::store) keys: Arc<Keys>,
    pub(in crate::store) encryption: Arc<Encryption>,
    pub(in crate::store) access: Arc<Access>,
    /// False for a directory, which looks empty when it is not mounted.
    pub(in crate::store) is_bucket: bool,
    /// The directory as it was when the store was opened.
    pub(in crate::store) directory: Option<Arc<Directory>>,
    pub(in crate::store) ignores_conditions: bool,
    pub(in crate::store) source: Option<Arc<Self>>,
}

impl Store {
    pub async fn open(url: &str) -> Result<Self, StoreError> {
        Self::open_with(Options::new(url)).await
    }

    /// Opens a store and checks that it can be written and read.
    pub async fn open_with(options: Options) -> Result<Self, StoreError> {
        let store = Self::connect(options)?;
        store.probe().await?;
        // The probe exists now, so a second write shows whether the store protects it.
        let ignores_conditions = store.write_probe().await?;
        Ok(Self { ignores_conditions, ..store })
    }

    /// Whether the store would let a new file replace one that another process has just created.
    pub fn ignores_conditions(&self) -> bool {
        self.ignores_conditions
    }

    /// Opens a store without writing to it, now or later. Read-only credentials are enough.
    pub async fn open_read_only(options: Options) -> Result<Self, StoreError> {
        let store = Self::connect_read_only(options)?;
        store.check_available().await?;
        Ok(store)
    }

    pub(in crate::store) fn connect_read_only(options: Options) -> Result<Self, StoreError> {
        Ok(Self { access: Arc::new(Access::read_only()), ..Self::connect(options)? })
    }

    fn connect(options: Options) -> Result<Self, StoreError> {
        let url = store_url::parse(&options.url)?;
        let objects = connect::connect(&options)?;
        Ok(Self {
            keys: Arc::new(options.keys),
            encryption: Arc::new(options.encryption),
            is_bucket: url.scheme() != "file",
            directory: Directory::of(&url).map(Arc::new),
            ..Self::over(objects, &options.url)
        })
    }

    /// Wraps a backend. `url` is used only in messages.
    pub(crate) fn over(objects: Arc<dyn ObjectStore>, url: &str) -> Self {
        Self {
            objects,
            url: url.to_owned(),
            keys: Arc::default(),
            encryption: Arc::default(),
            access: Arc::default(),
            is_bucket: false,
            directory: None,
            ignores_conditions: false,
            source: None,
        }
    }

    pub fn is_read_only(&self) -> bool {
        self.access.is_read_only()
    }

    /// Fails with a transient error unless this process may back up, expire and purge now.
    pub fn check_writable(&self) -> Result<(), StoreError> {
        self.access.refusal().map_or(Ok(()), |why| Err(self.write_error(why)))
    }

    /// Returns the backend to write this file to, or the reason why it must not be written.
    pub(in crate::store) fn destination(
        &self,
        location: &str,
    ) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let side = self.access.route(location).map_err(|why| self.write_error(why))?;
        Ok(side.unwrap_or_else(|| self.objects.clone()))
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// The public key of the signing key, if there is one.
    pub fn signed_by(&self) -> Option<String> {
        self.keys.public().map(|key| key.to_string())
    }

    /// Describes the signing key and the number of trusted keys, for the log.
    pub fn signing(&self) -> String {
        match self.signed_by() {
            Some(key) => format!("{key}, {} trusted", self.keys.trusted()),
            None => format!("none, {} trusted", self.keys.trusted()),
        }
    }

    /// Returns a startup warning if the store's configuration is unsafe.
    pub fn warning(&self) -> Option<&'static str> {
        self.keys.accepts_unsigned().then_some(
            "unsigned archives are accepted, so anyone who can write to the store can make a \
             restore create arbitrary objects; set --signing-key-file and do not set \
             --allow-unsigned-archives (see docs/reference/store.md)",
        )
    }

    /// The number of age recipients. Zero means that archives are not encrypted.
    pub fn recipients(&self) -> usize {
        self.encryption.names().len()
    }

    pub fn encryption(&self) -> String {
        match self.encryption.names() {
            names if names.is_empty() => "none".to_owned(),
            names => names.join(", "),
        }
    }

    /// A digest of the signing key and the recipients. It changes when either does.
    pub fn keys_digest(&self) -> String {
        let signer = self.signed_by().unwrap_or_default();
        digest_of(format!("{signer}\n{}", self.encryption()).as_bytes())
    }

    /// Sends a write even if the probe exists, because "already exists" also proves write access. Returns whether the
    /// store has accepted it.
    async fn write_probe(&self) -> Result<bool, StoreError> {
        let path = Path::from(PROBE);
        match upload::put_with_condition(&*self.objects, &path, PROBE_CONTENT).await {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            // Some servers report an object lock before they check the condition.
            Err(Error::PermissionDenied { .. }) if self.objects.head(&path).await.is_ok() => {
                Ok(false)
            }
            Err(error) => Err(self.unwritable(error)),
        }
    }

    /// Writes a small file, and reads it back.
    pub async fn probe(&self) -> Result<(), StoreError> {
        self.check_writable()?;
        self.write_probe().await?;
        let read = self.get_raw(&Path::from(PROBE)).await;
        if read.map_err(|error| self.unwritable(error))? == Some(PROBE_CONTENT) {
            return Ok(());
        }
        Err(self.write_error(
            "the file \"probe\" has unexpected content; delete it or use another prefix",
        ))
    }

    /// Checks that the store exists. A directory that is not mounted looks empty, and a write would
    /// recreate it on the wrong volume.
    pub async fn check_available(&self) -> Result<(), StoreError> {
        let has_probe = upload::exists(&*self.objects, &Path::from(PROBE)).await;
        if has_probe.map_err(|error| self.unreadable(error))? {
            return Ok(());
        }
        if !self.exists_without_probe().await? {
            return Err(self.read_error(
                "it appears to be empty or unmounted: the file \"probe\", which the operator \
                 writes at startup, is missing",
            ));
        }
        // A lifecycle rule has removed the probe. A process that cannot write continues without it.
        if let Err(error) = self.probe().await {
            tracing::debug!(%error, "cannot recreate the store's probe file");
        }
        Ok(())
    }

    async fn exists_without_probe(&self) -> Result<bool, StoreError> {
        if self.is_bucket {
            // A bucket cannot be unmounted, and listing a missing one fails.
            let listed = self.objects.list_with_delimiter(None).await;
            return listed.map(|_| true).map_err(|error| self.unreadable(error));
        }
        if self.access.has_claimed()
            && self.directory.as_ref().is_some_and(|it| it.is_still_mounted())
        {
            return Ok(true);
        }
        // A late upload can create `sites/` in an unmounted directory, so a writer requires an
        // ownership claim.
        if self.is_read_only()
            && !self.list_directory(layout::SITES).await?.common_prefixes.is_empty()
        {
            return Ok(true);
        }
        Ok(!self.list_directory(layout::CLAIMS).await?.objects.is_empty())
    }

    /// Creates a small file. An existing file is left unchanged.
    pub(in crate::store) async fn create(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        self.check_available().await?;
        let objects = self.destination(path.as_ref())?;
        // A note in the side store must not hide a file in the main store.
        if self.access.side_for(path.as_ref()).is_some() && self.get(path).await?.is_some() {
            return Ok(());
        }
        match upload::put(&*objects, path, bytes, PutMode::Create).await {
            Ok(()) | Err(Error::AlreadyExists { .. }) => self.confirm_write(path).await,
            Err(error) => Err(self.unwritable(error)),
        }
    }

    /// Checks that a file that has just been written is in the store. If a directory is unmounted during a
    /// write, the write succeeds, but the file lands below the mount point.
    pub(in crate::store) async fn confirm_write(&self, path: &Path) -> Result<(), StoreError> {
        if self.directory.is_none() {
            return Ok(());
        }
        self.check_available().await?;
        // The volume may be back already, and then hides the file.
        self.fetch(path).await.map(drop).map_err(|error| self.unwritable(error))
    }

    /// Starts reading a file, preferring the side store.
    pub(in crate::store) async fn fetch(&self, path: &Path) -> Result<GetResult, Error> {
        if let Some(side) = self.access.side_for(path.as_ref()) {
            match side.get(path).await {
                Err(Error::NotFound { .. }) => {}
                found => return found,
            }
        }
        self.objects.get(path).await
    }

    pub(in crate::store) async fn get(&self, path: &Path) -> Result<Option<Bytes>, StoreError> {
        self.get_raw(path).await.map_err(|error| self.unreadable(error))
    }

    /// Like [`Self::get`], with the backend's error.
    pub(in crate::store) async fn get_raw(&self, path: &Path) -> Result<Option<Bytes>, Error> {
        match self.fetch(path).await {
            Ok(found) => found.bytes().await.map(Some),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes a file and its detached signature.
    pub(in crate::store) async fn delete_if_exists(&self, path: &Path) -> Result<(), StoreError> {
        self.check_writable()?;
        let deleted = |result: Result<(), Error>| match result {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.unwritable(error)),
        };
        deleted(self.objects.delete(path).await)?;
        // Deleting a missing key would leave a delete marker in a versioned bucket.
        let signature = Path::from(layout::signature(path.as_ref()));
        if matches!(path.extension(), Some("json" | "zst")) && self.get(&signature).await?.is_some()
        {
            deleted(self.objects.delete(&signature).await)?;
        }
        Ok(())
    }

    pub(in crate::store) async fn list(
        &self,
        directory: &str,
    ) -> Result<Vec<ObjectMeta>, StoreError> {
        let (prefix, mut all) = (Path::from(directory), Vec::<ObjectMeta>::new());
        // List the side store first, so that a note that is moved concurrently is not missed.
        for objects in [self.access.side_for(directory), Some(self.objects.clone())] {
            let Some(objects) = objects else { continue };
            let files: Result<Vec<_>, Error> = objects.list(Some(&prefix)).try_collect().await;
            all.extend(files.map_err(|error| self.unreadable(error))?);
        }
        all.sort_by(|a, b| a.location.cmp(&b.location));
        all.dedup_by(|a, b| a.location == b.location);
        Ok(all)
    }

    /// Lists the files and subdirectories directly in this directory.
    pub(in crate::store) async fn list_directory(
        &self,
        path: &str,
    ) -> Result<ListResult, StoreError> {
        let found = self.objects.list_with_delimiter(Some(&Path::from(path))).await;
        found.map_err(|error| self.unreadable(error))
    }

    pub(in crate::store) fn unreadable(&self, error: Error) -> StoreError {
        self.read_error(describe(&error, &self.url))
    }

    pub(in crate::store) fn unwritable(&self, error: Error) -> StoreError {
        self.write_error(describe(&error, &self.url))
    }

    pub(in crate::store) fn read_error(&self, why: impl ToString) -> StoreError {
        StoreError::Unreadable { url: self.url.clone(), why: why.to_string() }
    }

    pub(in crate::store) fn write_error(&self, why: impl ToString) -> StoreError {
        StoreError::Unwritable { url: self.url.clone(), why: why.to_string() }
    }
}
