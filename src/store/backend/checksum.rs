//! Finds out whether an S3 store can protect uploads with CRC-64, which needs less CPU than SHA-256.

use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::Store;
use super::connect::{setting_key, with_fixed_crc};
use super::options::Options;

/// A signed payload would still need its SHA-256. The signature covers the CRC instead.
const SETTINGS: [(&str, &str); 2] =
    [("AWS_CHECKSUM_ALGORITHM", "crc64nvme"), ("AWS_UNSIGNED_PAYLOAD", "true")];
/// The usual test input of a CRC, and its CRC-64/NVME in base64.
const SAMPLE: &str = "123456789";
const SAMPLE_CRC: &str = "rosUhgp5mIg=";
const DAMAGED_SAMPLE: &str = "123456780";

impl Store {
    /// Returns the settings for CRC-64 if this store refuses a damaged upload with them, and accepts all other
    /// requests. `options` are those of this store. A checksum that they choose stays.
    pub async fn cheaper_checksum(&self, mut options: Options) -> Option<[(String, String); 2]> {
        let is_set =
            |name| options.settings.iter().any(|(own, _)| setting_key(own) == setting_key(name));
        if !options.url.starts_with("s3:") || SETTINGS.iter().any(|(name, _)| is_set(name)) {
            return None;
        }

        let client = with_fixed_crc(&options, SAMPLE_CRC).ok()?;
        let file = Path::from(format!("probes/{:016x}/crc", fastrand::u64(..)));
        let damaged = client.put(&file, DAMAGED_SAMPLE.into()).await;
        let is_checked = damaged.is_err_and(|error| error.to_string().contains("BadDigest"))
            && client.put(&file, SAMPLE.into()).await.is_ok();
        // The check of the requests reports a store that refuses deletions.
        let _ = self.objects.delete(&file).await;
        if !is_checked {
            return None;
        }

        let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        options.settings.extend(settings.clone());
        Self::open_with(options).await.ok()?.check_requests().await.ok().map(|_| settings)
    }
}
