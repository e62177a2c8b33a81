//! Command-line flags for the backup store.

use std::path::PathBuf;
use std::time::Duration;

use super::backend::options::Options;
use super::backend::{Store, store_url};
use super::crypto::encryption::Encryption;
use super::crypto::signing::Keys;
use super::error::StoreError;
use crate::kinds::names::{IDENTITY, KEYS_MOUNT, SIGNING_KEY};

const SOURCE_IDENTITY: &str = "source-identity.txt";
const SOURCE_PUBLIC_KEY: &str = "source-signing-public.pem";

/// The backup store flags, shared by every command that uses the store.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Store")]
pub struct StoreArgs {
    /// URL of the backup store: file:///PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX. Provide credentials through the cloud's environment variables (AWS_…,
    /// GOOGLE_…, AZURE_…) or workload identity, not in the URL. The store must exist when the
    /// operator starts. All replicas must use the same store.
    #[arg(long, env = "REPRIEVE_STORE_URL", value_name = "URL")]
    pub store_url: String,

    /// Time to wait for a response from the store, or for the next part of one. A request uploads
    /// up to 5 MiB, so raise this value on a slow connection.
    #[arg(
        long,
        env = "REPRIEVE_STORE_TIMEOUT_SECONDS",
        value_name = "SECONDS",
        default_value_t = 30,
        value_parser = clap::value_parser!(u64).range(1..=600)
    )]
    pub store_timeout_seconds: u64,

    /// Never write to the store, for example in a disaster recovery rehearsal. Restores work, and
    /// read-only credentials are enough. Backups, expiry and purges are disabled, and the store is
    /// never taken over.
    #[arg(long, env = "REPRIEVE_STORE_READ_ONLY")]
    pub store_read_only: bool,

    /// The directory with identity.txt and signing.pem, as `kubectl reprieve init` creates them. They
    /// encrypt and sign the backups, unless the flags below name other keys.
    #[arg(long, env = "REPRIEVE_KEYS_DIR", value_name = "PATH", default_value = KEYS_MOUNT)]
    pub keys_dir: PathBuf,

    /// Ignore --keys-dir, and run without an encryption key. Anyone who can read the store can then
    /// read every tenant's Secrets and files. The Helm chart sets this with `keys.unencrypted`.
    #[arg(long, env = "REPRIEVE_ALLOW_UNENCRYPTED")]
    pub allow_unencrypted: bool,

    /// Ed25519 private key that signs everything written to the store, in PEM (PKCS #8) format.
    /// Create it with `openssl genpkey -algorithm ed25519` and keep it outside the store. If set,
    /// only archives signed by this key or a trusted key are accepted.
    #[arg(long, env = "REPRIEVE_SIGNING_KEY_FILE", value_name = "PATH")]
    pub signing_key_file: Option<PathBuf>,

    /// PEM file with additional public keys to trust, such as earlier signing keys or the key of
    /// another cluster. Can be repeated.
    #[arg(long, env = "REPRIEVE_TRUSTED_KEY_FILES", value_name = "PATH", value_delimiter = ',')]
    pub trusted_key_file: Vec<PathBuf>,

    /// Accept archives that are unsigned or signed by an unknown key. Anyone who can write to the
    /// store can then make a restore create arbitrary objects.
    #[arg(long, env = "REPRIEVE_ALLOW_UNSIGNED_ARCHIVES")]
    pub allow_unsigned_archives: bool,

    /// Public age key (age1…) to encrypt archives to. Can be repeated; each recipient can decrypt
    /// the archives. Default: the public keys of identity.txt in --keys-dir.
    #[arg(long, env = "REPRIEVE_AGE_RECIPIENTS", value_name = "KEY", value_delimiter = ',')]
    pub age_recipient: Vec<String>,

    /// File with age identities (AGE-SECRET-KEY-1…) for decrypting archives. One identity must match a
    /// recipient, because every backup is read back to verify it. Can be repeated.
    #[arg(long, env = "REPRIEVE_AGE_IDENTITY_FILES", value_name = "PATH", value_delimiter = ',')]
    pub age_identity_file: Vec<PathBuf>,
}

impl StoreArgs {
    /// Validates the flags and loads the keys.
    pub fn options(&self) -> Result<Options, StoreError> {
        store_url::parse(&self.store_url)?;
        let mut keys = Keys::default();
        if let Some(file) = self.signing_key_file.clone().or(self.usual_key(SIGNING_KEY)) {
            keys.sign_with(&file)?;
        }
        for file in &self.trusted_key_file {
            keys.trust(file)?;
        }
        if self.allow_unsigned_archives {
            keys.allow_unsigned();
        }
        let mut encryption = Encryption::default();
        if let Some(file) = self.usual_key(IDENTITY) {
            encryption.load_identities(&file)?;
        }
        if self.age_recipient.is_empty() {
            encryption.encrypt_to_identities();
        }
        for recipient in &self.age_recipient {
            encryption.encrypt_to(recipient)?;
        }
        for file in &self.age_identity_file {
            encryption.load_identities(file)?;
        }
        encryption.can_read_back()?;
        Ok(Options {
            keys,
            encryption,
            timeout: Duration::from_secs(self.store_timeout_seconds),
            ..Options::new(&self.store_url)
        })
    }

    /// Returns the options for another cluster's store. Its keys apply to no other store.
    pub fn source_options(&self, url: &str) -> Result<Options, StoreError> {
        let mut options = self.options()?.for_source(url);
        let file = |name: &str| Some(self.keys_dir.join(name)).filter(|it| it.exists());

        if let Some(file) = file(SOURCE_IDENTITY) {
            options.encryption.load_identities(&file)?;
        }
        if let Some(file) = file(SOURCE_PUBLIC_KEY) {
            options.keys.trust(&file)?;
        }
        Ok(options)
    }

    fn usual_key(&self, name: &str) -> Option<PathBuf> {
        Some(self.keys_dir.join(name)).filter(|file| !self.allow_unencrypted && file.exists())
    }

    /// Whether backups would be written unencrypted, although nobody has chosen that.
    pub fn lacks_keys(&self) -> bool {
        let has_keys = !self.age_recipient.is_empty() || self.usual_key(IDENTITY).is_some();
        !has_keys && !self.allow_unencrypted && !self.store_read_only
    }

    /// Opens the store. Unless it is read-only, this checks that it can be written and read.
    pub async fn open(&self) -> Result<Store, StoreError> {
        if self.store_read_only {
            return self.open_read_only().await;
        }
        Store::open_with(self.options()?).await
    }

    pub async fn open_read_only(&self) -> Result<Store, StoreError> {
        Store::open_read_only(self.options()?).await
    }
}
