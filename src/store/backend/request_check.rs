//! Sends each kind of request that the operator and the gateway use, so that a store fails before it has backups.

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt as _, PutMode};

use super::{Store, upload};
use crate::store::error::StoreError;
use crate::store::error_hints::describe;

const CONTENT: Bytes =
    Bytes::from_static(b"Reprieve has tested this store. You can delete this file.\n");

const MIN_PART_BYTES: usize = 5 << 20;

/// What Reprieve cannot guarantee in a store that ignores conditional writes.
pub const WITHOUT_CONDITIONS: &str = "the store does not enforce conditional writes. Reprieve looks for a file before \
    it creates one, but two clusters or operators that write at the same moment can replace each other's ownership \
    claim, legal hold or ledger entry";

impl Store {
    /// Fails if backups or restores could not work. Returns a warning for each lesser limit, which a
    /// locked bucket can have on purpose.
    pub async fn check_requests(&self) -> Result<Vec<String>, StoreError> {
        let directory = format!("probes/{:016x}", fastrand::u64(..));
        let [small, large] =
            ["small", "parts"].map(|name| Path::from(format!("{directory}/{name}")));
        let mut warnings =
            Vec::from_iter(self.ignores_conditions().then(|| WITHOUT_CONDITIONS.to_owned()));

        let created = upload::put(&*self.objects, &small, CONTENT, PutMode::Create).await;
        created.map_err(|error| self.unwritable(error))?;
        let required = self.check_reads_and_parts(&directory, &large).await;

        if let Err(error) = upload::put(&*self.objects, &small, CONTENT, PutMode::Overwrite).await {
            warnings.push(format!(
                "a file cannot be overwritten, so changes to policies and retention times cannot be saved: {}",
                describe(&error, &self.url)
            ));
        }
        if let Err(error) = self.objects.delete(&small).await.and(self.objects.delete(&large).await)
        {
            warnings.push(format!(
                "{directory}/ cannot be deleted. Unless a lock that ends is the cause, backups can neither expire nor be erased: {}",
                describe(&error, &self.url)
            ));
        }
        required.map(|()| warnings)
    }

    async fn check_reads_and_parts(&self, directory: &str, file: &Path) -> Result<(), StoreError> {
        let failed = |request: &str, error: Error| {
            self.write_error(format!("{request} failed: {}", describe(&error, &self.url)))
        };
        let uploaded = self.upload_in_parts(file).await;
        uploaded.map_err(|error| {
            failed("a multipart upload, which archives above 5 MiB need,", error)
        })?;

        let read = self.objects.get_range(file, 1..9).await;
        if read.map_err(|error| failed("reading a byte range", error))? != CONTENT[1..9] {
            return Err(self.read_error("it returns other bytes than were written"));
        }

        let lists = [self.list(directory).await?, self.list_directory(directory).await?.objects];
        if lists.iter().any(|list| list.iter().all(|it| it.location != *file)) {
            return Err(self.read_error(
                "a list lacks a new file; use a store with read-after-write consistency",
            ));
        }
        Ok(())
    }

    /// Only a second part shows how the store combines checksums. The first must have the minimum size.
    async fn upload_in_parts(&self, file: &Path) -> Result<(), Error> {
        let mut first = CONTENT.to_vec();
        first.resize(MIN_PART_BYTES, b'\n');

        let mut parts = self.objects.put_multipart(file).await?;
        let both = [first.into(), CONTENT.into()].map(|part| parts.put_part(part));
        if let Err(error) = futures::future::try_join_all(both).await {
            let _ = parts.abort().await;
            return Err(error);
        }
        parts.complete().await.map(drop)
    }
}
