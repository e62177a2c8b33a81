//! The HTTP client for Slack and webhooks.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use reqwest::header::RETRY_AFTER;
use reqwest::{Certificate, ClientBuilder, RequestBuilder, StatusCode};

use super::message::Failure;
use crate::cluster::chain;
use crate::cluster::client::own_secret;
use crate::kinds::format::quoted;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of characters of a response body in an error message.
const MAX_EXCERPT: usize = 100;

/// Starts a client for one receiver. The Secret's `ca.crt` replaces the system's CAs.
pub fn client(secret: &Secret) -> Result<ClientBuilder, String> {
    let client = own_secret::http_client(ca(secret));
    client.map(|c| c.timeout(TIMEOUT)).map_err(|why| format!("invalid ca.crt: {why}"))
}

/// Starts a client for the webhooks of all tenants. The Secret's `ca.crt` adds to the system's CAs.
pub fn tenant_client(secret: &Secret) -> Result<ClientBuilder, String> {
    let added = Certificate::from_pem_bundle(ca(secret).unwrap_or_default());
    let added = added.map_err(|error| format!("invalid ca.crt: {}", chain(&error)))?;
    Ok(client(&Secret::default())?.tls_certs_merge(added))
}

fn ca(secret: &Secret) -> Option<&[u8]> {
    Some(&secret.data.as_ref()?.get("ca.crt")?.0)
}

/// Sends the request. On failure, it reads only the start of the response body.
pub async fn post(request: RequestBuilder) -> Result<(), Failure> {
    let response = request.send().await;
    // Omit the URL, because it may contain a secret.
    let mut response = response.map_err(|error| Failure::new(chain(&error.without_url())))?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let retry_after =
        response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let excerpt = response.chunk().await.ok().flatten().unwrap_or_default();
    let excerpt =
        String::from_utf8_lossy(&excerpt[..excerpt.len().min(4 * MAX_EXCERPT)]).trim().to_owned();
    let excerpt =
        if excerpt.is_empty() { excerpt } else { format!(": {}", quoted(&excerpt, MAX_EXCERPT)) };
    let why = match status.is_redirection() {
        true => format!("the receiver responded with {status}; redirects are not followed"),
        false => format!("the receiver responded with {status}{excerpt}"),
    };
    Err(Failure { why, permanent: status == StatusCode::GONE, retry_after })
}
