//! Builds the object store client for a URL, with credentials, timeouts and retries.

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, ClientConfigKey, ClientOptions, ObjectStore, ObjectStoreScheme, RetryConfig,
};
use url::Url;

use super::credentials::{self, Rereading, Variables};
use super::options::Options;
use super::store_url::{FORMS, parse};
use crate::store::error::StoreError;
use crate::store::error_hints;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRIES: usize = 5;

/// Returns the client's own name for a variable that it knows. Aliases have the same one.
pub fn setting_key(variable: &str) -> Option<String> {
    let name = variable.to_ascii_lowercase();
    Some(match variable.split_once('_')?.0 {
        "AWS" => name.parse::<AmazonS3ConfigKey>().ok()?.as_ref().to_owned(),
        "GOOGLE" => name.parse::<GoogleConfigKey>().ok()?.as_ref().to_owned(),
        "AZURE" => name.parse::<AzureConfigKey>().ok()?.as_ref().to_owned(),
        _ => return None,
    })
}

/// Builds the client. It sends no request.
pub fn connect(options: &Options) -> Result<Arc<dyn ObjectStore>, StoreError> {
    connect_with(options, with_checksum)
}

/// Builds a client that sends this CRC-64 with every upload to S3, whatever its content.
pub(super) fn with_fixed_crc(
    options: &Options,
    crc: &'static str,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let header =
        (HeaderName::from_static("x-amz-checksum-crc64nvme"), HeaderValue::from_static(crc));
    let client =
        client_options("AWS_", options).with_default_headers(HeaderMap::from_iter([header]));
    connect_with(options, |builder| builder.with_client_options(client).with_unsigned_payload(true))
}

fn connect_with(
    options: &Options,
    s3_defaults: impl FnOnce(AmazonS3Builder) -> AmazonS3Builder,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let url = &parse(&options.url)?;
    let text = url.as_str();
    let unusable = |error: object_store::Error| bad(text, error_hints::describe(&error, text));
    let (scheme, prefix) = match ObjectStoreScheme::parse(url) {
        Ok((scheme, prefix)) => (scheme, prefix),
        Err(_) => return Err(bad(text, unknown(url))),
    };
    let retry = RetryConfig {
        backoff: BackoffConfig {
            init_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(5),
            base: 2.0,
        },
        max_retries: RETRIES,
        retry_timeout: options.timeout,
    };
    // Use `from_env`, because the crate's `parse_url` does not support workload identity.
    macro_rules! cloud {
        ($builder:ty, $prefix:literal, $defaults:expr) => {{
            let builder = match options.reads_environment {
                true => <$builder>::from_env(),
                false => <$builder>::new(),
            };
            let client = client_options($prefix, options);
            let mut builder =
                $defaults(builder.with_client_options(client.clone())).with_retry(retry.clone());
            for (key, value) in &options.settings {
                let parsed = key.to_ascii_lowercase().parse();
                let Ok(key) = parsed else {
                    return Err(bad(text, format!("unknown setting {key}")));
                };
                builder = builder.with_config(key, value);
            }
            let builder = builder.with_url(text);
            let mut store = builder.clone().build().map_err(unusable)?;
            if let Some(directory) = credentials::directory().filter(|_| options.reads_environment)
            {
                let (url, settings) = (text.to_owned(), options.settings.clone());
                let build = move |variables: &Variables| {
                    let mut other = <$builder>::new()
                        .with_client_options(client.clone())
                        .with_retry(retry.clone());
                    let own = variables.iter().filter(|(name, _)| name.starts_with($prefix));
                    for (name, value) in
                        own.chain(settings.iter().map(|(name, value)| (name, value)))
                    {
                        if let Ok(key) = name.to_ascii_lowercase().parse() {
                            other = other.with_config(key, value);
                        }
                    }
                    Ok(other.with_url(&url).build()?.credentials().clone())
                };
                let rereading =
                    Rereading::new(&directory, store.credentials().clone(), Box::new(build));
                store = builder.with_credentials(Arc::new(rereading)).build().map_err(unusable)?;
            }
            Ok(if prefix.as_ref().is_empty() {
                Arc::new(store) as Arc<dyn ObjectStore>
            } else {
                Arc::new(PrefixStore::new(store, prefix))
            })
        }};
    }
    match scheme {
        ObjectStoreScheme::Local => local(url),
        ObjectStoreScheme::AmazonS3 => cloud!(AmazonS3Builder, "AWS_", s3_defaults),
        ObjectStoreScheme::GoogleCloudStorage => {
            cloud!(GoogleCloudStorageBuilder, "GOOGLE_", gcs_defaults)
        }
        ObjectStoreScheme::MicrosoftAzure => cloud!(MicrosoftAzureBuilder, "AZURE_", identity),
        _ => Err(bad(text, unknown(url))),
    }
}

/// Batches of deletions use the JSON API, which nothing else needs and no test covers.
fn gcs_defaults(builder: GoogleCloudStorageBuilder) -> GoogleCloudStorageBuilder {
    builder.with_disable_bulk_delete(true)
}

/// Enables checksums by default, because buckets with Object Lock require one on every upload.
fn with_checksum(builder: AmazonS3Builder) -> AmazonS3Builder {
    match builder.get_config_value(&AmazonS3ConfigKey::Checksum) {
        Some(_) => builder,
        None => builder.with_checksum_algorithm(Checksum::SHA256),
    }
}

fn local(url: &Url) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let directory = url.to_file_path().map_err(|()| {
        bad(url.as_str(), "the path must be absolute, as in file:///backups".to_owned())
    })?;
    // Do not create a missing directory, because it is probably an unmounted volume.
    if !directory.is_dir() {
        return Err(bad(
            url.as_str(),
            format!("{} does not exist or is not a directory", directory.display()),
        ));
    }
    let store = LocalFileSystem::new_with_prefix(&directory)
        .map_err(|error| bad(url.as_str(), error_hints::describe(&error, url.as_str())))?
        // Purges rely on these files, so they must survive a machine crash.
        .with_fsync(true);
    Ok(Arc::new(store))
}

/// Returns the timeouts, overridden by client settings from the environment such as
/// `AWS_ALLOW_HTTP` and `AWS_PROXY_URL`. They are read again here, because `with_client_options`
/// replaces those that `from_env` loaded.
fn client_options(prefix: &str, store: &Options) -> ClientOptions {
    // Set no overall timeout, so that a large archive can take any time while data keeps arriving.
    let limits = ClientOptions::new()
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_read_timeout(store.timeout)
        .with_timeout_disabled();
    std::env::vars_os().filter(|_| store.reads_environment).fold(
        limits,
        |options, (name, value)| {
            let key = name.to_str().and_then(|name| name.strip_prefix(prefix));
            let key = key.and_then(|key| key.to_ascii_lowercase().parse::<ClientConfigKey>().ok());
            match (key, value.to_str()) {
                (Some(key), Some(value)) => options.with_config(key, value),
                _ => options,
            }
        },
    )
}

fn unknown(url: &Url) -> String {
    format!("unsupported scheme {:?} or missing bucket; use {FORMS}", url.scheme())
}

fn bad(url: &str, why: String) -> StoreError {
    StoreError::BadUrl { url: url.to_owned(), why }
}
